//! The one writer of metrics, for all crates. It is here because [`Health::metrics`] needs it.
//!
//! Nothing is registered: each scrape fills a new [`Metrics`] from the present facts.
//!
//! [`Health::metrics`]: crate::Health::metrics

mod health;

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::time::Duration;

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

/// Samples of one scrape. They may come in any order. Each name gets the prefix `quorate_`.
#[derive(Debug, Default)]
pub struct Metrics {
    families: BTreeMap<String, MetricFamily>,
    scope: Scope,
}

/// Choice of the series that a scrape gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// All series of each log.
    Full,
    /// About a dozen series for each log, under its name.
    Compact,
}

/// Marks that tell the samples of one log from those of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Scope {
    /// Text between `quorate_` and each name.
    pub prefix: &'static str,
    /// First label of each sample, and its value.
    pub label: Option<(&'static str, String)>,
}

/// Samples with one name.
#[derive(Debug)]
pub struct Family<'a> {
    samples: &'a mut MetricFamily,
    scope: &'a Scope,
}

/// Value of a sample. A time counts in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Value(f64);

type Labels<'a> = &'a [(&'a str, &'a dyn Display)];

impl Metrics {
    /// Adds a sample without labels of its own to the [family](Self::family) with this name.
    pub fn put(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.family(name, help).add(&[], value);
    }

    /// Returns a family: of counters if the name ends with `_total`, and otherwise of gauges.
    pub fn family(&mut self, name: &str, help: &str) -> Family<'_> {
        let kind = if name.ends_with("_total") {
            MetricType::COUNTER
        } else {
            MetricType::GAUGE
        };
        self.family_of(kind, name, help)
    }

    /// Adds a histogram. `buckets` has each upper bound in seconds, with the number of times
    /// between it and the bound before. The last bound is infinite.
    pub fn histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        buckets: &[(f64, u64)],
        sum: Duration,
    ) {
        let mut count = 0;
        let buckets = buckets.iter().filter_map(|(bound, times)| {
            count += times;
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(count);
            // The encoder spells the last bound `+Inf` only if it adds that bucket itself.
            bound.is_finite().then_some(bucket)
        });
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(count);
        histogram.set_sample_sum(sum.as_secs_f64());
        let mut sample = self.scope.sample(labels);
        sample.set_histogram(histogram);
        let family = self.family_of(MetricType::HISTOGRAM, name, help);
        family.samples.mut_metric().push(sample);
    }

    /// Gives the marks of `scope` to all samples that `write` adds.
    pub fn within(&mut self, scope: Scope, write: impl FnOnce(&mut Self)) {
        let outer = std::mem::replace(&mut self.scope, scope);
        write(self);
        self.scope = outer;
    }

    /// Returns all samples in the text format of Prometheus.
    pub fn into_text(self) -> String {
        let mut text = String::new();
        for (name, family) in self.families {
            if family.get_metric().is_empty() {
                // The encoder refuses it, but operators look up rare metrics by these lines.
                let kind = format!("{:?}", family.get_field_type()).to_lowercase();
                let help = family.help();
                let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            } else {
                let encoded = TextEncoder::new().encode_utf8(&[family], &mut text);
                encoded.expect("the family has a name and a sample");
            }
        }
        text
    }

    fn family_of(&mut self, kind: MetricType, name: &str, help: &str) -> Family<'_> {
        let scope = &self.scope;
        let name = ["quorate_", scope.prefix, name].concat();
        let samples = self.families.entry(name).or_insert_with_key(|name| {
            let mut family = MetricFamily::default();
            family.set_name(name.clone());
            family.set_help(help.to_owned());
            family.set_field_type(kind);
            family
        });
        Family { samples, scope }
    }
}

impl Family<'_> {
    /// Adds a sample. No other sample of the family may have the same labels.
    pub fn add(&mut self, labels: Labels<'_>, value: impl Into<Value>) {
        self.push(labels, value.into());
    }

    fn push(&mut self, labels: Labels<'_>, value: Value) {
        let mut sample = self.scope.sample(labels);
        if self.samples.get_field_type() == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value.0);
            sample.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value.0);
            sample.set_gauge(gauge);
        }
        self.samples.mut_metric().push(sample);
    }
}

impl Scope {
    /// Returns the scope with this prefix, and without a label.
    pub const fn prefixed(prefix: &'static str) -> Self {
        Self {
            prefix,
            label: None,
        }
    }

    /// Adds the label.
    pub fn labelled(self, name: &'static str, value: &dyn Display) -> Self {
        let label = Some((name, value.to_string()));
        Self { label, ..self }
    }

    /// Returns the scope with the label `log`, and without a prefix.
    pub fn of_log(name: &str) -> Self {
        Self::default().labelled("log", &name)
    }

    fn sample(&self, labels: Labels<'_>) -> Metric {
        let pair = |name: &str, value: &dyn Display| {
            let mut pair = LabelPair::default();
            pair.set_name(name.to_owned());
            pair.set_value(value.to_string());
            pair
        };
        let first = self.label.iter().map(|(name, value)| pair(name, value));
        let further = labels.iter().map(|(name, value)| pair(name, value));
        Metric::from_label(first.chain(further).collect())
    }
}

impl From<bool> for Value {
    fn from(is_so: bool) -> Self {
        Self(is_so.into())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self(number as f64)
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self(number as f64)
    }
}

impl From<Option<Duration>> for Value {
    fn from(time: Option<Duration>) -> Self {
        Self(time.map_or(f64::NAN, |time| time.as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_keeps_the_spelling_that_queries_and_scripts_rely_on() {
        let mut metrics = Metrics::default();
        for name in ["a", "\"\\\n"] {
            metrics.within(Scope::of_log(name), |metrics| {
                metrics.put("a_total", "A", 10_000_000_000_u64);
                metrics.family("b", "B");
            });
        }
        metrics.put("c", "C", None);
        let buckets = [(0.00005, 1), (f64::INFINITY, 2)];
        metrics.histogram("d", "D", &[("x", &1)], &buckets, Duration::from_secs(4));
        let expected = r#"# HELP quorate_a_total A
# TYPE quorate_a_total counter
quorate_a_total{log="a"} 10000000000
quorate_a_total{log="\"\\\n"} 10000000000
# HELP quorate_b B
# TYPE quorate_b gauge
# HELP quorate_c C
# TYPE quorate_c gauge
quorate_c NaN
# HELP quorate_d D
# TYPE quorate_d histogram
quorate_d_bucket{x="1",le="0.00005"} 1
quorate_d_bucket{x="1",le="+Inf"} 3
quorate_d_sum{x="1"} 4
quorate_d_count{x="1"} 3
"#;
        assert_eq!(metrics.into_text(), expected);
    }
}
