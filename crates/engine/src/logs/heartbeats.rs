//! Heartbeats between hosts, which stand for those of their resting logs.
//!
//! A log that tells a peer to rely on this host lets it [vouch](HostHeartbeats::vouch). The host then
//! sends heartbeats to the host of that peer, as often as the log would. Any other frame on the
//! control lane is as good a sign of life, so a queue of them does not look like silence.
//!
//! A host whose own ticks come late also reads its sockets late. It takes that time off the silence
//! of others, as in Lifeguard (Dadgar et al., 2018). Otherwise an overload would start thousands of
//! elections, which would keep it up.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::parts::MemberMap;
use quorate_core::{Instant, Life, NodeId};
use quorate_replica::HostContact;

/// First bytes of a heartbeat. The interval follows, in microseconds.
const HEAD: [u8; 2] = [128, 126];
/// Time for which heartbeats follow the word of a log. It is longer than that word stands.
const VOUCHING: Duration = Duration::from_secs(5);
/// Interval until a log has asked for one.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
/// Largest lateness that is taken off a silence. After a longer one, each silence begins anew.
const LATENESS_MAX: Duration = Duration::from_secs(2);

/// State of the exchange between one run of a host and the others. It does no I/O.
///
/// The driver passes each frame of a control lane to [`Self::on_frame`], and calls [`Self::tick`]
/// after each [`Self::interval`]. `C` tells its connections apart.
#[derive(Debug, Default)]
pub struct HostHeartbeats<C> {
    /// Shortest interval that a log has asked for.
    interval: Option<Duration>,
    /// Time at which the next tick is due.
    due: Option<Instant>,
    /// Longest recent delay of a tick. It fades with each further one.
    lateness: Duration,
    /// Time of the last tick that was later than [`LATENESS_MAX`].
    resumed_at: Instant,
    /// Hosts that get heartbeats, until when, and the connection that took the last one.
    receivers: MemberMap<(Instant, Option<C>)>,
    senders: MemberMap<Sender>,
}

#[derive(Debug)]
struct Sender {
    life: Life,
    since: Instant,
    heard: Instant,
    /// Interval of its heartbeats. `None` until the first one after a start or a silence.
    interval: Option<Duration>,
    has_changed: bool,
}

/// Work for the driver after a tick.
#[derive(Debug, Default)]
pub struct HostTick {
    /// Frames for the control lanes to these hosts.
    pub heartbeats: Vec<(NodeId, Bytes)>,
    /// Hosts that have fallen silent, have returned or restarted, or may have missed frames. Each
    /// log with a peer there needs a [notice](crate::engine::Notice::ContactChanged).
    pub changed: Vec<NodeId>,
}

impl Sender {
    /// Returns the beginning of its silence, for a host that was late, or has stood still until `resumed_at`.
    fn silent_since(&self, lateness: Duration, resumed_at: Instant) -> Instant {
        // The elections that follow a silence must not make it look shorter.
        self.interval
            .map_or(self.heard, |_| self.heard.max(resumed_at) + lateness)
    }
}

/// Allows for one lost heartbeat. An election timeout lasts at least three intervals.
fn is_too_long(silence: Duration, interval: Duration) -> bool {
    silence > interval * 5 / 2
}

impl<C: Copy + Default + PartialEq> HostHeartbeats<C> {
    /// Returns the time between two ticks.
    pub fn interval(&self) -> Duration {
        self.interval.unwrap_or(FIRST_INTERVAL)
    }

    /// Notes that a log on the host `to` expects to hear this one at this `interval`.
    pub fn vouch(&mut self, now: Instant, to: NodeId, interval: Duration) {
        self.interval = Some(self.interval.map_or(interval, |own| own.min(interval)));
        self.receivers.get_or_default(to).0 = now + VOUCHING;
    }

    /// Notes a frame from the run `life` of a host. Returns `true` if it is only a heartbeat.
    pub fn on_frame(&mut self, now: Instant, from: NodeId, life: Life, payload: &[u8]) -> bool {
        let new = |has_changed| Sender {
            life,
            since: now,
            heard: now,
            interval: None,
            has_changed,
        };
        let sender = self.senders.get_or_insert_with(from, || new(false));
        if sender.life != life {
            *sender = new(true);
        }
        sender.heard = now;
        let Some(micros) = payload.strip_prefix(&HEAD).and_then(<[u8]>::first_chunk) else {
            return false;
        };
        let interval = Duration::from_micros(u32::from_le_bytes(*micros).into());
        sender.has_changed |= sender.interval.replace(interval).is_none();
        true
    }

    /// Returns the contact with a host, unless that has long been silent.
    ///
    /// A log that asks still has a peer there, which may be too busy for messages. So the heartbeats
    /// to that host go on.
    pub fn contact(&mut self, now: Instant, host: NodeId) -> Option<HostContact> {
        if let Some((until, _)) = self.receivers.get_mut(&host) {
            *until = now + VOUCHING;
        }
        let sender = self.senders.get(&host)?;
        let lateness = self.lateness(now);
        let heard = now.min(sender.silent_since(lateness, self.resumed_at(now)));
        Some(HostContact {
            since: sender.since,
            arrived: sender.heard,
            heard,
            is_silent: is_too_long(now.since(heard), sender.interval.unwrap_or(self.interval())),
            lateness,
        })
    }

    /// Returns the time for which the next tick has been due.
    pub fn delay(&self, now: Instant) -> Duration {
        self.due.map_or(Duration::ZERO, |due| now.since(due))
    }

    fn lateness(&self, now: Instant) -> Duration {
        self.delay(now).clamp(self.lateness, LATENESS_MAX)
    }

    fn resumed_at(&self, now: Instant) -> Instant {
        if self.delay(now) > LATENESS_MAX {
            now
        } else {
            self.resumed_at
        }
    }

    /// Handles the passing of time. `connection` returns the present control connection to a host.
    pub fn tick(&mut self, now: Instant, connection: impl Fn(NodeId) -> C) -> HostTick {
        let mut tick = HostTick::default();
        self.lateness = self.lateness * 15 / 16;
        self.lateness = self.lateness(now);
        self.resumed_at = self.resumed_at(now);
        self.due = Some(now + self.interval());
        self.senders.retain(|host, sender| {
            let silence = now.since(sender.silent_since(self.lateness, self.resumed_at));
            let is_silent = |interval| is_too_long(silence, interval);
            if sender.interval.is_some_and(is_silent) {
                sender.interval = None;
                sender.has_changed = true;
            }
            if std::mem::take(&mut sender.has_changed) {
                tick.changed.push(*host);
            }
            sender.interval.is_some() || now.since(sender.heard) < VOUCHING
        });
        let micros = u32::try_from(self.interval().as_micros()).unwrap_or(u32::MAX);
        let frame = Bytes::from([&HEAD[..], &micros.to_le_bytes()].concat());
        self.receivers.retain(|_, (until, _)| now < *until);
        for (host, (_, used)) in self.receivers.iter_mut() {
            let present = connection(*host);
            let is_new = used.replace(present).is_some_and(|used| used != present);
            if is_new && !tick.changed.contains(host) {
                tick.changed.push(*host);
            }
            tick.heartbeats.push((*host, frame.clone()));
        }
        tick
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);
    const HEARTBEAT: &[u8] = &[128, 126, 0x50, 0xc3, 0, 0];

    fn at(millis: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(millis)
    }

    /// Returns the times among these ticks at which the logs are told of a change.
    fn changes(host: &mut HostHeartbeats<u8>, ticks: &[u64]) -> Vec<u64> {
        let is_change = |millis: &u64| host.tick(at(*millis), |_| 0).changed == [PEER];
        ticks.iter().copied().filter(is_change).collect()
    }

    #[test]
    fn heartbeats_have_these_bytes_and_go_only_to_hosts_that_rely_on_them() {
        let mut host = HostHeartbeats::default();
        assert_eq!(host.tick(at(0), |_| 0).heartbeats, []);
        host.vouch(at(0), PEER, Duration::from_millis(50));
        host.vouch(at(0), PEER, Duration::from_millis(80));
        let sent = host.tick(at(4_999), |_| 0).heartbeats;
        assert_eq!(sent, [(PEER, HEARTBEAT.into())]);
        assert_eq!(host.tick(at(5_000), |_| 0).heartbeats, []);
    }

    #[test]
    fn logs_are_told_once_of_a_silence_a_return_and_a_restart() {
        let mut host = HostHeartbeats::default();
        assert!(host.on_frame(at(0), PEER, Life(1), HEARTBEAT));
        assert_eq!(changes(&mut host, &[0, 50, 100]), [0]);
        assert!(!host.on_frame(at(100), PEER, Life(1), b"of a log"));
        assert_eq!(changes(&mut host, &[150, 200, 250, 300]), [250]);
        host.on_frame(at(300), PEER, Life(1), HEARTBEAT);
        assert_eq!(changes(&mut host, &[350, 400]), [350]);
        host.on_frame(at(410), PEER, Life(2), b"of a log");
        assert_eq!(changes(&mut host, &[450, 500]), [450]);
        let contact = host.contact(at(500), PEER).expect("it was heard");
        assert_eq!((contact.since, contact.is_silent), (at(410), false));
    }

    #[test]
    fn an_own_pause_is_no_silence_of_others() {
        let mut host = HostHeartbeats::default();
        host.on_frame(at(0), PEER, Life(1), HEARTBEAT);
        assert_eq!(changes(&mut host, &[0, 400, 450, 500]), [0, 500]);
    }

    #[test]
    fn a_long_pause_is_no_silence_of_others_either() {
        let mut host = HostHeartbeats::default();
        host.on_frame(at(0), PEER, Life(1), HEARTBEAT);
        assert_eq!(changes(&mut host, &[0]), [0]);
        let contact = host.contact(at(60_000), PEER).expect("it was heard");
        assert!(!contact.is_silent);
        let ticks: Vec<_> = (60_000..62_000).step_by(50).collect();
        assert_eq!(changes(&mut host, &ticks), [60_850]);
    }

    #[test]
    fn logs_are_told_of_a_new_connection() {
        let mut host = HostHeartbeats::default();
        host.vouch(at(0), PEER, Duration::from_millis(50));
        assert_eq!(changes(&mut host, &[0, 50]), []);
        assert_eq!(host.tick(at(100), |_| 1).changed, [PEER]);
    }
}
