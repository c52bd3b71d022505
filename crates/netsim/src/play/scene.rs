//! The ready scenes, and one of them being played by all protocols.

use std::time::Duration;

use quorate_core::{Policy, Protocol, ReplicationMode, WriteAck};
use quorate_netsim::Condition;
use quorate_netsim::live::{self, Action, Live, View};
use serde::{Deserialize, Serialize};

/// Time at which every scene ends. The acknowledged writes are kept until then.
const END: Duration = Duration::from_secs(300);

/// Condition of `cargo xtask networks`, and an action that shows one difference.
#[derive(Serialize)]
pub(super) struct Scene {
    pub(super) title: &'static str,
    /// One sentence on what to look for.
    sentence: &'static str,
    pub(super) condition: &'static str,
    /// Acknowledgement of primary-backup, until the viewer chooses another.
    pub(super) ack: WriteAck,
    /// Time that passes at once, so that nobody waits long for the action.
    #[serde(skip)]
    skipped: Duration,
    /// The action and its time, which is the end of the measurement under this condition.
    #[serde(skip)]
    action: Option<(Duration, Action)>,
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) const SCENES: [Scene; 4] = [
    Scene {
        title: "A leader dies",
        sentence: "At 7 s each leader is killed: Raft and Multi-Paxos elect another within a \
                   second, while primary-backup waits for an operator to promote a backup.",
        condition: "regions",
        ack: WriteAck::Quorum,
        skipped: ms(6000),
        action: Some((ms(7000), Action::KillLeader)),
    },
    Scene {
        title: "A link is full",
        sentence: "Each leader fills its link with four copies of every write, until at 7 s the \
                   mode becomes auto: it sends one, followers pass it on, and writes quadruple.",
        condition: "narrow5",
        ack: WriteAck::Quorum,
        skipped: ms(6000),
        action: Some((ms(7000), Action::Mode(ReplicationMode::Auto))),
    },
    Scene {
        title: "Messages are lost",
        sentence: "On a transport that drops messages, Multi-Paxos sends only the gap again, and \
                   so writes more; over TCP, which Quorate uses, it has no such gain.",
        condition: "far-lossy",
        ack: WriteAck::Quorum,
        skipped: ms(4000),
        action: None,
    },
    Scene {
        title: "An acknowledged write is lost",
        sentence: "The primary acknowledges writes before its backups have them, so it is far \
                   faster, but loses thousands of them when the leaders are killed at 2.25 s.",
        condition: "narrow5-small",
        ack: WriteAck::One,
        skipped: ms(1250),
        action: Some((ms(2250), Action::KillLeader)),
    },
];

/// Scene and settings that the viewer has chosen.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, Hash)]
pub(super) struct Choice {
    /// Index in [`SCENES`].
    pub(super) scene: usize,
    pub(super) mode: ReplicationMode,
    pub(super) ack: WriteAck,
}

impl Choice {
    pub(super) fn condition(self) -> Result<Condition, String> {
        let scene = SCENES.get(self.scene).ok_or("there is no such scene")?;
        Condition::named(scene.condition)
    }

    pub(super) fn policies(self) -> [Policy; 3] {
        Protocol::ALL.map(|protocol| live::policy(protocol, self.mode, self.ack))
    }
}

/// Scene that is being played. All logs have the same time and get the same actions.
pub(super) struct Playing {
    logs: Vec<Box<dyn Live>>,
    now: Duration,
    /// Action of the scene, until it is done or the viewer causes a fault.
    planned: Option<(Duration, Action)>,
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
    /// One for each of [`Protocol::ALL`].
    pub(super) logs: Vec<View>,
    done: Vec<Done>,
}

impl Playing {
    pub(super) fn start(choice: Choice) -> Result<Self, String> {
        let (condition, policies) = (choice.condition()?, choice.policies());
        let logs = policies.map(|policy| live::start(policy, &condition));
        let logs: Option<_> = logs.into_iter().collect();
        let scene = &SCENES[choice.scene];
        let mut playing = Self {
            logs: logs.ok_or("a protocol has found no leader")?,
            now: Duration::ZERO,
            planned: scene.action,
            done: Vec::new(),
        };
        playing.advance(scene.skipped);
        Ok(playing)
    }

    pub(super) fn advance(&mut self, time: Duration) {
        let end = END.min(self.now + time);
        if let Some((at, action)) = self.planned.take_if(|(at, _)| *at <= end) {
            self.run_until(at);
            self.act(action).expect("no scene names a member");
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

    pub(super) fn act(&mut self, action: Action) -> Result<(), String> {
        self.logs.iter_mut().try_for_each(|log| log.act(action))?;
        // The script would add its fault to that of the viewer, and hide what that one does.
        if !matches!(action, Action::Mode(_) | Action::Ack(_)) {
            self.planned = None;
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
