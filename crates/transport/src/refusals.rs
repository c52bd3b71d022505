//! Handshakes that keep failing for a reason which only an operator can remove.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::sync::lock;

/// Time for which a refusal has to recur before it is listed. A single stray call is no problem.
const LASTING: Duration = Duration::from_secs(1);
/// Time after which a refusal is over. Peers dial at least once a second.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3);
/// Largest number of refusals. Further ones are only logged.
const REFUSALS_MAX: usize = 16;

/// Descriptions of refusals, each with its first and its last time.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<String, (Instant, Instant)>>);

impl Refusals {
    pub(crate) fn note(&self, text: String) {
        let now = Instant::now();
        let mut all = lock(&self.0);
        all.retain(|_, (_, last)| last.elapsed() < FORGOTTEN_AFTER);
        if all.len() < REFUSALS_MAX || all.contains_key(&text) {
            all.entry(text).or_insert((now, now)).1 = now;
        }
    }

    pub(crate) fn lasting(&self) -> Vec<String> {
        let all = lock(&self.0);
        let lasting = all.iter().filter(|(_, (first, last))| {
            *last >= *first + LASTING && last.elapsed() < FORGOTTEN_AFTER
        });
        lasting.map(|(text, _)| text.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_limited_number_is_listed_while_they_recur() {
        let refusals = Refusals::default();
        for listed in [0, REFUSALS_MAX] {
            (0..100).for_each(|peer| refusals.note(peer.to_string()));
            sleep(LASTING).await;
            assert_eq!(refusals.lasting().len(), listed);
        }
        sleep(FORGOTTEN_AFTER).await;
        assert!(refusals.lasting().is_empty());
    }
}
