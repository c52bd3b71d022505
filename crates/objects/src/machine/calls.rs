//! Calls from outside, and their idempotency keys.

use std::io;

use quorate::parts::hash_of;
use quorate::{ApplyContext, Timestamp, encode_command};

use super::{Machine, keys};
use crate::code::Fault;
use crate::context::Facts;
use crate::format::{Call, Failure, FirstReply, Reply, Slot};
use crate::names::{Id, check_key};
use crate::store::RowKey;

/// Log time for which a first reply is kept, in milliseconds.
const KEPT_MILLIS: u64 = 24 * 3600 * 1000;
/// Keys expire together at such intervals, so that few entries remove them.
const EXPIRY_STEP_MILLIS: u64 = 60_000;
/// Size of the idempotency keys and replies of one log from which on new keys are refused.
pub(super) const REPLY_BYTES_MAX: u64 = 1 << 30;
/// Size that counts for a reply beside its object's key and its value.
const ROW_BYTES: usize = 100;
/// Number of the keys that one entry removes, or that a vacuum holds at once.
const KEYS_AT_ONCE: usize = 1000;

impl Machine {
    pub(super) fn call(&mut self, at: ApplyContext, call: Call<'_>) -> Result<Reply, Fault> {
        check_key(call.key).map_err(Failure::Invalid)?;
        let Some((idempotency_key, fingerprint)) = call.once else {
            return self.carry_out(at, call);
        };
        let row_key = keys::reply(call.key, idempotency_key);
        if let Some(row) = self.store.get(&row_key)? {
            let first: FirstReply<'_> = keys::read(&row)?;
            if !fingerprint.is_repeat_of(first.fingerprint) {
                return Err(Failure::KeyReused.into());
            }
            return Ok(first.reply);
        }
        if self.summary.reply_bytes >= REPLY_BYTES_MAX {
            let why = "the log keeps too many idempotency keys".to_owned();
            return Err(Failure::Full(why).into());
        }
        let reply = match self.carry_out(at, call) {
            // A repeat may well succeed after the other failures, which are no results.
            Err(Fault::Command(failure @ (Failure::Panicked(_) | Failure::TooLarge { .. }))) => {
                Reply::Failed(failure)
            }
            outcome => outcome?,
        };
        let first = FirstReply {
            fingerprint,
            reply,
            origin: Some((call.key, at.position)),
        };
        self.keep_reply(at, row_key, &first)?;
        Ok(first.reply)
    }

    fn carry_out(&mut self, at: ApplyContext, call: Call<'_>) -> Result<Reply, Fault> {
        let Some(command) = call.command else {
            return Ok(Reply::Done(self.delete(at, call.key)?));
        };
        let facts = Facts {
            at,
            key: call.key,
            sender: None,
        };
        match self.run(facts, command) {
            Ok(reply) => Ok(Reply::Value(reply.into())),
            // The host that took the call could read it, and may have acknowledged it.
            Err(Fault::Command(Failure::Unfit(why))) if call.version == self.summary.version => {
                Err(Fault::Copy(format!(
                    "another host has another type of command under the same version ({why}). \
                     Install one release on all hosts, and change the type only in a new version"
                )))
            }
            Err(fault) => Err(fault),
        }
    }

    fn keep_reply(
        &mut self,
        at: ApplyContext,
        row_key: RowKey,
        first: &FirstReply<'_>,
    ) -> io::Result<()> {
        // The text of a panic may have another length on each copy.
        let value_bytes = match &first.reply {
            Reply::Value(value) => value.len(),
            _ => 0,
        };
        let key_bytes = first.origin.map_or(0, |(key, _)| key.len());
        let bytes = (ROW_BYTES + key_bytes + value_bytes) as u64;
        self.summary.reply_bytes += bytes;
        let slot = Slot {
            due: Timestamp((at.time.0 + KEPT_MILLIS).next_multiple_of(EXPIRY_STEP_MILLIS)),
            id: Id {
                index: at.position.0,
                part: 0,
            },
        };
        let expiry = encode_command(&(bytes, serde_bytes::Bytes::new(&row_key)));
        let expiries = &mut self.summary.expiries;
        expiries.add(&mut self.store, keys::EXPIRIES, slot, bytes, &expiry)?;
        let hash = hash_of(&first.fingerprint) ^ first.reply.hash();
        self.store.add(row_key, hash, &[&encode_command(first)])
    }

    pub(super) fn expire(&mut self) -> io::Result<bool> {
        for _ in 0..KEYS_AT_ONCE {
            let expiries = &mut self.summary.expiries;
            let Some(slot) = expiries.first.filter(|first| first.due <= self.time) else {
                break;
            };
            let expiry = expiries.take(&mut self.store, keys::EXPIRIES, slot)?;
            let expiry = expiry.unwrap_or_default();
            let (bytes, row_key): (u64, &[u8]) = keys::read(&expiry)?;
            self.summary.reply_bytes -= bytes;
            self.store.remove(row_key.into())?;
        }
        Ok(true)
    }

    /// Erases the replies of deleted objects. Their rows stay, so that no repeat counts again.
    pub(super) fn erase_replies(&mut self) -> io::Result<()> {
        let mut next = Some(RowKey::new());
        while let Some(from) = next.take() {
            let mut found = Vec::new();
            self.store.scan(keys::REPLIES, &from, &mut |key, row| {
                if found.len() == KEYS_AT_ONCE {
                    next = Some(key.into());
                } else if let Some(erased) = self.erased(keys::read(row)?)? {
                    found.push((RowKey::from(key), erased));
                }
                Ok(next.is_none())
            })?;
            for (key, erased) in found {
                let hash = hash_of(&erased.fingerprint);
                self.store.put(key, hash, &[&encode_command(&erased)])?;
            }
        }
        Ok(())
    }

    /// Returns a reply without its data, if its object was deleted and it still has any.
    fn erased(&self, first: FirstReply<'_>) -> io::Result<Option<FirstReply<'static>>> {
        let Some((key, called_at)) = first.origin else {
            return Ok(None);
        };
        if !self.is_deleted_since(key, called_at)? {
            return Ok(None);
        }
        let reply = match first.reply {
            Reply::Value(_) => Reply::Erased,
            Reply::Failed(Failure::Panicked(_)) => {
                Reply::Failed(Failure::Panicked("its message is erased".to_owned()))
            }
            other => other,
        };
        Ok(Some(FirstReply {
            fingerprint: first.fingerprint,
            reply,
            origin: None,
        }))
    }
}
