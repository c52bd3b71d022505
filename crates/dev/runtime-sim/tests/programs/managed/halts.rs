//! A command that panics, on all copies of one log or on one host.

use quorate::ClientError;
use quorate::simulation::expect_panic;

use super::*;

/// Divides by each command. Only a mended program can apply a zero.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Divider<const IS_MENDED: bool>;

impl<const IS_MENDED: bool> TypedStateMachine for Divider<IS_MENDED> {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, divisor: u64) -> u64 {
        12 / divisor.max(IS_MENDED.into())
    }
}

impl<const IS_MENDED: bool> Queryable for Divider<IS_MENDED> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

async fn start<const IS_MENDED: bool>(hosts: &mut Hosts, id: u64) {
    hosts
        .start_with(
            hosts
                .config(id)
                .machine("divider", Divider::<IS_MENDED>::default),
        )
        .await;
}

fn halts(health: &Health) -> Vec<Option<NodeId>> {
    let all = health
        .findings
        .iter()
        .filter(|finding| finding.cause.name() == "halted");
    all.map(|finding| finding.about.host()).collect()
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_panic_on_all_copies_holds_up_no_rollout_and_one_on_a_single_host_does() {
    run(async || {
        expect_panic("divide by zero");
        let mut hosts = Hosts::new(3);
        for id in 1..=3 {
            start::<false>(&mut hosts, id).await;
        }
        hosts
            .until(1, |health| health.is_settled() && health.hosts.len() == 3)
            .await;
        let log = hosts[1]
            .create::<Divider<false>>("a", spec("raft"))
            .await
            .unwrap();
        for id in 1..=3 {
            hosts
                .until(id, |health| health.is_ok() && health.logs.len() == 1)
                .await;
            eventually(async || hosts[id].ready().await.is_ok()).await;
        }
        assert!(log.execute(&0).await.unwrap_err().may_have_applied());
        eventually(async || {
            for id in 1..=3 {
                assert_eq!(hosts[id].ready().await, Ok(()));
            }
            hosts[1]
                .health()
                .await
                .to_string()
                .contains("failed on hosts 1 2 3")
        })
        .await;
        assert_eq!(halts(&hosts[1].health().await), [None]);
        let refusal = log.execute(&1).await.unwrap_err();
        assert!(
            matches!(&refusal, ClientError::Halted(why) if why.contains("divide by zero")),
            "{refusal}"
        );

        for id in 1..=3 {
            eventually(async || hosts[id].ok_to_stop().await.is_ok()).await;
            hosts.stop_host(id).await;
            start::<true>(&mut hosts, id).await;
            for id in 1..=3 {
                eventually(async || hosts[id].ready().await.is_ok()).await;
            }
        }
        let log = hosts[1].log::<Divider<true>>("a").await.unwrap();
        assert_eq!(log.execute(&4).await.unwrap().reply, 3);

        hosts.stop_host(3).await;
        log.execute(&0).await.unwrap();
        start::<false>(&mut hosts, 3).await;
        hosts
            .until(3, |health| halts(health) == [Some(NodeId(3))])
            .await;
        assert!(hosts[3].ready().await.is_err());
        assert!(hosts[2].ok_to_stop().await.is_err());
        hosts.stop().await;
    });
}
