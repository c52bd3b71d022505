//! Small cluster in which the script controls every link and disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Input, Instant, Mark, NodeId, Output, Position, ReplicatedLog, SenderInfo, Status, Ticket,
    decode_with_info, encode_with_info,
};
use quorate_paxos::{Ballot, Lease, Message, Paxos, PaxosConfig, Quorums};
use quorate_test_kit::Out;
use quorate_test_kit::script::batch;

use crate::support::Member;

#[derive(Default)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "switches that a script turns"
)]
pub struct Stage {
    pub now: Instant,
    pub members: BTreeMap<u64, Member>,
    /// Lease setting for members that join later.
    leases: bool,
    gather: bool,
    links: BTreeMap<(u64, u64), VecDeque<Bytes>>,
    /// Links that lose all messages, and links that hold them back.
    cut: BTreeSet<(u64, u64)>,
    held: BTreeSet<(u64, u64)>,
    /// Held messages that later ones have overtaken.
    late: BTreeMap<(u64, u64), VecDeque<Bytes>>,
    /// Members whose writes wait for `sync`.
    slow: BTreeSet<u64>,
    roles: BTreeMap<u64, String>,
    tickets: u64,
    quiet: bool,
    /// `true` if requested snapshots do not arrive.
    unfetched: bool,
    pub trace: String,
}

const ELECTION: Duration = Duration::from_millis(300);

impl Stage {
    pub fn trace(&self) -> &str {
        &self.trace
    }

    /// Runs one line of a script:
    /// - `members N [phase_1 phase_2] [bytes of a message]`: starts the cluster, with `leases` or `gather` if these came
    ///   before; `campaign N`: N bids now; `coax N`: N bids if its timeout has passed; `join N VOTER…`: starts a new member
    ///   that knows these voters;
    /// - `propose N word…`: proposes a batch with one command for each word; `read N`;
    /// - `settle`: runs everything that needs no time; `wait MS`: lets time pass, `quiet` or `loud`;
    /// - `cut A B`, `heal`: cuts both directions, restores all links; `hold A B`, `release A B`: one direction, in order;
    ///   `lose A B`: drops held messages;
    /// - `delay A B`: later messages overtake the held ones until `arrive A B`; `double A B`: delivers held messages twice;
    /// - `slow N`: writes wait; `sync N [MARK]`: completes them; `fast N`; `crash N [MARK]`, `start N`;
    /// - `compact N [POSITION]`: compacts after a snapshot; `holder N BY AT`: tells N that BY holds its newest snapshot, with a
    ///   last configuration at AT; `status`;
    /// - operator commands: see [`Self::operate`].
    pub fn run(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let Some(verb) = words.next().filter(|word| !word.starts_with('#')) else {
            writeln!(self.trace, "{line}").unwrap();
            return;
        };
        writeln!(self.trace, "> {line}").unwrap();
        let words: Vec<&str> = words.collect();
        let numbers: Vec<u64> = words.iter().map_while(|word| word.parse().ok()).collect();
        match (verb, &numbers[..]) {
            ("leases", []) => self.leases = true,
            ("gather", []) => self.gather = true,
            ("members", [count, rest @ ..]) => self.begin(*count, rest),
            ("join", [id, voters @ ..]) => self.join(*id, voters),
            ("campaign", [id]) => self.campaign(*id),
            ("coax", [id]) => self.coax(*id),
            ("propose", [id]) => self.propose(*id, &words[1..]),
            ("read", [id]) => {
                let ticket = self.ticket();
                self.step(*id, Input::Read { ticket });
            }
            ("settle", []) => self.settle(),
            ("wait", [ms]) => self.wait(Duration::from_millis(*ms)),
            ("quiet" | "loud", []) => self.quiet = verb == "quiet",
            ("cut", [a, b]) => self.cut.extend([(*a, *b), (*b, *a)]),
            ("heal", []) => self.cut.clear(),
            ("hold", [a, b]) => drop(self.held.insert((*a, *b))),
            ("release", [a, b]) => drop(self.held.remove(&(*a, *b))),
            ("lose", [a, b]) => self.lose((*a, *b)),
            ("delay", [a, b]) => self.delay((*a, *b)),
            ("arrive", [a, b]) => self.arrive((*a, *b)),
            ("double", [a, b]) => self.double((*a, *b)),
            ("slow", [id]) => drop(self.slow.insert(*id)),
            ("fast", [id]) => drop(self.slow.remove(id)),
            ("sync", [id]) => self.sync(*id, self.members[id].written),
            ("sync", [id, mark]) => self.sync(*id, Mark(*mark)),
            ("crash", [id]) => self.crash(*id, self.members[id].synced),
            ("crash", [id, mark]) => self.crash(*id, Mark(*mark)),
            ("start", [id]) => self.start(*id),
            ("compact", [id]) => self.compact(*id, u64::MAX),
            ("compact", [id, upto]) => self.compact(*id, *upto),
            ("unfetched" | "fetched", []) => self.unfetched = verb == "unfetched",
            ("holder", [id, by, configured]) => {
                self.step(*id, self.members[by].held(Position(*configured)));
            }
            ("status", []) => self.status(),
            (_, [id, ..]) => self.operate(verb, *id, &words[1..]),
            _ => panic!("no command {line}"),
        }
    }

    fn begin(&mut self, count: u64, rest: &[u64]) {
        let voters: Vec<_> = (1..=count).map(NodeId).collect();
        for id in 1..=count {
            let mut config = PaxosConfig::new(NodeId(id), &voters);
            config.election_timeout = ELECTION;
            config.gather = self.gather;
            config.lease = self.leases.then_some(Lease { drift_ppm: 100_000 });
            if let [phase_1, phase_2, ..] = *rest {
                let (phase_1, phase_2) = (phase_1 as usize, phase_2 as usize);
                config.quorums = Some(Quorums { phase_1, phase_2 });
            }
            if let [.., bytes] = *rest
                && rest.len() != 2
            {
                config.append_bytes_max = bytes;
            }
            self.members.insert(id, Member::new(NodeId(id), config));
            self.members.get_mut(&id).unwrap().start(self.now).unwrap();
        }
    }

    fn join(&mut self, id: u64, voters: &[u64]) {
        let voters: Vec<_> = voters.iter().copied().map(NodeId).collect();
        let mut config = self.members[&1].config.clone();
        (config.id, config.voters, config.learners) = (NodeId(id), voters, vec![NodeId(id)]);
        self.members.insert(id, Member::new(NodeId(id), config));
        self.members.get_mut(&id).unwrap().start(self.now).unwrap();
    }

    /// Lets the election timeouts of this member and the others pass.
    fn campaign(&mut self, id: u64) {
        self.now = self.now + ELECTION * 2;
        self.coax(id);
    }

    /// Sends it messages in which all other members say that they hear from it.
    fn coax(&mut self, id: u64) {
        let peers: Vec<u64> = self
            .members
            .keys()
            .copied()
            .filter(|peer| *peer != id)
            .collect();
        for peer in peers {
            if self.cut.contains(&(peer, id)) {
                continue;
            }
            let message = Message::Gossip {
                promised: Ballot::ZERO,
                configured: Position::ZERO,
                hears: [NodeId(id)].into_iter().collect(),
                follows: None,
                bids: false,
                answer: false,
            };
            let from = NodeId(peer);
            self.step(id, Input::Receive { from, message });
        }
        self.step(id, Input::Tick);
    }

    pub fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn propose(&mut self, id: u64, words: &[&str]) {
        let ticket = self.ticket();
        let batch = batch(id, ticket, words);
        self.step(id, Input::Propose { ticket, batch });
    }

    /// Completes writes first, then delivers messages link by link, until nothing is left to do.
    fn settle(&mut self) {
        loop {
            let dirty = self
                .members
                .iter()
                .find(|(id, member)| member.is_unsynced() && !self.slow.contains(id));
            if let Some((id, member)) = dirty {
                let (id, upto) = (*id, member.written);
                self.sync(id, upto);
                continue;
            }
            let ready = |link: &(u64, u64)| !self.held.contains(link);
            let mut links = self.links.iter_mut();
            let next = links.find(|(link, queue)| ready(link) && !queue.is_empty());
            let Some(((from, to), queue)) = next else {
                return;
            };
            let (from, to, bytes) = (*from, *to, queue.pop_front().unwrap());
            let (message, info) = decode_with_info::<Message>(bytes).unwrap();
            if !matches!(message, Message::Gossip { .. }) {
                self.note(&format!("{from} → {to}  {message}"));
            }
            let from = NodeId(from);
            let member = self.members.get_mut(&to);
            if let Some(paxos) = member.and_then(|member| member.log.as_mut()) {
                paxos.on_sender(self.now, from, &info);
            }
            self.step(to, Input::Receive { from, message });
        }
    }

    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            self.settle();
            let timers = self
                .members
                .iter()
                .filter_map(|(id, member)| Some((member.log.as_ref()?.deadline()?, *id)));
            let Some((at, id)) = timers.min().filter(|(at, _)| *at <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(at);
            self.step(id, Input::Tick);
        }
    }

    fn lose(&mut self, link: (u64, u64)) {
        for bytes in self.links.remove(&link).unwrap_or_default() {
            let (message, _) = decode_with_info::<Message>(bytes).unwrap();
            self.note(&format!("{} ╳ {}  {message}", link.0, link.1));
        }
    }

    fn delay(&mut self, link: (u64, u64)) {
        for bytes in self.links.remove(&link).unwrap_or_default() {
            let (message, _) = decode_with_info::<Message>(bytes.clone()).unwrap();
            self.note(&format!("{} … {}  {message}", link.0, link.1));
            self.late.entry(link).or_default().push_back(bytes);
        }
    }

    fn arrive(&mut self, link: (u64, u64)) {
        let late = self.late.remove(&link).unwrap_or_default();
        self.links.entry(link).or_default().extend(late);
    }

    fn double(&mut self, link: (u64, u64)) {
        let queue = self.links.entry(link).or_default();
        let again = queue.clone();
        queue.extend(again);
    }

    fn sync(&mut self, id: u64, upto: Mark) {
        self.members.get_mut(&id).unwrap().sync(upto);
        self.note(&format!("{id} on disk: {upto}"));
        self.step(id, Input::Durable { upto });
    }

    fn crash(&mut self, id: u64, survivors: Mark) {
        self.members.get_mut(&id).unwrap().crash(survivors);
        self.links.retain(|link, _| link.0 != id && link.1 != id);
        self.roles.remove(&id);
    }

    fn start(&mut self, id: u64) {
        self.members.get_mut(&id).unwrap().start(self.now).unwrap();
        self.step(id, Input::Tick);
    }

    fn compact(&mut self, id: u64, upto: u64) {
        let snapshot = self.members.get_mut(&id).unwrap().take_snapshot();
        let upto = Position(upto.min(snapshot.position.get()));
        self.step(id, Input::Compact { upto, snapshot });
    }

    fn status(&mut self) {
        for (id, member) in &self.members {
            let Some(paxos) = &member.log else { continue };
            let Status {
                role,
                epoch,
                last,
                committed,
                compacted,
                configured,
                ..
            } = paxos.status();
            write!(self.trace, "  {id} {role} promised {epoch} last {last}").unwrap();
            write!(self.trace, " committed {committed} compacted {compacted}").unwrap();
            if configured > Position::ZERO {
                let members = paxos.configuration();
                write!(self.trace, " members {members} since {configured}").unwrap();
            }
            for (start, end) in paxos.chosen_ahead().runs() {
                write!(self.trace, " chosen ahead {start}..{}", end - 1).unwrap();
            }
            writeln!(self.trace).unwrap();
        }
    }

    pub fn step(&mut self, id: u64, input: Input<Message>) {
        let member = self.members.get_mut(&id);
        let Some(member) = member.filter(|member| member.log.is_some()) else {
            return;
        };
        let outputs = member.step(self.now, input);
        assert_eq!(member.running().anomalies(), 0);
        for output in outputs {
            self.carry_out(id, output);
        }
        let Some(paxos) = &self.members[&id].log else {
            return;
        };
        let status = paxos.status();
        let role = format!("{} of {}", status.role, status.epoch);
        let before = self.roles.insert(id, role.clone());
        let leads = |role: &str| role.starts_with("leader");
        if before.as_deref() != Some(&role) && (leads(&role) || before.is_some_and(|b| leads(&b))) {
            let at = self.now.as_nanos() / 1_000_000;
            writeln!(self.trace, "  {id} is {role} at {at} ms").unwrap();
        }
    }

    fn carry_out(&mut self, id: u64, output: Out<Paxos>) {
        match output {
            Output::Send { to, message } => {
                let link = (id, to.get());
                if self.cut.contains(&link) {
                    return;
                }
                let mut info = SenderInfo::default();
                if let Some(paxos) = &self.members[&id].log {
                    paxos.describe(&mut info);
                }
                let bytes = encode_with_info(&message, &info).to_bytes();
                self.links.entry(link).or_default().push_back(bytes);
            }
            Output::Persist { mark, record } => self.note(&format!("{id} writes {mark}: {record}")),
            Output::Commit(run) => {
                let words: Vec<String> = run
                    .batch
                    .commands()
                    .map(|(_, body)| String::from_utf8_lossy(body).into_owned())
                    .collect();
                let words = match run.batch.configured() {
                    Some(configuration) => format!("members {configuration}"),
                    None if words.is_empty() => "noop".into(),
                    None => words.join(" "),
                };
                self.note(&format!(
                    "{id} commits {}..{}@{}: {words}",
                    run.first,
                    run.last(),
                    run.epoch
                ));
            }
            Output::Fetch { from, snapshot } => {
                self.note(&format!("{id} fetches {} from {from}", snapshot.position));
                if self.unfetched {
                    return;
                }
                let state = self
                    .members
                    .values()
                    .find_map(|one| one.find_snapshot(snapshot));
                let member = self.members.get_mut(&id).unwrap();
                member.store_snapshot(snapshot, state.unwrap());
                self.step(id, Input::Fetched { snapshot });
            }
            Output::Report(report) => self.on_report(id, report),
            Output::Reject { ticket, why } => self.note(&format!("{id} refuses {ticket}: {why}")),
            other => self.note(&format!("{id} {other:?}")),
        }
    }

    pub fn note(&mut self, text: &str) {
        if !self.quiet {
            writeln!(self.trace, "  {text}").unwrap();
        }
    }
}
