//! Settings from flags and files, and rejected ones.

use clap::Parser;

use super::*;

fn settings(flags: &str) -> Result<Settings, ConfigError> {
    let flags = format!("quorate-kv {flags}");
    Settings::new(&Options::try_parse_from(flags.split_whitespace()).unwrap())
}

#[test]
fn little_is_needed_and_the_rest_follows() {
    let settings = settings("--id 2 --data /d").unwrap();
    assert_eq!(settings.client_addr, "127.0.0.1:17002");
    assert_eq!(settings.node.listen, "127.0.0.1:18002");
    assert_eq!(settings.node.journal.durability, Durability::Fsync);
    assert_eq!(settings.server.policy, Policy::default());
    assert!(!settings.server.allow_faults);
    let LogConfig::Raft(raft) = settings.log else {
        panic!("raft is the default")
    };
    assert_eq!(raft.voters, [NodeId(2)]);
}

#[test]
fn every_given_setting_arrives() {
    let settings = settings(
            "--id 1 --cluster 7 --durability memory --peers 1=a:1,2=b:2 --client-addr c:3 \
             --peer-addr p:4 --read-level local --election-timeout-ms 900 --heartbeat-ms 100 \
             --request-timeout-ms 1234 --segment-bytes 33554432 --snapshot-every-bytes 100000 \
             --budget-bytes 200000000 --max-value-bytes 1000 --max-request-bytes 100000 --max-connections 5 --allow-faults \
             --threads 2 --require-data --lease-drift-ppm 1000",
        )
        .unwrap();
    let Settings { node, server, .. } = &settings;
    assert_eq!((node.cluster, node.listen.as_str()), (ClusterId(7), "p:4"));
    assert_eq!(node.peers, BTreeMap::from([(NodeId(2), "b:2".into())]));
    assert_eq!(node.replica.request_timeout, Duration::from_millis(1234));
    assert_eq!(node.replica.snapshot_every_bytes, 100_000);
    assert_eq!(node.replica.budget, ByteBudget::of(200_000_000));
    assert_eq!(server.limits.large_requests_bytes_max, 12_500_000);
    assert_eq!(node.journal.segment_bytes, 33_554_432);
    assert!(!node.may_create && server.allow_faults);
    let policy = "raft/push/quorum/local/memory";
    assert_eq!(server.policy.to_string(), policy);
    assert_eq!(server.limits.value_bytes_max, 1000);
    assert_eq!(server.limits.request_bytes_max, 100_000);
    assert_eq!(server.limits.connections_max, 5);
    assert_eq!(
        (settings.client_addr.as_str(), settings.threads),
        ("c:3", 2)
    );
    let LogConfig::Raft(raft) = settings.log else {
        panic!("raft is the default")
    };
    assert_eq!(raft.voters, [NodeId(1), NodeId(2)]);
    assert_eq!(raft.election_timeout, Duration::from_millis(900));
    assert_eq!(raft.heartbeat_interval, Duration::from_millis(100));
    assert_eq!(raft.lease, Some(RaftLease { drift_ppm: 1000 }));
}

#[test]
fn a_member_that_joins_begins_as_a_learner_among_the_voters_there_are() {
    let flags = "--id 4 --data d --join 1=a:1,2=b:2 --peer-addr p:4 --address q:4";
    let settings = settings(flags).unwrap();
    let founding = &settings.founding;
    assert_eq!(founding.voters, [NodeId(1), NodeId(2)]);
    assert_eq!(founding.learners, [NodeId(4)]);
    assert_eq!(founding.members(), [1, 2, 4].map(NodeId));
    assert_eq!(settings.node.advertise, "q:4");
    assert_eq!(settings.node.peers.len(), 2);
    let LogConfig::Raft(raft) = settings.log else {
        panic!("raft is the default")
    };
    assert_eq!(raft.learners, [NodeId(4)]);
}

#[test]
fn a_policy_says_all_and_its_parts_may_be_given_apart() {
    let policy = |flags: &str| settings(&format!("--id 1 {flags}")).unwrap().server.policy;
    let given = policy("--policy paxos/mixed/quorum/local/memory");
    assert_eq!(given.to_string(), "paxos/mixed/quorum/local/memory");
    let given = policy("--policy raft/pull --protocol paxos --durability buffered --data d");
    assert_eq!(given.to_string(), "paxos/pull/quorum/linearizable/buffered");
}

const MIB: usize = 1 << 20;

#[test]
fn the_largest_request_and_value_fit_what_is_given() {
    let sizes = |flags: &str| {
        let settings = settings(&format!("--id 1 --data d {flags}")).expect(flags);
        let limits = settings.server.limits;
        (limits.request_bytes_max, limits.value_bytes_max)
    };
    assert_eq!(sizes(""), (16 * MIB, 8 * MIB));
    let least = (8 * MIB, 8 * MIB - 4096);
    assert_eq!(sizes("--budget-bytes 134348800"), least);
    assert_eq!(sizes("--segment-bytes 16793600"), least);
    assert_eq!(sizes("--segment-bytes 20971520").0, 10 * MIB - 8192);
    assert_eq!(sizes("--max-request-bytes 2097152").1, 2 * MIB - 4096);
    let given = sizes("--max-value-bytes 1048576 --max-request-bytes 8388608");
    assert_eq!(given, (8 * MIB, MIB));
}

#[test]
fn absurd_settings_are_refused_with_the_reason() {
    let refused = [
        ("--data d", "--id is needed (or QUORATE_ID,"),
        ("--id 1", "--data is needed"),
        ("--id 0 --data d", "--id 0"),
        ("--id 1000 --data d", "--id 1000"),
        ("--id 1 --data d --cluster 0", "--cluster 0"),
        ("--id 1 --data d --durability none", "--durability none"),
        ("--id 1 --data d --durability memory", "nothing is written"),
        ("--id 1 --data d --protocol chaos", "--protocol chaos"),
        ("--id 1 --data d --read-level old", "--read-level old"),
        (
            "--id 1 --data d --policy raft/push/one",
            "support only write_ack `quorum`",
        ),
        (
            "--id 1 --data d --policy raft/throw",
            "push, pull, mixed or auto",
        ),
        (
            "--id 1 --data d --client-addr nowhere",
            "--client-addr nowhere",
        ),
        (
            "--id 1 --data d --client-addr h:1 --peer-addr h:1",
            "also the peer-addr",
        ),
        ("--id 1 --data d --peers 2=h:1", "not among them"),
        ("--id 1 --data d --peers 1=h:1,1=h:2", "comes twice"),
        ("--id 1 --data d --peers 1=h:1,2=h:1", "comes twice"),
        ("--id 1 --data d --peers 1=h", "is not id=host:port"),
        ("--id 1 --data d --join 1=h:1", "joins under a new id"),
        ("--id 3 --data d --join 1=h:1 --peers 3=h:3", "with --peers"),
        ("--id 1 --data d --address h", "--address h"),
        (
            "--id 1 --data d --election-timeout-ms 100",
            "--election-timeout-ms 100: must span three heartbeats",
        ),
        (
            "--id 1 --data d --protocol primary-backup --heartbeat-ms 900",
            "--heartbeat-ms 900: three heartbeats",
        ),
        (
            "--id 1 --data d --protocol primary-backup --read-level lease",
            "--read-level lease",
        ),
        (
            "--id 1 --data d --request-timeout-ms 1",
            "--request-timeout-ms 1",
        ),
    ];
    refuse(&refused);
}

#[test]
fn absurd_limits_are_refused_with_the_reason() {
    let refused = [
        ("--id 1 --data d --segment-bytes 5", "--segment-bytes 5"),
        (
            "--id 1 --data d --segment-bytes 1048576",
            "--segment-bytes 1048576: requests of up to",
        ),
        (
            "--id 1 --data d --segment-bytes 100000",
            "--segment-bytes 100000: is no multiple",
        ),
        (
            "--id 1 --data d --snapshot-every-bytes 0",
            "--snapshot-every-bytes 0",
        ),
        ("--id 1 --data d --budget-bytes 1000000", "below 67108864"),
        (
            "--id 1 --data d --budget-bytes 67108864",
            "--budget-bytes 67108864: requests of up to",
        ),
        (
            "--id 1 --data d --max-value-bytes 16777216",
            "--max-value-bytes 16777216: needs --max-request-bytes",
        ),
        (
            "--id 1 --data d --snapshot-every-bytes 200000000",
            "allowed is 65536 to 134217728",
        ),
        ("--id 1 --data d --max-value-bytes 0", "--max-value-bytes 0"),
        (
            "--id 1 --data d --max-request-bytes 100000 --max-value-bytes 100000",
            "max-value-bytes and",
        ),
        ("--id 1 --data d --max-connections 0", "--max-connections 0"),
        ("--id 1 --data d --threads 0", "--threads 0"),
        (
            "--id 1 --data d --lease-drift-ppm 900001",
            "--lease-drift-ppm 900001",
        ),
        (
            "--id 1 --data d --protocol primary-backup --lease-drift-ppm 0",
            "does not support leases",
        ),
    ];
    refuse(&refused);
}

fn refuse(refused: &[(&str, &str)]) {
    for (flags, reason) in refused {
        let error = settings(flags).expect_err(flags).to_string();
        assert!(error.contains(reason), "{flags}: {error}");
    }
}

#[test]
fn threads_follow_the_cores() {
    assert_eq!([1, 2, 3, 4, 8, 64].map(default_threads), [1, 1, 1, 2, 4, 8]);
}
