//! Open-loop load: requests start at given times, no matter if earlier ones were answered.
//!
//! A request that finds no free client waits, and its latency counts from its planned start. This avoids coordinated
//! omission, in which a load sends fewest requests while the server is slowest.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::load_client::{LoadClient, Settled};
use crate::measured::{Measured, Tally};
use crate::pacer::Pacer;
use crate::target::Target;
use crate::workload::{InvalidWorkload, Keys, Op, Script, Workload, demand};

/// Highest rate that one thread can sustain.
const RATE_MAX: u32 = 1_000_000;
const CLIENTS_MAX: usize = 10_000;
const NANOS: u128 = 1_000_000_000;

/// Plan of an open-loop load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Open {
    /// Largest number of concurrent requests.
    pub clients: usize,
    /// Index of the member for all connections. `None` spreads them over all members.
    pub through: Option<usize>,
    /// Requests per second.
    pub rate: u32,
    /// Phase with a different rate.
    pub rate_phase: Option<RatePhase>,
    /// Planned start of the first request. Connections are made before.
    pub begin: Instant,
    /// Duration in which requests start.
    pub length: Duration,
    /// Time after the last start. Requests that no client has taken by then count as rejected.
    pub drain: Duration,
    /// Time for which rejected requests are repeated.
    pub insist: Duration,
}

/// Phase of a load with its own rate. Times count from the start of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RatePhase {
    /// Start of the phase.
    pub from: Duration,
    /// End of the phase.
    pub to: Duration,
    /// Requests per second.
    pub rate: u32,
}

impl Open {
    /// Checks the plan.
    ///
    /// # Errors
    /// [`InvalidWorkload`] names the invalid setting.
    pub fn check(&self) -> Result<(), InvalidWorkload> {
        let some = (1..=CLIENTS_MAX).contains(&self.clients);
        demand(some, "clients", "are 1 to 10000")?;
        let rates = self.stretches().map(|stretch| stretch.rate);
        let sound = rates.into_iter().all(|rate| (1..=RATE_MAX).contains(&rate));
        demand(sound, "rate", "is 1 to 1000000 a second")?;
        let ordered = self.stretches().is_sorted_by_key(|stretch| stretch.to);
        demand(
            ordered,
            "the phase with its own rate",
            "lies within the length",
        )?;
        demand(!self.length.is_zero(), "length", "is some time")
    }

    /// Returns the number of requests.
    pub fn requests(&self) -> u64 {
        self.stretches().iter().map(RatePhase::requests).sum()
    }

    /// Returns the planned start of request `number`, counted from the start of the load.
    pub fn intended(&self, number: u64) -> Duration {
        let (mut from, mut rate, mut left) = (Duration::ZERO, self.rate, number);
        for stretch in self.stretches() {
            (from, rate) = (stretch.from, stretch.rate);
            if left < stretch.requests() {
                break;
            }
            left -= stretch.requests();
        }
        from + Duration::from_nanos((u128::from(left) * NANOS / u128::from(rate)) as u64)
    }

    /// Returns the phases before, during and after [`Open::rate_phase`]. Without one, only the first is not empty.
    fn stretches(&self) -> [RatePhase; 3] {
        let (length, rate) = (self.length, self.rate);
        let phase = self.rate_phase.unwrap_or(RatePhase {
            from: length,
            to: length,
            rate,
        });
        let stretch = |from, to| RatePhase { from, to, rate };
        [
            stretch(Duration::ZERO, phase.from),
            phase,
            stretch(phase.to, length),
        ]
    }
}

impl RatePhase {
    fn requests(&self) -> u64 {
        let length = self.to.saturating_sub(self.from);
        (length.as_nanos() * u128::from(self.rate) / NANOS) as u64
    }
}

/// Outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The write was acknowledged.
    Written,
    /// The read was answered. `Some` if it missed an acknowledged write, with the age of that write.
    Read(Option<Duration>),
    /// The request was certainly not executed.
    Refused,
    /// The request may have been executed.
    Unknown,
}

/// Record of one request. Times count from the start of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Number from 0 on. With [`Keys::Fresh`], this is also the key of a write.
    pub number: u64,
    /// `true` for a write.
    pub write: bool,
    /// Planned start.
    pub intended: Duration,
    /// Actual start. Later than `intended` if the load generator itself was too busy.
    pub admitted: Duration,
    /// Time at which a client took the request. Later than `admitted` if all clients were busy.
    pub taken: Duration,
    /// Time of the answer or of giving up.
    pub ended: Duration,
    /// Outcome.
    pub ending: Ending,
    /// Key of the request.
    pub looked_for: u64,
    /// Delay that the server named when it rejected the request.
    pub retry_after: Option<Duration>,
}

impl End {
    /// Returns the time since the planned start.
    pub fn latency(&self) -> Duration {
        self.ended.saturating_sub(self.intended)
    }

    /// Returns `true` if the request was answered successfully.
    pub fn served(&self) -> bool {
        matches!(self.ending, Ending::Written | Ending::Read(_))
    }
}

/// Records of all requests, in the order in which they ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// One record for each request.
    pub ends: Vec<End>,
}

impl Opened {
    /// Summarises the requests with a planned start from `warm` on. The measured time lasts until the last of them has
    /// ended, or for `length` if that is longer.
    ///
    /// Requests that were refused or timed out count with one minute. Otherwise a server would look faster by dropping slow ones.
    pub fn measured(&self, warm: Duration, length: Duration) -> Measured {
        let last = self.ends.iter().map(|end| end.ended).max();
        let length = length.max(last.unwrap_or_default());
        let mut measured = Measured {
            seconds: length.saturating_sub(warm).as_secs_f64(),
            ..Measured::default()
        };
        for end in &self.ends {
            count(&mut measured.whole, end);
            if end.intended < warm {
                continue;
            }
            count(&mut measured.tally, end);
            if end.served() {
                measured.latency.record(end.latency());
            } else {
                measured.latency.record_failure();
            }
        }
        measured
    }
}

fn count(tally: &mut Tally, end: &End) {
    match end.ending {
        Ending::Written | Ending::Read(_) => tally.done += 1,
        Ending::Refused => tally.refused += 1,
        Ending::Unknown => tally.unknown += 1,
    }
}

/// Runs `plan` against `target`.
///
/// # Errors
/// If a client cannot connect to its member at the start, or the system provides no timer.
///
/// # Panics
/// If the plan or the workload is [`InvalidWorkload`].
pub async fn open<T: Target>(
    target: T,
    plan: &Open,
    workload: &Workload,
) -> std::io::Result<Opened> {
    plan.check().expect("the plan is sound");
    workload.check().expect("the workload is sound");
    let target = Rc::new(target);
    let queue = Rc::new(RequestQueue {
        plan: plan.clone(),
        keys: workload.keys,
        waiting: RefCell::default(),
        rung: Notify::new(),
        ends: RefCell::default(),
        acknowledged: RefCell::default(),
        dice: RefCell::new(Script::new(workload, u64::MAX)),
    });
    let mut clients = JoinSet::new();
    for number in 0..plan.clients {
        let home = plan.through.unwrap_or(number % target.members());
        let mut client = LoadClient::new(Rc::clone(&target), workload.clone(), home);
        client.take().await?;
        clients.spawn_local(Rc::clone(&queue).serve(client));
    }
    queue.pace(Script::new(workload, 0)).await?;
    while let Some(ended) = clients.join_next().await {
        ended.expect("a client neither panics nor is cancelled");
    }
    let ends = queue.ends.take();
    Ok(Opened { ends })
}

/// Queue of requests that wait for a client.
struct RequestQueue {
    plan: Open,
    keys: Keys,
    /// Requests with their actual start. `None` tells a client to stop.
    waiting: RefCell<VecDeque<Option<(Op, Duration)>>>,
    rung: Notify,
    ends: RefCell<Vec<End>>,
    /// Fresh keys with acknowledged writes, and the time of the acknowledgement.
    acknowledged: RefCell<Vec<(u64, Duration)>>,
    dice: RefCell<Script>,
}

impl RequestQueue {
    /// Queues each request at its planned start, and then stops all clients.
    async fn pace(&self, mut script: Script) -> std::io::Result<()> {
        let pacer = Pacer::new()?;
        for number in 0..self.plan.requests() {
            pacer
                .until(self.plan.begin + self.plan.intended(number))
                .await?;
            self.admit(Some((script.draw(), self.now())));
        }
        for _ in 0..self.plan.clients {
            self.admit(None);
        }
        Ok(())
    }

    fn admit(&self, op: Option<(Op, Duration)>) {
        self.waiting.borrow_mut().push_back(op);
        self.rung.notify_one();
    }

    /// Returns the next request, or `None` at the end of the load.
    async fn next(&self) -> Option<(Op, Duration)> {
        loop {
            let waiting = self.waiting.borrow_mut().pop_front();
            match waiting {
                Some(op) => return op,
                // `notify_one` stores a permit if nobody waits, so no request is missed.
                None => self.rung.notified().await,
            }
        }
    }

    async fn serve<T: Target>(self: Rc<Self>, mut client: LoadClient<T>) {
        while let Some((op, admitted)) = self.next().await {
            let began = self.now();
            let times = (admitted, began);
            if began > self.plan.length + self.plan.drain {
                self.note(op, op.key, times, (Ending::Refused, None));
                continue;
            }
            let (key, since) = self.key(op, began);
            let deadline = Instant::now() + self.plan.insist;
            let settled = client.carry_out(op, key, deadline).await;
            let ending = match settled {
                Settled::Written => (Ending::Written, None),
                Settled::Read(false) => (Ending::Read(since), None),
                Settled::Read(true) => (Ending::Read(None), None),
                Settled::Refused(retry_after) => (Ending::Refused, retry_after),
                Settled::Unknown => (Ending::Unknown, None),
            };
            self.note(op, key, times, ending);
        }
    }

    /// Records the outcome of a request that has just ended.
    fn note(
        &self,
        op: Op,
        key: u64,
        (admitted, taken): (Duration, Duration),
        (ending, retry_after): (Ending, Option<Duration>),
    ) {
        let ended = self.now();
        if ending == Ending::Written && self.keys == Keys::Fresh {
            self.acknowledged.borrow_mut().push((key, ended));
        }
        self.ends.borrow_mut().push(End {
            number: op.number,
            write: op.write,
            intended: self.plan.intended(op.number),
            admitted,
            taken,
            ended,
            ending,
            looked_for: key,
            retry_after,
        });
    }

    /// Returns the key of a request, and for how long its write has been acknowledged.
    ///
    /// With fresh keys, a read asks for an acknowledged one, more often a recent than an old one.
    fn key(&self, op: Op, now: Duration) -> (u64, Option<Duration>) {
        let acknowledged = self.acknowledged.borrow();
        if op.write || self.keys != Keys::Fresh || acknowledged.is_empty() {
            return (op.key, None);
        }
        let age = self.dice.borrow_mut().age(acknowledged.len());
        let (key, at) = acknowledged[acknowledged.len() - 1 - age];
        (key, Some(now.saturating_sub(at)))
    }

    fn now(&self) -> Duration {
        Instant::now().saturating_duration_since(self.plan.begin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn second(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_surge_has_its_own_rate_and_what_follows_the_old_one() {
        let even = Open {
            clients: 1,
            through: None,
            rate: 10,
            rate_phase: None,
            begin: Instant::now(),
            length: second(6),
            drain: second(1),
            insist: Duration::ZERO,
        };
        assert_eq!(
            (even.requests(), even.intended(59)),
            (60, Duration::from_millis(5900))
        );
        let phase = |from, to| RatePhase {
            from: second(from),
            to: second(to),
            rate: 100,
        };
        let plan = Open {
            rate_phase: Some(phase(2, 4)),
            ..even.clone()
        };
        plan.check().expect("it is sound");
        assert_eq!(plan.requests(), 20 + 200 + 20);
        let starts = [0, 19, 20, 120, 219, 220, 239].map(|number| plan.intended(number));
        let millis = starts.map(|start| start.as_millis());
        assert_eq!(millis, [0, 1900, 2000, 3000, 3990, 4000, 5900]);
        let late = Open {
            rate_phase: Some(phase(5, 7)),
            ..even
        };
        assert!(late.check().is_err(), "it is longer than the load");
    }
}
