//! Answers of host 1 to cluster clients, under maps that the test publishes.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ApplyContext, NodeId, Policy, Position, StateMachine, Timestamp};
use quorate_placement::{Availability, Service};
use tokio::net::{TcpListener, TcpStream};

use super::{Client, Fake, Running, Server, UNLIMITED, config, impatient, run_router};
use crate::catalog::{Catalog, Goal, Order, ShardId};
use crate::server::shard::address::{ClientAddress, Entrance};
use crate::server::shard::router::{Map, Route, Router};
use crate::store::{Command, ShardCommand, Slots};

const HALVES: [Slots; 2] = [Slots::new(0, 8192), Slots::new(8192, Slots::COUNT)];

/// Host 1 of five. Database 1 has two shards, with the keys `b` and `c`, and `a`.
struct Host {
    router: Arc<Router<Fake>>,
    shards: [Route<Fake>; 2],
    catalog: Catalog,
    down: Vec<u64>,
    service: Service,
    server: Running,
}

fn apply(member: &Fake, command: &[u8]) {
    let (position, time) = (Position(1), Timestamp(1));
    let store = &mut member.state.lock().unwrap().store;
    store.apply(ApplyContext { position, time }, command);
}

fn outage() -> Availability {
    Availability::Down("no\r\nquorum".to_owned())
}

fn ids(hosts: &[u64]) -> Vec<NodeId> {
    hosts.iter().copied().map(NodeId).collect()
}

impl Host {
    /// Starts with shards on these hosts, of which the first leads.
    async fn new(placement: [&[u64]; 2]) -> Self {
        let goal = |slots| Goal::new(slots, Policy::default(), ids(&[1]));
        let create = Order::Create {
            data_set: 1,
            shards: HALVES.map(goal).into(),
            port_offset: 0,
            is_cluster: true,
        };
        let mut catalog = Some(Arc::new(Catalog::of_first_log(Policy::default())));
        Catalog::apply(&mut catalog, create).unwrap();
        let shards = [(1, &["b", "c"][..]), (2, &["a"])].map(|(id, keys)| {
            let (member, slots) = (Fake::new(UNLIMITED), HALVES[id as usize - 1]);
            for key in keys {
                apply(&member, &Command::set(key.as_bytes(), b"1").encode());
            }
            let generation = 1;
            apply(&member, &ShardCommand::Grant { generation, slots }.encode());
            apply(&member, &ShardCommand::Purge.encode());
            let (state, scripts) = (Arc::default(), Arc::default());
            Route::new(ShardId::new(id), member, state, config(), scripts)
        });
        let first = Fake::new(UNLIMITED);
        let router = Arc::new(Router::new(NodeId(1), first, &config(), false));
        (2..=5).for_each(|id| router.client_maps.hear(NodeId(id), u64::MAX));

        let server = Server::bind("127.0.0.1:0", config()).await.unwrap();
        let mut this = Self {
            server: run_router(&router, server),
            router,
            shards,
            catalog: Arc::unwrap_or_clone(catalog.unwrap()),
            down: Vec::new(),
            service: impatient(),
        };
        this.place(placement);
        this
    }

    fn place(&mut self, placement: [&[u64]; 2]) {
        for (route, hosts) in self.shards.iter().zip(placement) {
            let shard = self.catalog.shards.get_mut(&route.id).unwrap();
            (shard.hosts, shard.leader) = (ids(hosts), Some(NodeId(hosts[0])));
        }
        self.publish();
    }

    fn publish(&self) {
        let host = |id: u64| {
            let (host, port) = (format!("host{id}"), 7000);
            (NodeId(id), Some(ClientAddress { host, port }))
        };
        let (own, hosts) = (NodeId(1), (1..=5).map(host).collect());
        let logs = self.catalog.logs_of(own);
        let open = self.shards.iter().filter(|it| logs.contains(&it.id));
        let (catalog, open) = (Arc::new(self.catalog.clone()), open.collect::<Vec<_>>());
        let heard = (1..=5).filter(|id| !self.down.contains(id));
        let service = Service {
            heard: heard.map(NodeId).collect(),
            ..self.service.clone()
        };
        let map = Map::new(
            own,
            Some(catalog),
            hosts,
            service,
            &self.router.first,
            &open,
        );
        self.router.publish(map);
    }

    /// Publishes this verdict of the view on a shard.
    fn judge(&mut self, shard: u32, availability: Availability) {
        let log = ShardId::new(shard).into();
        self.service.elsewhere.insert(log, availability);
        self.publish();
    }

    /// Lets these logs be without a leader on this host.
    fn lose_leaders(&self, logs: &[u32]) {
        for route in self.shards.iter().chain([&self.router.first]) {
            route.member.state.lock().unwrap().leaderless = logs.contains(&route.id.get());
        }
    }

    async fn client(&self) -> Client {
        let mut client = Client::connect(&self.server).await;
        assert_eq!(client.ask("SELECT 1").await, "+OK");
        client
    }

    async fn ask(&self, requests: &str) -> String {
        self.client().await.ask(requests).await
    }

    /// Returns the lines of `CLUSTER NODES` as flags, the id of the primary, and slots.
    async fn nodes(&self) -> Vec<String> {
        let said = self.ask("CLUSTER NODES").await;
        let lines = said.split_once(' ').unwrap().1.lines();
        let short = |line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            [&[words[2], words[3].trim_start_matches('0')], &words[8..]]
                .concat()
                .join(" ")
        };
        lines.map(short).collect()
    }

    async fn info(&self, name: &str) -> String {
        let said = self.ask("CLUSTER INFO").await;
        let mut fields = said.split(' ').filter_map(|it| it.split_once(':'));
        fields.find(|it| it.0 == name).unwrap().1.to_owned()
    }
}

#[tokio::test]
async fn all_answers_about_roles_agree_and_name_every_host() {
    let mut host = Host::new([&[1, 2, 3], &[2, 3, 4]]).await;
    let roles = ["master - 8192-16383", "slave 1", "slave 2", "master -"];
    assert_eq!(host.nodes().await[0], "myself,master - 0-8191");
    assert_eq!(host.nodes().await[1..], roles);
    let said = host.ask("ROLE\nINFO replication").await;
    assert!(
        said.contains("master") && said.contains("*1 *3 $5 host3 $4 7000"),
        "{said}"
    );
    assert!(said.contains("role:master connected_slaves:1 "), "{said}");

    host.down = vec![3, 5];
    host.place([&[2, 1, 3], &[4, 2, 3]]);
    let roles = ["slave,fail 2", "master - 8192-16383", "master,fail -"];
    assert_eq!(
        host.nodes().await[..2],
        ["myself,slave 2", "master - 0-8191"]
    );
    assert_eq!(host.nodes().await[2..], roles);
    assert_eq!(host.info("cluster_known_nodes").await, "5");
    let said = host.ask("ROLE\nINFO replication\nHELLO").await;
    assert!(
        said.starts_with("*5 $5 slave $5 host2 :7000 $9 connected"),
        "{said}"
    );
    assert!(said.contains("role:slave master_host:host2 "), "{said}");
    assert!(said.contains("role $7 replica"), "{said}");
    assert_eq!(
        host.ask("CLUSTER SHARDS").await.matches("endpoint").count(),
        5
    );
    assert!(!host.ask("CLUSTER SLOTS").await.contains("host3"));
    assert_eq!(
        host.ask("CONFIG GET databases").await,
        "*2 $9 databases $1 2"
    );
    assert!(
        host.ask("COMMAND INFO keys")
            .await
            .contains("request_policy:all_shards")
    );
}

#[tokio::test]
async fn the_epoch_of_a_host_rises_whenever_it_gains_slots() {
    let mut host = Host::new([&[2, 3], &[2, 3]]).await;
    let mut last = [0_u64; 2];
    for (placement, gains) in [
        ([&[2, 3][..], &[2, 3]], true),
        ([&[2, 1], &[2, 3]], true),
        ([&[1, 2], &[2, 3]], true),
        ([&[2, 1], &[2, 3]], false),
        ([&[1, 2], &[2, 3]], true),
        ([&[1, 2], &[2]], false),
    ] {
        host.place(placement);
        let own = host.info("cluster_my_epoch").await;
        let now = [own, host.info("cluster_current_epoch").await];
        let now = now.map(|it| it.parse::<u64>().unwrap());
        assert!(now[0] >= last[0] && now[1] > last[1] && now[1] >= now[0]);
        assert_eq!(now[0] > last[0], gains, "{placement:?}");
        last = now;
    }
}

#[tokio::test]
async fn a_host_counts_the_keys_that_its_role_stands_for() {
    let mut host = Host::new([&[2, 3], &[2, 3]]).await;
    // Some clients ask the primaries without slots, too.
    let all = "DBSIZE\nKEYS *\nSCAN 0\nFLUSHDB";
    assert_eq!(host.ask(all).await, ":0 *0 *2 $1 0 *0 +OK");
    let mut client = host.client().await;
    for (placement, count) in [
        ([&[2, 1, 3][..], &[3, 1, 2]], ":3"),
        ([&[1, 2, 3], &[1, 2, 3]], ":3"),
        ([&[2, 1, 3], &[1, 2, 3]], ":1"),
        // As after a failover of Redis, it answers as its heir does.
        ([&[2, 1, 3], &[3, 1, 2]], ":1"),
    ] {
        host.place(placement);
        client.ask("CLUSTER SLOTS").await;
        assert_eq!(client.ask("DBSIZE").await, count, "{placement:?}");
    }
    assert_eq!(client.ask("KEYS *").await, "*1 $1 a");
    assert!(client.ask("FLUSHDB").await.starts_with("-READONLY "));

    // A client with an old map would take an empty answer for the keys of these slots.
    host.place([&[2, 3], &[4, 5]]);
    assert_eq!(host.nodes().await[0], "myself,slave 4");
    let said = host.ask(all).await;
    assert_eq!(said.matches("-CLUSTERDOWN ").count(), 3, "{said}");
    assert!(said.contains("-READONLY "), "{said}");
}

#[tokio::test]
async fn keys_that_a_split_has_left_behind_are_not_counted() {
    let host = Host::new([&[1], &[1]]).await;
    let (member, slots) = (&host.shards[0].member, HALVES[0]);
    let grant = |generation, slots| ShardCommand::Grant { generation, slots }.encode();
    apply(member, &grant(2, Slots::ALL));
    apply(member, &Command::set(b"a", b"1").encode());
    apply(member, &grant(3, slots));
    assert_eq!(host.ask("DBSIZE").await, ":3");
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_count_fails_while_the_map_of_the_machine_lacks_a_new_primary() {
    let mut host = Host::new([&[1, 2, 3], &[1, 2, 3]]).await;
    let (mut old, mut pooled) = (host.client().await, host.client().await);
    assert!(old.ask("CLUSTER SLOTS\nDBSIZE").await.ends_with(" :3"));
    host.place([&[1, 2, 3], &[2, 1, 3]]);
    assert!(old.ask("SCAN 0").await.starts_with("*2 $1 0 *3 "));
    for request in ["DBSIZE", "KEYS *"] {
        assert!(host.ask(request).await.starts_with("-CLUSTERDOWN "));
    }
    host.ask("CLUSTER SLOTS").await;
    assert_eq!(pooled.ask("DBSIZE").await, ":2");
    assert_eq!(host.ask("DBSIZE").await, ":2");
    // That may have been another program than the one with this connection.
    assert!(old.ask("DBSIZE").await.starts_with("-CLUSTERDOWN "));
    assert_eq!(old.ask("DBSIZE").await, ":2");
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn an_old_map_gets_all_keys_once_or_a_refusal() {
    type Placement = [&'static [u64]; 2];
    let (both, one): (Placement, Placement) = ([&[1, 2, 3], &[1, 2, 3]], [&[1, 2, 3], &[2, 1, 3]]);
    let cases: [(Placement, &[Placement], _, _); 6] = [
        // The map is right again.
        (both, &[one, both], ":3", "+OK"),
        // A failover of Redis.
        (both, &[[&[2, 1, 3], &[2, 1, 3]]], ":3", "-READONLY"),
        // The client may have counted these keys on host 2 a moment ago.
        (one, &[both], "-CLUSTERDOWN", "+OK"),
        // This host stands for the heir of its last shard only.
        (
            both,
            &[one, [&[3, 1, 2], &[2, 1, 3]]],
            "-CLUSTERDOWN",
            "-READONLY",
        ),
        // Host 2 counts these keys, too.
        (
            one,
            &[[&[2, 1, 3], &[2, 1, 3]]],
            "-CLUSTERDOWN",
            "-READONLY",
        ),
        // Keys have moved to hosts that the client does not ask.
        (
            both,
            &[[&[1, 2, 3], &[4, 5]]],
            "-CLUSTERDOWN",
            "-CLUSTERDOWN",
        ),
    ];
    for (told, changes, count, flush) in cases {
        let mut host = Host::new(told).await;
        host.ask("CLUSTER SLOTS").await;
        for placement in changes {
            host.place(*placement);
        }
        for (request, expected) in [("DBSIZE", count), ("FLUSHDB", flush)] {
            let said = host.ask(request).await;
            assert_eq!(said.split(' ').next(), Some(expected), "{changes:?}");
        }
    }
}

/// Returns the next cursor and the keys of a page with one key.
async fn page(client: &mut Client, cursor: &str) -> (String, String) {
    let said = client.ask(&format!("SCAN {cursor} COUNT 1")).await;
    let words: Vec<_> = said.split(' ').collect();
    let keys = words.iter().skip(5).step_by(2);
    (words[2].to_owned(), keys.copied().collect())
}

#[tokio::test]
async fn a_scan_begins_again_for_slots_that_arrive_and_fails_for_slots_that_leave() {
    let mut host = Host::new([&[1, 2], &[2, 3]]).await;
    let mut client = host.client().await;
    let (mut cursor, _) = page(&mut client, "0").await;
    host.place([&[1, 2], &[1, 3]]);
    let mut found = Vec::new();
    while cursor != "0" {
        let keys;
        (cursor, keys) = page(&mut client, &cursor).await;
        found.extend(keys.chars());
    }
    found.sort_unstable();
    assert_eq!(found, ['a', 'b', 'c']);

    let (cursor, _) = page(&mut client, "0").await;
    host.place([&[1, 2], &[4, 3]]);
    for _ in 0..2 {
        let said = client.ask(&format!("SCAN {cursor}")).await;
        assert!(said.starts_with("-CLUSTERDOWN "), "{said}");
    }
    assert!(client.ask("SCAN 0").await.starts_with("*2 $1 0 *2 "));
}

#[tokio::test]
async fn one_cut_link_changes_no_primary_and_fails_no_command() {
    let mut host = Host::new([&[1, 2, 3], &[2, 1, 3, 4, 5]]).await;
    let map = host.ask("CLUSTER SLOTS").await;
    host.judge(2, Availability::At(NodeId(2)));
    host.lose_leaders(&[2]);
    assert_eq!(host.ask("CLUSTER SLOTS").await, map);
    assert_eq!(host.nodes().await[1], "master - 8192-16383");
    assert_eq!(
        host.ask("GET a\nDBSIZE").await,
        "-MOVED 15495 host2:7000 :2"
    );
    assert!(host.ask("SCAN 0").await.starts_with("*2 $1 0 *2 "));
}

#[tokio::test]
async fn a_host_that_hears_of_a_leader_only_through_others_leaves_its_shard_to_that() {
    for down in [vec![], vec![2]] {
        let mut host = Host::new([&[1, 2, 3], &[2, 1, 3]]).await;
        let map = host.ask("CLUSTER SLOTS").await;
        host.down = down;
        host.judge(2, Availability::At(NodeId(2)));
        host.lose_leaders(&[0, 2]);
        assert_eq!(host.nodes().await[1], "master - 8192-16383");
        assert!(!host.down.is_empty() || host.ask("CLUSTER SLOTS").await == map);
        assert_eq!(host.ask("DBSIZE").await, ":2");
        assert!(host.ask("SCAN 0").await.starts_with("*2 $1 0 *2 "));
    }
}

#[tokio::test]
async fn a_shard_that_serves_again_before_the_map_says_so_is_not_counted_twice() {
    let mut host = Host::new([&[1, 2, 3], &[2, 1, 3]]).await;
    host.judge(2, outage());
    let said = host.ask("DBSIZE").await;
    assert!(said.starts_with("-TRYAGAIN "), "{said}");
    host.judge(2, Availability::Here);
    assert_eq!(host.ask("DBSIZE").await, ":2");
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_host_that_is_cut_off_names_others_and_redirects_nobody() {
    let mut host = Host::new([&[1, 2, 3, 4, 5], &[4, 1, 2, 3, 5]]).await;
    // The host that it still hears is in the minority, too.
    host.down = vec![3, 4, 5];
    host.judge(1, outage());
    host.judge(2, outage());
    host.lose_leaders(&[0, 1, 2]);
    (3..=5).for_each(|id| host.router.client_maps.hear(NodeId(id), 0));
    assert_eq!(host.info("cluster_state").await, "fail");
    assert_eq!(host.nodes().await[2..4], ["master,fail -"; 2]);
    for request in ["CLUSTER SLOTS", "CLUSTER SHARDS"] {
        let said = host.ask(request).await;
        assert!(
            said.starts_with("-CLUSTERDOWN ") && said.ends_with("host3:7000"),
            "{said}"
        );
    }
    for (key, other) in [("b", "host3:7000"), ("a", "host4:7000")] {
        let said = host.ask(&format!("GET {key}")).await;
        assert!(
            said.starts_with("-CLUSTERDOWN ") && said.ends_with(other),
            "{said}"
        );
    }
    let said = host.ask("SENTINEL get-master-addr-by-name any").await;
    assert_eq!(said, "*-1");
}

#[tokio::test]
async fn without_the_catalog_a_host_gives_its_map_if_the_news_reaches_a_primary() {
    let host = Host::new([&[2, 3, 4], &[2, 3, 4]]).await;
    host.lose_leaders(&[0]);
    for (heard, answer) in [(&[2][..], "*2"), (&[3, 4], "*2"), (&[3], "-CLUSTERDOWN")] {
        for id in 2..=5 {
            let at = if heard.contains(&id) { u64::MAX } else { 0 };
            host.router.client_maps.hear(NodeId(id), at);
        }
        let said = host.ask("CLUSTER SLOTS").await;
        assert!(said.starts_with(answer), "{heard:?}: {said}");
    }
}

#[tokio::test]
async fn a_primary_on_the_small_side_of_a_cut_gives_its_map_and_counts_nothing() {
    let mut host = Host::new([&[1], &[3, 4, 5]]).await;
    host.ask("CLUSTER SLOTS").await;
    host.down = vec![3, 4, 5];
    host.judge(2, outage());
    assert_eq!(host.ask("DBSIZE").await, ":2");
    host.lose_leaders(&[0]);
    assert!(host.ask("CLUSTER SLOTS").await.starts_with("*2"));
    assert!(host.ask("DBSIZE").await.starts_with("-CLUSTERDOWN "));
}

#[tokio::test]
async fn a_host_that_may_have_got_a_shard_does_not_send_clients_back() {
    let mut host = Host::new([&[2], &[2]]).await;
    let goal = Goal::new(HALVES[0], Policy::default(), ids(&[1]));
    let goals = vec![(ShardId::new(1), goal)];
    let mut catalog = Some(Arc::new(host.catalog.clone()));
    Catalog::apply(&mut catalog, Order::Change { after: 0, goals }).unwrap();
    host.catalog = Arc::unwrap_or_clone(catalog.unwrap());
    host.publish();
    assert_eq!(host.ask("GET b").await, "-MOVED 3300 host2:7000");
    host.lose_leaders(&[0]);
    for request in ["GET b", "DBSIZE"] {
        let said = host.ask(request).await;
        assert!(said.starts_with("-CLUSTERDOWN "), "{request}: {said}");
    }
    assert_eq!(host.ask("GET a").await, "-MOVED 15495 host2:7000");
}

#[tokio::test]
async fn the_first_log_answers_for_all_keys_only_once_its_catalog_is_in_the_map() {
    let first = Fake::new(UNLIMITED);
    let found = Order::Found(Policy::default());
    apply(&first, &ShardCommand::Catalog(found).encode());
    let router = Arc::new(Router::new(NodeId(1), first.clone(), &config(), true));
    let server = Server::bind("127.0.0.1:0", config()).await.unwrap();
    let server = run_router(&router, server.with_answer_time(Duration::from_millis(100)));
    let mut client = Client::connect(&server).await;
    for request in ["DBSIZE", "SCAN 0", "FLUSHALL"] {
        let said = client.ask(request).await;
        assert!(said.starts_with("-CLUSTERDOWN "), "{request}: {said}");
    }
    assert!(!first.seen().contains('w'));
}

#[tokio::test]
async fn a_sentinel_names_and_announces_the_port_of_the_clients_data_set() {
    let mut host = Host::new([&[2, 3], &[2, 3]]).await;
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(port.local_addr().unwrap()).await;
    let (mut client, (accepted, from)) = (Client(stream.unwrap()), port.accept().await.unwrap());
    let (database, offset) = (1, 100);
    let arrival = (accepted, from, Entrance { database, offset });
    host.server.arrivals.send(arrival).await.unwrap();
    let said = client.ask("SENTINEL get-master-addr-by-name any").await;
    assert_eq!(said, "*2 $5 host2 $4 7100");
    client.send("SUBSCRIBE +switch-master\n").await;
    client.until(":1\r\n").await;
    host.place([&[3, 2], &[2, 3]]);
    client.until("mymaster host2 7100 host3 7100\r\n").await;
}

#[tokio::test]
async fn requests_and_cluster_info_give_the_reason_of_the_view() {
    let mut host = Host::new([&[1, 2, 3], &[3, 4, 5]]).await;
    host.judge(2, Availability::At(NodeId(4)));
    assert_eq!(host.ask("GET a").await, "-MOVED 15495 host4:7000");
    host.judge(2, outage());
    let expected = "-CLUSTERDOWN shard 2 does not serve: no  quorum. Nothing was done";
    assert_eq!(host.ask("GET a").await, expected);
    let said = host.ask("CLUSTER INFO").await;
    assert!(
        said.contains("reason:shard 2 does not serve; no  quorum"),
        "{said}"
    );
}

#[tokio::test]
async fn a_copy_that_is_behind_redirects_although_it_knows_a_leader() {
    let mut host = Host::new([&[2, 1, 3], &[2, 1, 3]]).await;
    host.judge(2, Availability::At(NodeId(2)));
    assert_eq!(
        host.ask("GET a\nGET b").await,
        "-MOVED 15495 host2:7000 $1 1"
    );
}

#[tokio::test]
async fn a_host_that_stops_proposes_nothing_and_gives_answers_that_clients_repeat() {
    let host = Host::new([&[1], &[2, 1, 3]]).await;
    let mut plain = Client::connect(&host.server).await;
    let mut client = host.client().await;
    host.router.refuse_clients();
    assert_eq!(client.ask("SET a 2").await, "-MOVED 15495 host2:7000");
    assert!(
        client
            .ask("SET b 2")
            .await
            .starts_with("-CLUSTERDOWN STOPPED ")
    );
    assert!(plain.ask("SET a 2").await.starts_with("-LOADING STOPPED "));
    plain.expect_end().await;
    let mut logs = host.shards.iter().chain([&host.router.first]);
    assert!(logs.all(|route| !route.member.seen().contains('w')));
}

#[tokio::test]
async fn a_shard_that_has_a_leader_but_is_sealed_gives_the_reason_of_the_health() {
    let mut host = Host::new([&[1, 2, 3], &[2, 3, 4]]).await;
    host.judge(1, Availability::Down("it is sealed".to_owned()));
    let late = quorate_core::RequestError::NotLeader {
        leader: Some(NodeId(1)),
        epoch: quorate_core::Epoch::default(),
    };
    host.shards[0]
        .member
        .state
        .lock()
        .unwrap()
        .failures
        .extend([late]);
    let said = host.ask("SET b 2").await;
    assert!(said.starts_with("-CLUSTERDOWN "), "{said}");
    assert!(
        said.ends_with("(shard 1 does not serve: it is sealed)"),
        "{said}"
    );
}
