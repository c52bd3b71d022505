//! The switch to a new version.

use quorate::{Client, ClientConfig, ClientError, Queryable};
use quorate_core::{
    ApplyContext, Encoding, Halted, MalformedSnapshot, ReadLevel, RequestError, TypedStateMachine,
    decode_command,
};
use quorate_fixtures::members::within;
use quorate_node::Node;
use serde::{Deserialize, Serialize};

use super::client::listen;
use super::{CLUSTER, alone, connect, start, state};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Old {
    sum: u64,
}

#[derive(Serialize, Deserialize)]
struct Add {
    number: u64,
}

impl TypedStateMachine for Old {
    type Command = Add;
    type Reply = ();

    const ENCODING: Encoding = Encoding::Cbor;

    fn apply(&mut self, _: ApplyContext, add: Add) {
        self.sum += add.number;
    }

    /// Takes any version for a former one.
    fn upgrade(_: u16, state: &[u8]) -> Result<Self, MalformedSnapshot> {
        decode_command(state).ok_or(MalformedSnapshot("no sum"))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct New<const CBOR: bool = true> {
    sum: u64,
    #[serde(default)]
    count: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct AddMany {
    number: u64,
    #[serde(default)]
    times: Option<u64>,
}

const ONE: AddMany = AddMany {
    number: 1,
    times: None,
};
const TEN: AddMany = AddMany {
    number: 1,
    times: Some(10),
};

impl<const CBOR: bool> TypedStateMachine for New<CBOR> {
    type Command = AddMany;
    type Reply = ();

    const VERSION: u16 = 2;
    const ENCODING: Encoding = if CBOR {
        Encoding::Cbor
    } else {
        Encoding::Postcard
    };

    fn apply(&mut self, _: ApplyContext, add: AddMany) {
        self.sum += add.number * add.times.unwrap_or(1);
        self.count = self.count.map(|count| count + 1);
    }

    fn version_in_force(&self) -> u16 {
        1 + u16::from(self.count.is_some())
    }

    fn on_switch(&mut self, _: ApplyContext, _: u16) {
        self.count = Some(0);
    }

    fn version_of(add: &AddMany) -> u16 {
        1 + u16::from(add.times.is_some())
    }
}

impl Queryable for New {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

/// Program whose empty state has version 2 in force.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hasty {
    sum: u64,
}

impl TypedStateMachine for Hasty {
    type Command = AddMany;
    type Reply = ();

    const VERSION: u16 = 2;

    fn apply(&mut self, _: ApplyContext, _: AddMany) {}
}

#[tokio::test]
async fn the_operator_can_go_back_until_the_switch_and_not_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let new = alone::<New>(dir.path()).await;
    new.execute(&ONE).await.unwrap();
    assert_eq!(new.execute(&TEN).await, Err(RequestError::NOT_SWITCHED));
    let raw = Encoding::Cbor.encode(&TEN).unwrap().into();
    assert_eq!(new.propose(raw).await, Err(RequestError::NOT_SWITCHED));
    new.snapshot().await.unwrap();
    new.stop().await;

    let old = alone::<Old>(dir.path()).await;
    old.execute(&Add { number: 1 }).await.unwrap();
    old.stop().await;

    let new = alone::<New>(dir.path()).await;
    new.switch_version().await.unwrap();
    new.execute(&TEN).await.unwrap();
    new.switch_version().await.unwrap();
    new.stop().await;

    let old = alone::<Old>(dir.path()).await;
    let halted = within(old.until_halted()).await.unwrap();
    assert!(halted.reason.contains("switches to version 2"), "{halted}");
    assert_eq!(halted.exit_code(), Halted::EXIT_CODE);
    old.stopped().await;

    let hasty = alone::<Hasty>(dir.path()).await;
    let halted = within(hasty.until_halted()).await.unwrap();
    assert!(halted.reason.contains("must keep the version"), "{halted}");
    hasty.stopped().await;

    // The command comes before the member has applied the switch again.
    let new = alone::<New>(dir.path()).await;
    new.execute(&TEN).await.unwrap();
    let (sum, count) = (22, Some(2));
    assert_eq!(state(&new).await, New { sum, count });
    new.snapshot().await.unwrap();
    let client = Client::<Old>::new(ClientConfig::new(CLUSTER, [listen(&new, |_| {}).await]));
    let copy = client.state(ReadLevel::Local).await;
    assert!(matches!(copy, Err(ClientError::Answer(_))));
    new.stop().await;

    let refused = start::<Old>(dir.path(), 1, 1).await.unwrap_err();
    assert!(refused.to_string().contains("a later version"), "{refused}");
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn the_switch_waits_for_every_member() {
    let dir = tempfile::tempdir().unwrap();
    let new = async |id| start::<New>(dir.path(), id, 3).await.unwrap();
    let (first, second) = (new(1).await, new(2).await);
    let old: Node<Old> = start(dir.path(), 3, 3).await.unwrap();
    connect(&first, &second);
    connect(&first, &old);
    connect(&second, &old);
    state(&old).await;
    let refused = tokio::join!(first.switch_version(), second.switch_version());
    let older = Err(RequestError::OLDER_MEMBER);
    assert_eq!(refused, (older, older));
    old.stop().await;

    let third = new(3).await;
    connect(&first, &third);
    connect(&second, &third);
    state(&third).await;
    within(async { while third.switch_version().await.is_err() {} }).await;
    first.session().await.unwrap().execute(&TEN).await.unwrap();
    for member in [&first, &second, &third] {
        let (sum, count) = (10, Some(1));
        assert_eq!(state(member).await, New { sum, count });
    }
    tokio::join!(first.stop(), second.stop(), third.stop());
}

#[tokio::test]
async fn a_former_form_that_upgrade_cannot_read_is_no_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let node = alone::<New<false>>(dir.path()).await;
    node.execute(&ONE).await.unwrap();
    assert_eq!(
        node.snapshot().await,
        Err(quorate_node::OrderError::UNDECODABLE)
    );
    node.stop().await;
}
