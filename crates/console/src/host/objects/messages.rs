//! Messages that are set aside or lost.

use std::fmt::Write;

use serde_json::json;

use crate::Result;
use crate::failure::{FAILED, Failure, SETTINGS};
use crate::host::session::Session;
use crate::objects::arguments::{Messages, Receivers};
use crate::objects::calls::{Message, with_command};
use crate::objects::target::Target;
use crate::output::{counted, escape, table, with_marks};

/// Number of the messages that a question shows.
const SHOWN_MAX: usize = 10;
/// Number of the characters that it shows of each command.
const COMMAND_CHARS_MAX: usize = 1000;

impl Session {
    /// Returns the first of the chosen messages, and says so if there are more.
    async fn first_aside(&self, target: Target<'_>, limit: usize) -> Result<Vec<Message>> {
        let found = target.calls.set_aside(self.live(target), limit + 1);
        let mut found = self.while_connected(found).await??;
        if found.len() > limit {
            found.truncate(limit);
            let first = counted(limit, "message");
            let note = format!("This takes only the first {first}. --limit takes more.");
            self.note(note).await?;
        }
        Ok(found)
    }

    pub(super) async fn list_aside(&self, choice: &Receivers) -> Result {
        let target = self.host.machines.only_target(&choice.target)?;
        let messages = self.first_aside(target, choice.limit).await?;
        if self.is_json {
            let objects = messages.iter().map(|message| {
                let fields = json!({
                    "object": target.with_key(&message.key).path(),
                    "id": message.id.to_string(),
                    "from": message.from,
                    "reason": message.reason,
                });
                with_command(&fields, &message.command)
            });
            let objects = objects.collect::<Vec<_>>().join(",");
            return self.print(&format!("[{objects}]\n")).await;
        }
        let rows = messages.iter().map(|message| {
            [
                target.with_key(&message.key).path(),
                message.id.to_string(),
                message.from.clone(),
                message.command.clone(),
                message.reason.clone(),
            ]
        });
        let head = ["OBJECT", "ID", "FROM", "COMMAND", "REASON"];
        self.print(&table(&head, rows)).await?;
        let Some(first) = messages.first() else {
            return Ok(());
        };
        let words = format!("{} {}", target.with_key(&first.key).word(), first.id);
        self.note(format!(
            "Once its cause is mended, `repeat {words}` applies the first. `discard` drops it. \
             Without an id, both take all messages to an object or a collection."
        ))
        .await
    }

    async fn chosen<'a>(&self, choice: &'a Messages) -> Result<(Target<'a>, Vec<Message>)> {
        let target = self.host.machines.only_target(&choice.receivers.target)?;
        let messages = match choice.id {
            None => self.first_aside(target, choice.receivers.limit).await?,
            Some(_) if target.key.is_empty() => {
                let why = "an id belongs to one object: name that as COLLECTION/KEY";
                return Err(Failure::new(SETTINGS, why));
            }
            Some(id) => {
                let all = target.calls.set_aside(self.live(target), usize::MAX);
                let mut all = self.while_connected(all).await??;
                all.retain(|message| message.id == id);
                all
            }
        };
        if messages.is_empty() {
            let why = format!("no such message is set aside for {target}");
            return Err(Failure::refused(why));
        }
        Ok((target, messages))
    }

    pub(super) async fn repeat(&mut self, choice: &Messages) -> Result {
        let (target, messages) = self.chosen(choice).await?;
        let skipped = messages.iter().filter(|message| message.was_skipped);
        let skipped: Vec<_> = skipped.collect();
        if !skipped.is_empty() {
            self.confirm(format!(
                "That runs {} again that had to be skipped:\n{}Unless a release has mended the \
                 cause, the log stops again, and the hosts may end.",
                counted(skipped.len(), "message"),
                describe(target, &skipped)
            ))
            .await?;
        }
        let repeat = async {
            let mut repeated = 0;
            let mut failed = Vec::new();
            for message in &messages {
                let receiver = target.with_key(&message.key);
                match target.calls.repeat(self.live(receiver), message.id).await {
                    Ok(was_aside) => repeated += usize::from(was_aside),
                    // The object has refused it.
                    Err(Failure { code: FAILED, why }) => failed.push((receiver, message.id, why)),
                    Err(failure) => return Err(failure),
                }
            }
            Ok((repeated, failed))
        };
        let what = format!("repeat messages to {:?}", target.calls.name());
        let (repeated, failed) = self.begin(what, repeat).await?;
        if self.is_json {
            let failed = failed.iter().map(|(receiver, id, why)| {
                json!({ "object": receiver.path(), "id": id.to_string(), "error": why })
            });
            let failed: Vec<_> = failed.collect();
            self.print_json(&json!({ "repeated": repeated, "failed": failed }))
                .await?;
        } else {
            let mut text = String::new();
            for (receiver, id, why) in &failed {
                let why = escape(why, false);
                let _ = writeln!(text, "message {id} to {receiver} stays aside: {why}");
            }
            let all = counted(messages.len(), "message");
            let _ = writeln!(text, "repeated {repeated} of {all}");
            self.print(&with_marks(&text)).await?;
        }
        failed.is_empty().then_some(()).ok_or(Failure::refused(""))
    }

    pub(super) async fn discard(&mut self, choice: &Messages) -> Result {
        let (target, messages) = self.chosen(choice).await?;
        let shown: Vec<_> = messages.iter().collect();
        self.confirm(format!(
            "That drops {} for good:\n{}The senders are not told, and keep the state in which they \
             have sent them.",
            counted(messages.len(), "message"),
            describe(target, &shown)
        ))
        .await?;
        let discard = async {
            let mut discarded = 0;
            for message in &messages {
                let receiver = self.live(target.with_key(&message.key));
                discarded += usize::from(target.calls.discard(receiver, message.id).await?);
            }
            Ok::<_, Failure>(discarded)
        };
        let what = format!("discard messages to {:?}", target.calls.name());
        let discarded = counted(self.begin(what, discard).await?, "message");
        self.done(&format!("discarded {discarded}")).await
    }

    pub(super) async fn acknowledge_losses(&mut self, name: &str) -> Result {
        let target = self.host.machines.only_target(name)?;
        let calls = target.collection()?;
        let counts = self.counts(target).await?;
        if counts.lost + counts.unsent > 0 {
            self.confirm(format!(
                "That forgets that {} to {target} got lost, and that {} have arrived that their \
                 senders no longer know. It corrects no object.",
                counted(counts.lost as usize, "message"),
                counts.unsent
            ))
            .await?;
            let what = format!("acknowledge the losses of {target}");
            self.begin(what, calls.acknowledge_losses(self.cluster()))
                .await?;
        }
        self.done(&format!("{target} counts no losses")).await
    }
}

/// Returns a line for each of the first messages.
fn describe(target: Target<'_>, messages: &[&Message]) -> String {
    let mut text = String::new();
    for message in messages.iter().take(SHOWN_MAX) {
        let Message {
            id, from, command, ..
        } = message;
        let receiver = target.with_key(&message.key).path();
        let is_cut = command.chars().count() > COMMAND_CHARS_MAX;
        let more = if is_cut { "…" } else { "" };
        let _ = writeln!(
            text,
            "  {id} to {receiver:?} from {from:?}: {command:.COMMAND_CHARS_MAX$}{more}"
        );
    }
    if messages.len() > SHOWN_MAX {
        let _ = writeln!(text, "  and {} more", messages.len() - SHOWN_MAX);
    }
    text
}
