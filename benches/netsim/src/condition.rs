//! Networks and loads under which policies are measured.

use std::time::Duration;

/// Hosts, the network between them, and the load. Members count from zero, and member 0 leads.
#[derive(Clone, Debug)]
pub struct Condition {
    /// Name that people type.
    pub name: &'static str,
    /// Summary in one line.
    pub about: &'static str,
    /// Round trip between each two members.
    pub round_trips: Vec<Vec<Duration>>,
    /// Number of members that have no vote. They are the last ones.
    pub learners: usize,
    /// Rate at which each host can send, in Mbit/s.
    pub mbit: u64,
    /// Rate at which the last member can receive, in Mbit/s, if it is limited.
    pub slow_mbit: Option<u64>,
    /// One in this many packets between members is lost, and TCP repeats it. Zero means none.
    pub packet_loss: u64,
    /// One in this many messages between members is lost for good, as by a transport without
    /// retransmission. Zero means none.
    pub message_loss: u64,
    /// Duration of a sync of the journal.
    pub sync: Duration,
    /// Number of clients. Each sends a request when it has the answer to its last one.
    pub clients: usize,
    /// Members to which the clients connect, in turns.
    pub clients_at: Vec<usize>,
    /// Size of a value, in bytes.
    pub value: usize,
    /// Share of reads among the requests, in percent.
    pub reads: u64,
    /// Failure that follows the measurement.
    pub failure: Failure,
    /// Seed of election timeouts, losses, and the shares of a full link.
    pub seed: u64,
}

/// Failure that follows the measurement of throughput and latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The leader dies.
    Leader,
    /// The leader loses its links to all other members, but not to its clients.
    CutOff,
    /// Member 1 loses its link to the leader and falls behind. Then all links fail except its links
    /// to the other followers.
    Partition,
    /// The last member dies.
    Follower,
}

impl Failure {
    /// Returns the time for which requests may still succeed before the failure holds them up.
    pub const fn shows_within(self) -> Duration {
        match self {
            // A follower's death shows only when the next entries wait for it.
            Self::Follower => Duration::from_secs(2),
            Self::Leader | Self::CutOff | Self::Partition => Duration::ZERO,
        }
    }
}

/// Time for which clients run before they are measured.
pub const WARM_UP: Duration = Duration::from_secs(1);
/// Longest time for which clients are measured.
pub const MEASURED: Duration = Duration::from_secs(6);
/// Time after which a failure counts as lasting.
pub const OUTAGE_MAX: Duration = Duration::from_secs(10);
/// Time for which a client waits after an error.
pub const RETRY: Duration = ms(20);
/// Time between the first link that fails in a [`Failure::Partition`] and the others.
pub const FALLING_BEHIND: Duration = ms(100);

/// Round trip between two hosts in one room.
pub const ROOM: Duration = Duration::from_micros(200);

/// Time that a packet waits in a full queue.
pub const QUEUE: Duration = Duration::from_millis(20);
/// Payload of a full Ethernet packet, in bytes.
pub const PAYLOAD: u64 = 1448;
/// Headers of Ethernet, IP and TCP in each packet, in bytes.
const HEADERS: u64 = 66;

/// Returns the number of bytes that a link carries for a payload of this size.
pub const fn with_headers(bytes: u64) -> u64 {
    bytes + bytes.div_ceil(PAYLOAD) * HEADERS
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Condition {
    /// Returns `members` hosts that are `round_trip` apart, with links of 10 Gbit/s and 16 clients that write to the leader.
    pub fn new(name: &'static str, members: usize, round_trip: Duration) -> Self {
        Self {
            name,
            about: "",
            round_trips: vec![vec![round_trip; members]; members],
            learners: 0,
            mbit: 10_000,
            slow_mbit: None,
            packet_loss: 0,
            message_loss: 0,
            sync: ms(1),
            clients: 16,
            clients_at: vec![0],
            value: 256,
            reads: 0,
            failure: Failure::Leader,
            seed: 0,
        }
    }

    /// Returns the number of members, with and without a vote.
    pub const fn members(&self) -> usize {
        self.round_trips.len()
    }

    /// Returns the links that its failure cuts, in the order in which they fail.
    pub fn failed_links(&self) -> Vec<[usize; 2]> {
        let count = self.members();
        let links = (0..count).flat_map(|a| (a + 1..count).map(move |b| [a, b]));
        let fails = |[lower, _]: &[usize; 2]| match self.failure {
            Failure::Leader | Failure::Follower => false,
            Failure::CutOff => *lower == 0,
            Failure::Partition => *lower != 1,
        };
        links.filter(fails).collect()
    }

    /// Returns all named conditions.
    pub fn all() -> Vec<Self> {
        let mut all = vec![Self {
            about: "3 members in one room, 16 clients, 256 B",
            ..Self::new("room", 3, ROOM)
        }];
        all.extend(far());
        all.extend(narrow());
        all.push(Self {
            about: "3 members 20 ms apart, 16 clients; the leader is cut off from the others",
            failure: Failure::CutOff,
            ..Self::new("cut-off", 3, ms(20))
        });
        all.push(Self {
            about: "5 members; only one follower, which is behind, still reaches a quorum",
            clients: 4,
            clients_at: vec![0, 1],
            failure: Failure::Partition,
            ..Self::new("partition", 5, ms(2))
        });
        all
    }

    /// Returns the named condition.
    ///
    /// # Errors
    /// A text that lists the names.
    pub fn named(name: &str) -> Result<Self, String> {
        let all = Self::all();
        let names: Vec<_> = all.iter().map(|one| one.name).collect();
        let found = all.into_iter().find(|one| one.name == name);
        found.ok_or_else(|| format!("the conditions are {}", names.join(", ")))
    }
}

fn far() -> [Condition; 6] {
    let regions = [[0, 30, 80], [30, 0, 100], [80, 100, 0]];
    [
        Condition {
            about: "3 regions, 30, 80 and 100 ms apart, 1 Gbit/s, 48 clients in all of them, 1 kB",
            round_trips: regions.map(|row| row.map(ms).to_vec()).to_vec(),
            mbit: 1000,
            clients: 48,
            clients_at: vec![0, 1, 2],
            value: 1000,
            ..Condition::new("regions", 3, ROOM)
        },
        Condition {
            about: "3 members 100 ms apart, 1 client that writes to a follower",
            clients: 1,
            clients_at: vec![1],
            ..Condition::new("far-follower", 3, ms(100))
        },
        Condition {
            about: "3 members 100 ms apart, 1 client that reads from a follower",
            clients: 1,
            clients_at: vec![1],
            reads: 100,
            ..Condition::new("far-read", 3, ms(100))
        },
        Condition {
            about: "3 members 100 ms apart, 64 clients, 32 kB",
            clients: 64,
            value: 32_000,
            ..Condition::new("far-bulk", 3, ms(100))
        },
        Condition {
            about: "3 members 50 ms apart, 2 % of the packets are lost and TCP repeats them, 32 clients, 256 B",
            packet_loss: 50,
            clients: 32,
            ..Condition::new("far-packet-loss", 3, ms(50))
        },
        Condition {
            about: "As `far-packet-loss`, but over a transport without retransmission, which drops 2 % of the messages",
            message_loss: 50,
            clients: 32,
            ..Condition::new("lost-messages", 3, ms(50))
        },
    ]
}

fn narrow() -> [Condition; 6] {
    let large = |name, members, about| Condition {
        about,
        mbit: 100,
        clients: 8,
        value: 100_000,
        ..Condition::new(name, members, ROOM)
    };
    [
        large("narrow3", 3, "3 members, 100 Mbit/s, 8 clients, 100 kB"),
        large("narrow5", 5, "5 members, 100 Mbit/s, 8 clients, 100 kB"),
        Condition {
            failure: Failure::Follower,
            ..large(
                "dead-follower",
                5,
                "As `narrow5`, but a follower dies instead of the leader",
            )
        },
        Condition {
            about: "5 members, 20 Mbit/s, 256 clients, 1 kB",
            mbit: 20,
            clients: 256,
            value: 1000,
            ..Condition::new("narrow5-small", 5, ROOM)
        },
        Condition {
            about: "3 members, 200 Mbit/s, but one follower receives 10; 16 clients, 20 kB",
            mbit: 200,
            slow_mbit: Some(10),
            value: 20_000,
            ..Condition::new("slow-follower", 3, ROOM)
        },
        Condition {
            about: "3 voters and 6 read replicas, 100 Mbit/s, 64 clients, 10 kB",
            learners: 6,
            mbit: 100,
            clients: 64,
            value: 10_000,
            ..Condition::new("replicas", 9, ROOM)
        },
    ]
}
