//! The last view of a host. It is judged anew when somebody asks, and only for the logs with news.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::Instant;

use crate::catalog::{CopyId, LogId};
use crate::view::{Former, Health, LogHealth};

/// Longest time for which the view is kept while goals are not met. Some reasons change with time alone.
const AGE_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Judgement {
    /// View with the time at which it was judged, if somebody has asked since the last news.
    view: OnceLock<(Arc<Health>, Instant)>,
    /// View before those news.
    former: Arc<Health>,
    /// Time of the first of those news. `None` before the first view.
    former_until: Option<Instant>,
    /// Logs with news since that one. `None` for all.
    outdated: Option<BTreeSet<LogId>>,
}

impl Judgement {
    /// Returns the view. It stays the same `Arc` while it is equal.
    pub(super) fn view(
        &self,
        now: Instant,
        judge: impl FnOnce(Option<Former<'_>>) -> Health,
    ) -> Arc<Health> {
        let (view, _) = self.view.get_or_init(|| {
            let health = judge(self.outdated.as_ref().map(|outdated| Former {
                health: &self.former,
                outdated,
            }));
            if health == *self.former {
                return (Arc::clone(&self.former), now);
            }
            (Arc::new(health), now)
        });
        Arc::clone(view)
    }

    /// Returns the last view, with the last time at which it was current.
    pub(super) fn last(&self, now: Instant) -> Option<(&Health, Instant)> {
        match self.view.get() {
            Some((view, _)) => Some((view, now)),
            None => Some((&self.former, self.former_until?)),
        }
    }

    /// Notes news on these copies, or `of_all`.
    pub(super) fn on_news(&mut self, now: Instant, of_all: bool, copies: &BTreeSet<CopyId>) {
        if let Some((view, _)) = self.view.take() {
            self.former = view;
            self.former_until = Some(now);
            self.outdated = Some(BTreeSet::new());
        }
        match &mut self.outdated {
            Some(outdated) if !of_all => outdated.extend(copies.iter().map(|copy| copy.log)),
            outdated => *outdated = None,
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let is_old =
            |(view, at): &(Arc<Health>, Instant)| now.since(*at) >= AGE_MAX && !view.is_ok();
        if self.view.get().is_some_and(is_old) {
            self.on_news(now, false, &BTreeSet::new());
        }
    }

    /// Checks that no log which the next view would take over has another health, apart from its figures.
    pub(super) fn check(&self, judge: impl Fn(Option<Former<'_>>) -> Health) -> Result<(), String> {
        let none = BTreeSet::new();
        let former = match (self.view.get(), &self.outdated) {
            (Some((health, _)), _) => Former {
                health,
                outdated: &none,
            },
            (None, Some(outdated)) => Former {
                health: &self.former,
                outdated,
            },
            (None, None) => return Ok(()),
        };
        for log in judge(None).logs {
            let Some(kept) = former.log(log.id) else {
                continue;
            };
            let without_figures = LogHealth {
                bytes: kept.bytes,
                mebibytes: kept.mebibytes,
                commands_per_second: kept.commands_per_second,
                archived: kept.archived,
                ..log
            };
            if without_figures != *kept {
                return Err(format!("the view keeps {kept:?} for {without_figures:?}"));
            }
        }
        Ok(())
    }
}
