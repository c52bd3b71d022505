//! The ready scenes, and one of them being played in three lanes.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Policy;
use quorate_netsim::live::{self, Action, Live, View};
use quorate_netsim::{Condition, FALLING_BEHIND, Failure, WARM_UP};
use serde::{Deserialize, Serialize};

/// Time at which every scene ends. The acknowledged writes are kept until then.
const END: Duration = Duration::from_secs(300);
/// Time for which the viewer watches a scene before its failure. What precedes it passes at once.
const LEAD_IN: Duration = Duration::from_secs(1);

const PROTOCOLS: [&str; 3] = ["raft/push", "paxos/push", "primary-backup/push"];

/// Condition of `cargo xtask networks`, and three policies that differ under it.
#[derive(Serialize)]
pub(super) struct Scene {
    pub(super) title: &'static str,
    /// What to look for.
    sentence: &'static str,
    pub(super) condition: &'static str,
    /// Policy of each lane, until the viewer chooses another.
    policies: [&'static str; 3],
    /// Time of the condition's failure, if the scene shows it. A measurement has it at that time.
    #[serde(skip)]
    fails_at: Option<Duration>,
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) const SCENES: [Scene; 5] = [
    Scene {
        title: "A leader dies",
        sentence: "At 7 s each leader is killed. Raft and Multi-Paxos elect another within a \
                   second. Primary-backup promotes a backup after 5 s.",
        condition: "regions",
        policies: PROTOCOLS,
        fails_at: Some(ms(7000)),
    },
    Scene {
        title: "A link is full",
        sentence: "With push and pull, the leader fills its link with four copies of every write. \
                   With mixed, it sends one, and the followers pass it on.",
        condition: "narrow5",
        policies: ["raft/push", "raft/pull", "raft/mixed"],
        fails_at: None,
    },
    Scene {
        title: "A leader is cut off",
        sentence: "At 7 s each leader loses its links, and can commit nothing. Its clients get \
                   errors, and move on to the new leader.",
        condition: "cut-off",
        policies: PROTOCOLS,
        fails_at: Some(ms(7000)),
    },
    Scene {
        title: "A partial partition",
        sentence: "From 7 s on, only member 2 reaches a majority, and its log is behind. \
                   Multi-Paxos lets it lead. The other two stand still.",
        condition: "partition",
        policies: PROTOCOLS,
        fails_at: Some(ms(7000)),
    },
    Scene {
        title: "An acknowledged write is lost",
        sentence: "The primary does not wait for its backups, so it is far faster. When it is \
                   killed at 2.25 s, thousands of acknowledged writes are lost.",
        condition: "narrow5-small",
        policies: ["raft/push", "paxos/push", "primary-backup/push/one/local"],
        fails_at: Some(ms(2250)),
    },
];

/// Scene and settings that the viewer has chosen.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, Hash)]
pub(super) struct Choice {
    /// Index in [`SCENES`].
    pub(super) scene: usize,
    /// Policy of each lane, in place of those of the scene.
    pub(super) policies: Option<[Policy; 3]>,
}

impl Choice {
    fn scene(self) -> Result<&'static Scene, String> {
        Ok(SCENES.get(self.scene).ok_or("there is no such scene")?)
    }

    pub(super) fn condition(self) -> Result<Condition, String> {
        Condition::named(self.scene()?.condition)
    }

    pub(super) fn policies(self) -> Result<[Policy; 3], String> {
        let parse = |name: &str| name.parse().expect("a scene names policies");
        Ok(self.policies.unwrap_or(self.scene()?.policies.map(parse)))
    }
}

/// Returns the actions that cause the failure of a condition from `start` on, with their times.
fn script(condition: &Condition, start: Duration) -> VecDeque<(Duration, Action)> {
    let cuts = condition.failed_links().into_iter().map(Action::cut);
    match condition.failure {
        Failure::Leader => [(start, Action::KillLeader)].into(),
        Failure::Follower => [(start, Action::Kill(condition.members() - 1))].into(),
        Failure::CutOff => cuts.map(|cut| (start, cut)).collect(),
        Failure::Partition => {
            let later = std::iter::repeat(start + FALLING_BEHIND);
            std::iter::once(start).chain(later).zip(cuts).collect()
        }
    }
}

/// Scene that is being played. All lanes have the same time and get the same faults.
pub(super) struct Playing {
    logs: Vec<Box<dyn Live>>,
    now: Duration,
    /// Actions of the scene that are still to come. A fault of the viewer cancels them.
    script: VecDeque<(Duration, Action)>,
    done: Vec<Done>,
}

/// Action that was carried out, and its time in seconds.
#[derive(Serialize)]
struct Done {
    at: f64,
    action: Action,
}

/// State of all logs, and the actions since the last frame.
#[derive(Serialize)]
pub(super) struct Frame {
    /// Seconds since the clients started.
    now: f64,
    is_over: bool,
    /// One for each lane.
    pub(super) logs: Vec<View>,
    done: Vec<Done>,
}

impl Playing {
    pub(super) fn start(choice: Choice) -> Result<Self, String> {
        let (condition, policies) = (choice.condition()?, choice.policies()?);
        let logs = policies.map(|policy| live::start(policy, &condition));
        let logs: Option<_> = logs.into_iter().collect();
        let fails_at = choice.scene()?.fails_at;
        let mut playing = Self {
            logs: logs.ok_or("a protocol has found no leader")?,
            now: Duration::ZERO,
            script: fails_at.map_or_default(|at| script(&condition, at)),
            done: Vec::new(),
        };
        // Without a failure, the warm-up passes at once, so that the first frame has figures.
        playing.advance(fails_at.map_or(WARM_UP, |at| at.saturating_sub(LEAD_IN)));
        Ok(playing)
    }

    pub(super) fn advance(&mut self, time: Duration) {
        let end = END.min(self.now + time);
        while let Some(&(at, action)) = self.script.front().filter(|(at, _)| *at <= end) {
            self.script.pop_front();
            self.run_until(at);
            self.carry_out(action, None)
                .expect("a condition names only its own members");
        }
        self.run_until(end);
    }

    fn run_until(&mut self, end: Duration) {
        let time = end.saturating_sub(self.now);
        std::thread::scope(|scope| {
            for log in &mut self.logs {
                scope.spawn(move || log.advance(time));
            }
        });
        self.now = end;
    }

    /// Carries out an action of the viewer in one lane, or in all.
    pub(super) fn act(&mut self, action: Action, lane: Option<usize>) -> Result<(), String> {
        self.carry_out(action, lane)?;
        // The script would add its fault to that of the viewer, and hide what that one does.
        if !matches!(action, Action::Mode(_) | Action::Ack(_)) {
            self.script.clear();
        }
        Ok(())
    }

    fn carry_out(&mut self, action: Action, lane: Option<usize>) -> Result<(), String> {
        match lane {
            Some(lane) => self
                .logs
                .get_mut(lane)
                .ok_or("there is no such lane")?
                .act(action)?,
            None => self.logs.iter_mut().try_for_each(|log| log.act(action))?,
        }
        let at = self.now.as_secs_f64();
        self.done.push(Done { at, action });
        Ok(())
    }

    pub(super) fn frame(&mut self) -> Frame {
        Frame {
            now: self.now.as_secs_f64(),
            is_over: self.now == END,
            logs: self.logs.iter_mut().map(|log| log.view()).collect(),
            done: std::mem::take(&mut self.done),
        }
    }
}
