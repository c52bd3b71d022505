//! The test that an object still reads and applies its commands as it did.

use std::path::Path;

use ciborium::Value;
use quorate::parts::{Recorded, assert_record, check_steps, compare_recorded};
use quorate::{ApplyContext, encode_command};
use serde::Serialize;

use crate::code::{self, Code, Fault, Run, State};
use crate::context::{Action, Actions, Facts, Receiver};
use crate::{Object, ObjectError, Sender, values};

/// Labels of the values of a step. The last two are its results if it comes as a message.
const LABELS: [&str; 6] = [
    "command",
    "reply",
    "sent",
    "state",
    "sent as a message",
    "state as a message",
];
const KEY: &str = "key";
/// Stands for the reply of a command that has failed. No encoded value is so short.
const FAILED: &[u8] = &[0];

type Step = [Recorded; LABELS.len()];

/// Checks in a test that an object reads and applies `commands` as it did when they were recorded.
///
/// This is [`quorate::assert_unchanged`] for objects, with the same file. The commands are calls to
/// one new object. The record also has all that each has sent, which is not delivered. For the sake
/// of commands that check their [sender](crate::Context::sender), it has what each would have done
/// as a message, too.
///
/// ```no_run
/// # fn test<Counter: quorate_objects::Object<Command = u64>>() {
/// quorate_objects::assert_unchanged::<Counter>("tests/counter", &[7, 500]);
/// # }
/// ```
///
/// # Panics
/// As that function.
#[track_caller]
pub fn assert_unchanged<O: Object>(path: impl AsRef<Path>, commands: &[O::Command]) {
    assert!(!commands.is_empty(), "list at least one command");
    let check = |record: &str| check::<O>(record, commands);
    assert_record(path.as_ref(), O::VERSION, &check);
}

fn check<O: Object>(record: &str, commands: &[O::Command]) -> Result<String, String> {
    let mut state = new_state::<O>()?;
    let run = |at, command: &O::Command| {
        let bytes = values::encode(command)?;
        let sender = Sender {
            collection: O::NAME,
            key: "sender",
        };
        let message = apply::<O>(at, Some(sender), &state, &bytes)?;
        let call = apply::<O>(at, None, &state, &bytes)?;
        state.clone_from(&call.state.bytes);
        Ok([
            Recorded::new(command, bytes),
            Recorded::new(&read_reply::<O>(&call.reply)?, call.reply),
            call.sent,
            call.state,
            message.sent,
            message.state,
        ])
    };
    check_steps(record, LABELS, commands.iter(), run, compare::<O>)
}

/// Results of one command.
struct Outcome {
    reply: Vec<u8>,
    sent: Recorded,
    state: Recorded,
}

fn apply<O: Object>(
    at: ApplyContext,
    sender: Option<Sender<'_>>,
    before: &[u8],
    command: &[u8],
) -> Result<Outcome, String> {
    let mut after = State::default();
    let mut actions = Actions::default();
    let key = KEY;
    let applied = (Code::of::<O>().apply)(&mut Run {
        facts: Facts { at, key, sender },
        before: Some(before),
        command,
        after: &mut after,
        actions: &mut actions,
    });
    let (reply, sent, state) = match applied {
        Err(fault @ Fault::Copy(_)) => return Err(ObjectError::from(fault).to_string()),
        Ok(reply) if actions.failure.is_none() && actions.deletes => {
            (reply, actions.list, new_state::<O>()?)
        }
        Ok(reply) if actions.failure.is_none() => (reply, actions.list, after.bytes),
        _ => (FAILED.to_vec(), Vec::new(), before.to_vec()),
    };
    Ok(Outcome {
        reply,
        sent: record_actions(at, &sent),
        state: Recorded::new(&read_state::<O>(&state)?, state),
    })
}

/// Its bytes have only the hashes of the values, because their types are unknown here.
fn record_actions(at: ApplyContext, actions: &[Action]) -> Recorded {
    let name = |to: &Receiver| format!("{} in {}", to.key, to.log);
    let described = actions.iter().map(|action| match action {
        Action::Send(to, value) => (format!("to {}", name(to)), value.as_slice()),
        Action::SetTimer(due, to, value) => {
            let to = to.as_ref().map_or_else(|| "itself".to_owned(), name);
            let delay = due.0 - at.time.0;
            (format!("to {to} after {delay} ms"), value.as_slice())
        }
        Action::Cancel(timer) => (format!("cancel {timer}"), &[][..]),
        Action::Effect(name, value) => (format!("effect {name}"), value.as_slice()),
    });
    let (shown, hashed): (Vec<_>, Vec<_>) = described
        .map(|(what, value)| {
            let shown = (what.clone(), values::read::<Value>(value).ok());
            (shown, (what, values::hash_in(value)))
        })
        .unzip();
    Recorded::new(&shown, encode_command(&hashed).into())
}

fn compare<O: Object>(former: &Step, present: &Step) -> Result<(), String> {
    let command = values::decode::<O::Command>;
    compare_recorded(LABELS[0], &former[0], &present[0], command)?;
    compare_recorded(LABELS[1], &former[1], &present[1], read_reply::<O>)?;
    for (sent, state) in [(2, 3), (4, 5)] {
        let (was, is) = (&former[sent], &present[sent]);
        if was.bytes != is.bytes {
            let label = LABELS[sent];
            return Err(format!("it has {label} {}, and now {}", was.text, is.text));
        }
        let (was, is) = (&former[state], &present[state]);
        compare_recorded(LABELS[state], was, is, read_state::<O>)?;
    }
    Ok(())
}

#[derive(Serialize)]
enum Reply<R> {
    Failed,
    #[serde(untagged)]
    Value(R),
}

fn read_reply<O: Object>(bytes: &[u8]) -> Result<Reply<O::Reply>, String> {
    if bytes == FAILED {
        return Ok(Reply::Failed);
    }
    values::decode(bytes).map(Reply::Value)
}

fn new_state<O: Object>() -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    values::encode_state(&O::default(), &mut bytes)?;
    Ok(bytes)
}

fn read_state<O: Object>(bytes: &[u8]) -> Result<O, String> {
    code::decode(Some(bytes)).map_err(|_| "its type has changed".to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::time::Duration;

    use serde::Deserialize;

    use super::*;
    use crate::Context;

    #[derive(Serialize, Deserialize)]
    enum Command {
        Pay(u32),
        Receive(u32),
        Share(HashSet<u32>),
        Panic,
    }

    /// A wallet with the edit of this name.
    macro_rules! wallet {
        ($edit:literal, $first:ident, $second:ident) => {{
            #[derive(Default, Serialize, Deserialize)]
            struct Wallet {
                $first: u32,
                $second: u32,
            }

            impl Object for Wallet {
                const NAME: &str = "wallets";
                type Command = Command;
                type Reply = u32;
                type Query = ();
                type Answer = ();

                fn apply(&mut self, context: &mut Context<Self>, command: Command) -> u32 {
                    let more = |edit| u32::from($edit == edit);
                    match command {
                        Command::Pay(cents) => {
                            self.paid += cents + more("state");
                            context.send::<Self>("bob", &Command::Receive(cents + more("sent")));
                            let delay = Duration::from_secs(more("delay").into());
                            context.after(delay, &Command::Panic);
                        }
                        Command::Receive(_) if context.sender().is_none() => {}
                        Command::Receive(cents) => self.received += cents + more("message"),
                        Command::Share(_) => context.send::<Self>("bob", &command),
                        Command::Panic => assert_eq!($edit, "mended"),
                    }
                    more("reply")
                }

                fn query(&self, (): ()) {}
            }

            |record: &str| {
                let shared = Command::Share((0..20).collect());
                let commands = [Command::Pay(5), Command::Receive(7), shared, Command::Panic];
                check::<Wallet>(record, &commands)
            }
        }};
    }

    #[test]
    fn each_edit_of_an_object_fails_its_record() -> Result<(), String> {
        let record = wallet!("none", paid, received)("")?;
        assert_eq!(wallet!("none", paid, received)(&record)?, "");
        let outcomes = [
            (wallet!("none", received, paid)(&record), "type has changed"),
            (wallet!("reply", paid, received)(&record), "reply was 0,"),
            (wallet!("state", paid, received)(&record), "the state was"),
            (wallet!("sent", paid, received)(&record), r#""Receive": 6"#),
            (wallet!("delay", paid, received)(&record), "after 1000 ms"),
            (wallet!("message", paid, received)(&record), "as a message"),
            (
                wallet!("mended", paid, received)(&record),
                r#"was "Failed""#,
            ),
        ];
        for (outcome, cause) in outcomes {
            let why = outcome.expect_err(cause);
            assert!(why.contains(cause), "{why}");
        }
        Ok(())
    }
}
