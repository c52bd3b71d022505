//! Work on many objects, and the orders of an operator.

use std::io;

use quorate::parts::leave_worker;
use quorate::{ApplyContext, Position};
use xxhash_rust::xxh3::xxh3_64;

use super::changes::Changes;
use super::summary::Unconverted;
use super::{Machine, keys};
use crate::code::{Fault, State};
use crate::format::{Answer, Aside, Entry, Export, Failure, Header, Replacement, StoredEffect};
use crate::names::check_key;

/// Number and size of the objects that one step of a conversion reads.
const STEP_OBJECTS: usize = 256;
const STEP_BYTES: usize = 1 << 20;

/// Objects of a former version, each with its header and the outcome of its conversion.
type Converted = Vec<(String, Header, Result<State, Fault>)>;

impl Machine {
    pub(super) fn switch(&mut self, at: ApplyContext, version: u16) {
        let summary = &mut self.summary;
        summary.unconverted = (summary.objects > 0).then(|| Unconverted {
            version: summary.version,
            objects: summary.objects,
            next: Some(String::new()),
        });
        summary.version = version;
        // Any query may have another answer now.
        summary.last_change = at.position;
        self.changes = Changes::behind(at.position);
        self.waker.notify_one();
    }

    /// Converts the next objects that are older than this program's latest version, without storing
    /// them. Returns the key at which to go on, too.
    pub(super) fn convert_from(&self, from: &str) -> io::Result<(Converted, Option<String>)> {
        let mut converted = Vec::new();
        let mut next = None;
        let mut objects = 0;
        let mut bytes = 0;
        (self.store).scan(keys::OBJECTS, &keys::object(from), &mut |key, row| {
            let key = keys::key_in_object(key)?;
            if objects == STEP_OBJECTS || bytes >= STEP_BYTES {
                next = Some(key.to_owned());
                return Ok(false);
            }
            objects += 1;
            bytes += row.len();
            let (header, state): (Header, _) = keys::split(row)?;
            if header.version < self.versions.latest.version {
                let outcome = self.versions.convert(header.version, state);
                converted.push((key.to_owned(), header, outcome));
            }
            Ok(true)
        })?;
        Ok((converted, next))
    }

    pub(super) fn convert_some(&mut self) -> Result<bool, Fault> {
        let rest = self.summary.unconverted.as_ref();
        let Some(from) = rest.and_then(|rest| rest.next.as_deref()) else {
            return Ok(false);
        };
        let (converted, next) = self.convert_from(from)?;
        if let Some(rest) = &mut self.summary.unconverted {
            rest.next = next;
        }
        for (key, header, outcome) in converted {
            match outcome {
                Ok(state) => self.put_object(&key, Some(header), header, &state)?,
                // It keeps its version, and the health counts it.
                Err(Fault::Command(_)) => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(true)
    }

    pub(super) const fn note_renewal(&mut self, version: u16) -> bool {
        let is_in_force = version == self.summary.version;
        if is_in_force {
            self.summary.renewed = version;
        }
        is_in_force
    }

    pub(super) fn vacuum(&mut self) -> io::Result<bool> {
        leave_worker(|| {
            self.take_upload()?;
            self.erase_replies()?;
            self.store.vacuum().map(|()| true)
        })
    }

    /// Counts the rows with data of deleted objects that a vacuum has to keep.
    pub(super) fn count_leftovers(&self) -> io::Result<Answer> {
        let mut effects = 0;
        for name in self.summary.effects.keys() {
            self.store
                .scan(&keys::effects(name), &[], &mut |key, row| {
                    let effect: StoredEffect = keys::read(row)?;
                    let given_at = Position(keys::id_in(key)?.index);
                    effects += u64::from(self.is_deleted_since(&effect.key, given_at)?);
                    Ok(true)
                })?;
        }
        let mut set_aside = 0;
        self.store.scan(keys::ASIDE, &[], &mut |key, row| {
            let aside: Aside<'_> = keys::read(row)?;
            let failed_at = Position(keys::id_in(key)?.index);
            set_aside += u64::from(self.is_deleted_since(aside.message.key, failed_at)?);
            Ok(true)
        })?;
        Ok(Answer::Leftovers(effects, set_aside))
    }

    /// Stores a part of an upload. The first part ends any other upload.
    pub(super) fn upload(&mut self, upload: u64, part: u32, bytes: &[u8]) -> io::Result<bool> {
        if part == 0 {
            self.take_upload()?;
        } else if self.summary.upload != (upload, part) {
            return Ok(false);
        }
        self.summary.upload = (upload, part + 1);
        let key = keys::join(keys::UPLOAD, &part.to_be_bytes());
        self.store.add(key, xxh3_64(bytes), &[bytes]).map(|()| true)
    }

    fn take_upload(&mut self) -> io::Result<Vec<u8>> {
        let (_, parts) = std::mem::take(&mut self.summary.upload);
        let mut whole = Vec::new();
        for part in 0..parts {
            let key = keys::join(keys::UPLOAD, &part.to_be_bytes());
            whole.extend_from_slice(self.store.get(&key)?.as_deref().unwrap_or_default());
            self.store.remove(key)?;
        }
        Ok(whole)
    }

    /// Gives an object the state and the timers in an upload. Returns `false` if that has ended.
    pub(super) fn replace(
        &mut self,
        at: ApplyContext,
        key: &str,
        upload: u64,
    ) -> Result<bool, Fault> {
        check_key(key).map_err(Failure::Invalid)?;
        if self.summary.upload.0 != upload {
            return Ok(false);
        }
        let replacement = postcard::from_bytes::<Replacement>(&self.take_upload()?);
        match replacement.map_err(|error| Failure::Invalid(error.to_string()))? {
            Some(export) => self.import(at, key, &export)?,
            None => _ = self.delete(at, key)?,
        }
        Ok(true)
    }

    fn import(&mut self, at: ApplyContext, key: &str, export: &Export) -> Result<(), Fault> {
        let code = self.versions.get(self.summary.version)?;
        if export.header.version != code.version || (code.check_state)(&export.state).is_err() {
            return Err(Failure::Unfit("the state has another version".to_owned()).into());
        }
        for slot in self.own_timers(key)? {
            self.cancel_timer(key, slot.id)?;
        }
        for entry in &export.timers {
            if let Some(Entry::Fire(timer, _)) = Entry::decode(entry) {
                self.cancel_timer(timer.message.from, timer.slot.id)?;
                self.set_timer(timer.slot.due, timer.slot.id, None, timer.message)?;
            }
        }
        // All copies have these very bytes.
        let state = State {
            hash: xxh3_64(&export.state),
            bytes: export.state.to_vec(),
        };
        let former = self.header_of(key)?;
        let header = former.unwrap_or(Header {
            born: at.position,
            ..Header::default()
        });
        self.put_object(key, former, header, &state)?;
        self.on_change(at.position, key);
        Ok(())
    }
}
