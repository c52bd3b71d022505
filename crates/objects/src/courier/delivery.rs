//! The delivery of one queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate::{Applied, Timestamp};
use tokio::time::{Instant, sleep};

use super::steps::{RETRY_AFTER, SKIPPED};
use super::{Ended, Shared};
use crate::ObjectError;
use crate::client::logs::{Kind, Log};
use crate::format::{Batch, Delivery, Entry, Receipt, Reply};
use crate::names::Id;

/// Time without progress after which the health names a queue.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(10);
pub(super) const WAITS_FOR_TIME: &str = "the log times of both logs differ";

/// State of the delivery to one receiving log.
#[derive(Default)]
pub(super) struct Lane {
    receiver: Option<(Kind, Log)>,
    /// The last message that has arrived there, as far as this lane knows.
    pub(super) arrived: Id,
    pub(super) receipt: Option<Receipt>,
    /// A log time of the receiver, and the moment at which it was heard.
    clock: Option<(Timestamp, Instant)>,
    /// Start of the first attempt without progress, and the last reason.
    waiting: Option<(Instant, String)>,
}

/// The way to go on after a reply.
enum Next {
    Message,
    /// The later messages were too early, or out of order, and come again.
    Round,
    Pause(String),
}

impl Lane {
    pub(super) fn stuck_reason(&self) -> Option<String> {
        let (since, why) = self.waiting.as_ref()?;
        (since.elapsed() >= STUCK_AFTER).then(|| why.clone())
    }

    pub(super) async fn deliver(mut self: Box<Self>, shared: Arc<Shared>, batch: Batch) -> Ended {
        let began = Instant::now();
        let why = match self.attempt(&shared, &batch).await {
            Ok(Next::Message | Next::Round) => None,
            Ok(Next::Pause(why)) => Some(why),
            Err(error) => {
                // A restore may have replaced the receiver by a log that lacks some messages.
                self.receiver = None;
                self.arrived = Id::default();
                self.clock = None;
                Some(error.to_string())
            }
        };
        if self.receipt.is_some() {
            self.waiting = None;
        }
        if let Some(why) = why {
            let since = self.waiting.take().map_or(began, |(since, _)| since);
            self.waiting = Some((since, why));
            sleep(RETRY_AFTER.min(since.elapsed() + RETRY_AFTER / 50)).await;
        }
        Ended::Delivery(batch.to, self)
    }

    /// Returns the time that the receiver needs until a message is no longer too early.
    fn time_until(&self, delivery: &Delivery<'_>) -> Duration {
        self.clock.map_or_default(|(time, heard_at)| {
            let behind = Duration::from_millis(delivery.sent_at.0.saturating_sub(time.0));
            behind.saturating_sub(heard_at.elapsed())
        })
    }

    async fn attempt(&mut self, shared: &Shared, batch: &Batch) -> Result<Next, ObjectError> {
        let (kind, log) = match self.receiver.clone() {
            Some(receiver) => receiver,
            None => self.receiver.insert(shared.find(&batch.to).await?).clone(),
        };
        let mut deliveries: Vec<_> = batch.entries.iter().filter_map(decode).collect();
        let wait = (deliveries.first()).map_or_default(|(first, _)| self.time_until(first));
        if wait > RETRY_AFTER {
            // The next attempt asks again, because log time is steered, and may jump.
            self.clock = None;
            return Ok(Next::Pause(WAITS_FOR_TIME.to_owned()));
        } else if !wait.is_zero() {
            sleep(wait).await;
        }
        let ready = deliveries.partition_point(|(delivery, _)| self.time_until(delivery).is_zero());
        deliveries.truncate(ready.max(1));
        let sent = (deliveries.iter()).map(|(_, entry)| log.propose(Bytes::clone(entry)));
        let outcomes = join_all(sent).await;
        for (number, ((delivery, _), outcome)) in deliveries.iter().zip(outcomes).enumerate() {
            let applied = match outcome.map_err(ObjectError::from) {
                Err(error) if error.is_banned() => set_aside(&log, delivery, SKIPPED).await?,
                Ok(Applied {
                    reply: Reply::Unreadable(in_force, why),
                    ..
                }) => {
                    let latest = kind.versions.latest;
                    let is_known = (latest.check_command)(delivery.message.command).is_ok();
                    if is_known && in_force < latest.version {
                        let why = format!("one needs version {} of it", latest.version);
                        return Ok(Next::Pause(why));
                    }
                    let why = format!("version {in_force} cannot read it: {why}");
                    set_aside(&log, delivery, &why).await?
                }
                outcome => outcome?,
            };
            if applied.reply == Reply::Gap && number == 0 {
                return self.on_missing(&log, delivery, batch.is_first).await;
            }
            match self.on_reply(delivery, &applied)? {
                Next::Message => {}
                next => return Ok(next),
            }
        }
        Ok(Next::Round)
    }

    fn on_reply(
        &mut self,
        delivery: &Delivery<'_>,
        applied: &Applied<Reply>,
    ) -> Result<Next, ObjectError> {
        let position = applied.position;
        match applied.reply {
            Reply::Delivered(time) => {
                let upto = delivery.id;
                self.arrived = upto;
                self.clock = Some((time, Instant::now()));
                self.receipt = Some(Receipt {
                    upto,
                    position,
                    time,
                });
                Ok(Next::Message)
            }
            Reply::Early(time) => {
                self.clock = Some((time, Instant::now()));
                Ok(Next::Round)
            }
            Reply::Gap => Ok(Next::Round),
            _ => Err(ObjectError::unexpected(position)),
        }
    }

    /// Goes on after the receiver has turned out to lack messages that it once had.
    async fn on_missing(
        &mut self,
        log: &Log,
        delivery: &Delivery<'_>,
        are_removed: bool,
    ) -> Result<Next, ObjectError> {
        if are_removed {
            let missed = Entry::Missed(delivery.log, delivery.previous);
            log.propose(missed.encode()).await?;
        }
        self.arrived = Id::default();
        Ok(Next::Round)
    }
}

fn decode(entry: &Bytes) -> Option<(Delivery<'_>, &Bytes)> {
    match Entry::decode(entry)? {
        Entry::Deliver(delivery, _) => Some((delivery, entry)),
        _ => None,
    }
}

async fn set_aside(
    log: &Log,
    delivery: &Delivery<'_>,
    reason: &str,
) -> Result<Applied<Reply>, ObjectError> {
    let entry = Entry::Deliver(*delivery, Some(reason));
    Ok(log.propose(entry.encode()).await?)
}
