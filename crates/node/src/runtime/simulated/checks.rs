//! Checks of the state machines in every simulation.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_core::{ApplyContext, Position, StateMachine, Timestamp};
use quorate_engine::CopyStatus;

use super::{Process, name};
use crate::error::LogFailure;

const ADVICE: &str = "`apply` may depend only on the state, the command and its context, and not on \
    the order of a `HashMap` or `HashSet`, a clock or chance. A snapshot has to hold each field of the state. \
    A release that changes `apply` needs a new version";

/// The first reply to each command.
pub(super) type Replies = BTreeMap<Command, FirstReply>;

pub(super) struct FirstReply {
    host: u64,
    stored: Vec<u8>,
    hash: Option<u64>,
}

/// A log that loses writes uses their indexes again, so the index alone names no command.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Command {
    position: Position,
    time: Timestamp,
    log: String,
    checksum: u32,
    /// A later program may encode an equal reply otherwise.
    version: u16,
}

/// Returns the present process, unless the run tests how a cluster copes with such faults.
fn checked_process() -> Option<Rc<Process>> {
    Process::current().filter(|process| !process.record.expects_differences.get())
}

/// Checks that a command has the same `stored` reply wherever and whenever it is applied. Equal
/// hashes will do, because the bytes of a `HashMap` differ.
pub fn check_reply(
    machine: &impl StateMachine,
    log: &str,
    at: ApplyContext,
    command: &[u8],
    stored: &[u8],
    hash: Option<u64>,
) {
    let Some(process) = checked_process().filter(|_| machine.halted().is_none()) else {
        return;
    };
    let key = Command {
        position: at.position,
        time: at.time,
        log: log.to_owned(),
        checksum: crc32c::crc32c(command),
        version: machine.command_version(),
    };
    let mut replies = process.record.replies.borrow_mut();
    let first = replies.entry(key).or_insert_with(|| FirstReply {
        host: process.id,
        stored: stored.to_vec(),
        hash,
    });
    if first.stored == stored || hash.is_some() && first.hash == hash {
        return;
    }
    let host = first.host;
    let show = |bytes| match machine.read_stored_reply(bytes) {
        Some(reply) => format!("{reply:?}"),
        None => "a reply that cannot be decoded".to_owned(),
    };
    process.fail(&format!(
        "replies {} to the command at index {} of log {log:?}, to which host-{host} has replied {}. {ADVICE}",
        show(stored),
        at.position,
        show(&first.stored)
    ));
}

/// Checks that a copy has no fault that a real cluster would only report, or repair.
pub fn check_copy(log: &str, copy: &CopyStatus) {
    let Some(process) = checked_process() else {
        return;
    };
    if copy.differences > 0 || copy.differs_since.or(copy.undecided_since).is_some() {
        let field = process.record.states.borrow().difference(log);
        let field = field.map_or_default(|field| format!(": {field}"));
        process.fail(&format!(
            "has another state of log {log:?} than the other hosts{field}. {ADVICE}"
        ));
    } else if let Some(index) = copy.other_results_at {
        process.fail(&format!(
            "gives the commands of log {log:?} up to index {index} other results than before its \
             start. {ADVICE}"
        ));
    } else if copy.is_unstorable {
        process.fail(&format!(
            "cannot decode its own snapshot of log {log:?}: check the attributes of serde on the state"
        ));
    }
}

/// Notes that a copy has found its files damaged or outdated.
pub fn note_repair(failure: &LogFailure) {
    if let Some(process) = Process::current().filter(|process| !process.is_dead()) {
        let event = format!("{} repairs a copy: {failure}", name(process.id));
        process.record.note(&event);
        process.record.repairs.borrow_mut().push(event);
    }
}
