//! Answers to queries. Each but that of an erasure reads only a bounded part of the state.

use std::io;

use bytes::Bytes;
use quorate::parts::leave_worker;

use super::{Machine, keys};
use crate::ObjectError;
use crate::code::Fault;
use crate::format::{
    Answer, Batch, Export, Failure, Header, Link, Listed, Query, Slot, Wanted, Work,
};
use crate::names::Id;

/// Number of the messages or timers in one batch.
const BATCH_ENTRIES: usize = 256;
/// Size from which on a batch gets no further entry.
const BATCH_BYTES: usize = 256 << 10;
/// Size from which on the work of one answer gets no further batch.
const WORK_BYTES: usize = 8 << 20;
/// Size of the rows from which on a list goes on in the next answer.
const PAGE_BYTES: usize = 4 << 20;
/// Number of the effects with one name that a log's leader carries out at once.
const EFFECTS_AT_ONCE: usize = 32;

/// Entries for the courier, up to the limits of a batch.
#[derive(Default)]
struct Entries {
    list: Vec<Bytes>,
    bytes: usize,
}

impl Entries {
    /// Returns `true` if there is room for another.
    fn push(&mut self, entry: &[u8]) -> bool {
        self.list.push(Bytes::copy_from_slice(entry));
        self.bytes += entry.len();
        self.list.len() < BATCH_ENTRIES && self.bytes < BATCH_BYTES
    }
}

impl Machine {
    pub(super) fn answer(&self, query: Query) -> Answer {
        match self.try_to_answer(query) {
            Ok(answer) => answer,
            Err(Fault::Command(failure)) => Answer::Failed(failure),
            Err(Fault::Copy(why)) => {
                self.fault.get_or_init(|| why);
                Answer::Damaged
            }
        }
    }

    fn try_to_answer(&self, query: Query) -> Result<Answer, Fault> {
        Ok(match query {
            Query::Object(key, query) => Answer::Value(self.ask_object(&key, &query)?.into()),
            Query::Export { key, with_timers } => Answer::Export(self.export(&key, with_timers)?),
            Query::Keys {
                prefix,
                from,
                limit,
            } => self.list(&prefix, &from, limit as usize)?,
            Query::LastChange => Answer::LastChange(self.summary.last_change),
            Query::ChangesSince(position) => Answer::Changes(self.changes.since(position)),
            Query::Work(wanted) => Answer::Work(self.work(&wanted)?.into()),
            Query::Counts => Answer::Counts(self.summary.counts(self.store.totals().bytes)),
            Query::SetAside(after) => Answer::SetAside(self.list_aside(after)?),
            Query::Link(log) => {
                let queue = self.summary.queues.get(&log).copied().unwrap_or_default();
                Answer::Link(Link {
                    sent: queue.sent,
                    removed: queue.removed,
                    received: (self.summary.received.get(&log)).map_or_default(|last| last.mark),
                })
            }
            Query::TryConversion(version, from) => {
                Answer::Tried(self.try_conversion(version, &from)?)
            }
            Query::Leftovers => leave_worker(|| self.count_leftovers())?,
        })
    }

    fn ask_object(&self, key: &str, query: &[u8]) -> Result<Vec<u8>, Fault> {
        let row = self.store.get(&keys::object(key))?;
        let stored = row.as_deref().map(|row| self.in_force(row)).transpose()?;
        // A new log may still wait for its switch.
        let unswitched = |_| Failure::Unfit("this host has only a later one".to_owned());
        let code = self
            .versions
            .get(self.summary.version)
            .map_err(unswitched)?;
        (code.query)(stored.as_ref().map(|(_, state)| &**state), query)
    }

    fn export(&self, key: &str, with_timers: bool) -> io::Result<Option<Export>> {
        let Some(row) = self.store.get(&keys::object(key))? else {
            return Ok(None);
        };
        let (header, state) = keys::split(&row)?;
        let timers = with_timers.then(|| self.export_timers(key)).transpose()?;
        Ok(Some(Export {
            header,
            state: Bytes::copy_from_slice(state),
            timers: timers.unwrap_or_default(),
        }))
    }

    fn list(&self, prefix: &str, from: &str, limit: usize) -> io::Result<Answer> {
        let mut listed = Vec::new();
        let mut next = None;
        let mut bytes = 0;
        let from = keys::object(from);
        (self.store).scan(&keys::object(prefix), &from, &mut |key, row| {
            let key = keys::key_in_object(key)?.to_owned();
            if listed.len() >= limit || bytes >= PAGE_BYTES {
                next = Some(key);
                return Ok(false);
            }
            bytes += key.len() + row.len();
            let (_, state): (Header, _) = keys::split(row)?;
            let bytes = state.len() as u64;
            listed.push(Listed { key, bytes });
            Ok(true)
        })?;
        Ok(Answer::Keys(listed, next))
    }

    fn list_aside(&self, after: Id) -> io::Result<Vec<(Id, Bytes)>> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let from = keys::behind(keys::ASIDE, after);
        self.store.scan(keys::ASIDE, &from, &mut |key, row| {
            found.push((keys::id_in(key)?, Bytes::copy_from_slice(row)));
            bytes += row.len();
            Ok(bytes < BATCH_BYTES)
        })?;
        Ok(found)
    }

    fn try_conversion(&self, version: u16, from: &str) -> Result<Option<String>, Fault> {
        if self.versions.latest.version < version {
            // It would find nothing to convert, and so pass any state.
            let why = "a host that lacks it: update all hosts first".to_owned();
            return Err(Failure::Invalid(why).into());
        }
        let (converted, next) = self.convert_from(from)?;
        for (key, _, outcome) in converted {
            if let Err(fault) = outcome {
                let why = format!("the key {key:?}: {}", ObjectError::from(fault));
                return Err(Failure::Invalid(why).into());
            }
        }
        Ok(next)
    }

    fn work(&self, wanted: &Wanted) -> io::Result<Work> {
        let summary = &self.summary;
        let mut timers = Entries::default();
        if wanted.timers {
            let visit = &mut |_, entry: &[u8]| Ok(timers.push(entry));
            (summary.timers).visit_due(&self.store, keys::TIMERS, self.time, visit)?;
        }
        let mut work = Work {
            counts: summary.counts(self.store.totals().bytes),
            batches: self.batches(wanted)?,
            timers: timers.list,
            effects: Vec::new(),
            has_expired_keys: (summary.expiries.next_time()).is_some_and(|due| due <= self.time),
            has_objects_to_convert: (summary.unconverted.iter()).any(|rest| rest.next.is_some()),
        };
        for (name, effects) in &summary.effects {
            let running = wanted.running.iter().filter(|(other, _)| other == name);
            let mut room = EFFECTS_AT_ONCE.saturating_sub(running.clone().count());
            let visit = &mut |slot: Slot, row: &[u8]| {
                if room > 0 && running.clone().all(|(_, id)| *id != slot.id) {
                    work.effects.push((name.clone(), slot, keys::read(row)?));
                    room -= 1;
                }
                Ok(room > 0)
            };
            (effects.schedule).visit_due(&self.store, &keys::effects(name), self.time, visit)?;
        }
        Ok(work)
    }

    fn batches(&self, wanted: &Wanted) -> io::Result<Vec<Batch>> {
        let mut batches = Vec::new();
        let mut bytes = 0;
        for (to, queue) in &self.summary.queues {
            let after = match wanted.queues.get(to) {
                Some(None) => continue,
                Some(Some(arrived)) => queue.removed.id.max(*arrived),
                None => queue.removed.id,
            };
            if queue.messages == 0 || after >= queue.sent.id || bytes >= WORK_BYTES {
                continue;
            }
            let prefix = keys::queue(to);
            let mut entries = Entries::default();
            let from = keys::behind(&prefix, after);
            (self.store).scan(&prefix, &from, &mut |_, row| Ok(entries.push(row)))?;
            bytes += entries.bytes;
            batches.extend((!entries.list.is_empty()).then(|| Batch {
                to: to.clone(),
                is_first: after == queue.removed.id,
                entries: entries.list,
            }));
        }
        Ok(batches)
    }
}
