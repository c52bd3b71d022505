//! Looks into a collection.

use quorate_objects::Counts;

use crate::Result;
use crate::advice::argument;
use crate::failure::{Failure, SETTINGS};
use crate::host::session::Session;
use crate::host::tenants::level;
use crate::objects::arguments::{KeyOrder, Keys};
use crate::objects::target::Target;
use crate::output::{size, table};

impl Session {
    pub(super) async fn show_object(&self, target: Target<'_>, is_local: bool) -> Result {
        let state = (target.calls).state(self.live(target), level(is_local), self.is_json);
        let state = self.while_connected(state).await??;
        let none = || Failure::refused(format_args!("there is no {target}"));
        self.print(&state.ok_or_else(none)?).await
    }

    pub(super) async fn counts(&self, target: Target<'_>) -> Result<Counts> {
        let counts = target.calls.counts(self.cluster());
        self.while_connected(counts).await?
    }

    pub(super) async fn show_counts(&self, target: Target<'_>, is_local: bool) -> Result {
        if is_local {
            let why = "the counts of a collection need all its logs: leave --local out";
            return Err(Failure::new(SETTINGS, why));
        }
        let counts = self.counts(target).await?;
        if self.is_json {
            return self.print_json(&counts).await;
        }
        let row = |what: &str, number: u64| [what.to_owned(), number.to_string()];
        let rows = [
            row("objects", counts.objects),
            ["size".to_owned(), size(counts.bytes)],
            row("version in force", counts.version.into()),
            row("objects of the former version", counts.unconverted),
            row("messages on their way", counts.queued),
            row("timers", counts.timers),
            row("effects that wait", counts.effects),
            row("effects that keep failing", counts.failing_effects),
            row("messages set aside", counts.set_aside),
            row("messages lost", counts.lost),
            row("messages that their senders no longer know", counts.unsent),
        ];
        let head = ["COLLECTION", target.calls.name()];
        self.print(&table(&head, rows)).await
    }

    pub(super) async fn keys(&self, choice: &Keys) -> Result {
        let target = self.host.machines.only_target(&choice.target)?;
        let after = choice.after.as_deref();
        let listed = match choice.sort {
            // One more, to tell whether the list goes on.
            KeyOrder::Key => (target.calls).keys(self.live(target), after, choice.limit + 1),
            KeyOrder::Size if target.key.is_empty() && after.is_none() => {
                target.calls.largest(self.cluster(), choice.limit)
            }
            KeyOrder::Size => {
                let why = "--sort size takes neither a prefix nor --after";
                return Err(Failure::new(SETTINGS, why));
            }
        };
        let mut listed = self.while_connected(listed).await??;
        let goes_on = listed.len() > choice.limit;
        listed.truncate(choice.limit);
        if self.is_json {
            self.print_json(&listed).await?;
        } else {
            let rows = listed.iter().map(|one| [one.key.clone(), size(one.bytes)]);
            self.print(&table(&["KEY", "SIZE"], rows)).await?;
        }
        match listed.last().filter(|_| goes_on) {
            Some(last) => {
                let key = argument(&last.key);
                // The value of this flag may begin with a dash.
                let key = key.strip_prefix("-- ").unwrap_or(&key);
                let note = format!("There are more. --after {key} lists the next ones.");
                self.note(note).await
            }
            None => Ok(()),
        }
    }
}
