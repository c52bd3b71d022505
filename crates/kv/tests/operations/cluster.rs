//! Clusters of real processes, with their directories and addresses.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use quorate_fixtures::ports::reserved_address;
use tempfile::TempDir;

use crate::process::{Member, NEW, in_time, member, refused, wait_for};

/// Processes of one cluster; killed when the test ends.
pub(crate) struct Cluster {
    pub(crate) running: BTreeMap<u64, Member>,
    pub(crate) dir: TempDir,
    addresses: BTreeMap<u64, String>,
}

impl Cluster {
    /// Returns a cluster in which no member runs yet.
    pub(crate) fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            addresses: (1..=6).map(|id| (id, reserved_address())).collect(),
            running: BTreeMap::new(),
        }
    }

    /// Starts three founders with more options.
    pub(crate) fn start(more: &[&str]) -> Self {
        let mut this = Self::new();
        (1..=3).for_each(|id| this.run_founder(id, more));
        this
    }

    /// Returns the command of one of three founders, which runs `program`.
    pub(crate) fn founder(&self, program: &str, id: u64, more: &[&str]) -> Command {
        let mut command = member(program, id, &self.data(id), more);
        command.args(["--peers", &self.peers(&[1, 2, 3])]);
        command.args(["--peer-addr", &self.peer(id)]);
        command
    }

    /// Starts one of three founders, and leaves its process to the caller.
    pub(crate) fn start_founder(&self, id: u64, more: &[&str]) -> Member {
        Member::ready(&mut self.founder(NEW, id, more))
    }

    pub(crate) fn run_founder(&mut self, id: u64, more: &[&str]) {
        self.run(id, &[&["--peers", &self.peers(&[1, 2, 3])], more].concat());
    }

    pub(crate) fn peer(&self, id: u64) -> String {
        self.addresses[&id].clone()
    }

    pub(crate) fn peers(&self, ids: &[u64]) -> String {
        let peers: Vec<_> = ids
            .iter()
            .map(|id| format!("{id}={}", self.peer(*id)))
            .collect();
        peers.join(",")
    }

    pub(crate) fn data(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub(crate) fn command(&self, id: u64, more: &[&str]) -> Command {
        let mut command = member(NEW, id, &self.data(id), more);
        command.args(["--peer-addr", &self.peer(id), "--log", "warn"]);
        command
    }

    /// Starts a member that is to refuse these options with exit code 78; returns what it says.
    pub(crate) fn refused(&self, id: u64, more: &[&str]) -> String {
        let (code, said) = refused(&mut self.command(id, more));
        assert_eq!(code, 78, "{said}");
        said
    }

    pub(crate) fn run(&mut self, id: u64, more: &[&str]) {
        let member = Member::ready(self.command(id, more).stderr(Stdio::null()));
        self.running.insert(id, member);
    }

    pub(crate) fn kill(&mut self, id: u64) {
        drop(self.running.remove(&id).unwrap());
    }

    /// Returns the answer of member `id` to one inline request.
    pub(crate) fn ask(&self, id: u64, request: &str) -> String {
        self.running[&id].ask(&format!("{request}\n"))
    }

    pub(crate) fn field(&self, id: u64, name: &str) -> String {
        self.running[&id].status(name)
    }

    pub(crate) fn until(&self, what: &str, mut fact: impl FnMut(&Self) -> bool) {
        wait_for(what, || fact(self));
    }

    pub(crate) fn leader(&self) -> u64 {
        let mut leader = None;
        self.until("a leader", |this| {
            let mut ids = this.running.keys();
            leader = ids.find(|id| this.field(**id, "role") == "leader").copied();
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Gives an order to whoever leads until it is carried out.
    pub(crate) fn order(&self, order: &str) -> String {
        let (mut answer, mut is_repeated) = (String::new(), false);
        let is_done = in_time(|| {
            answer = self.ask(self.leader(), order);
            // An earlier attempt with an unknown outcome may have created the data set.
            let was_done = is_repeated && answer.ends_with(" exists\r\n");
            is_repeated = true;
            was_done || !answer.starts_with('-')
        });
        assert!(is_done, "{order}: {answer}");
        answer
    }

    pub(crate) fn increment(&self) -> u64 {
        let mut count = None;
        self.until("a write", |this| {
            let answer = this.ask(this.leader(), "INCR n");
            count = answer
                .trim()
                .strip_prefix(':')
                .and_then(|count| count.parse().ok());
            count.is_some()
        });
        count.unwrap()
    }

    /// All that run have applied the same, and their states are equal.
    pub(crate) fn agree(&self) {
        self.until("equal states", |this| {
            let states = this
                .running
                .keys()
                .map(|id| (this.field(*id, "applied"), this.field(*id, "digest")));
            let states: Vec<_> = states.collect();
            states.iter().all(|state| *state == states[0])
        });
    }
}
