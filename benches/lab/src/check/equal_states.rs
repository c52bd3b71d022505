//! Compares the states of all members, by their digests at the same position.

use std::time::Duration;

use super::Check;
use crate::cluster::Cluster;
use crate::cluster::operator::Operator;
use crate::cluster::status::Status;
use crate::sync::retry;

/// Time limit for all members to apply the same position.
const CONVERGED: Duration = Duration::from_secs(60);

/// Waits until all members have applied the same position, and compares their digests there.
pub(crate) async fn check(cluster: &Cluster) -> Check {
    among(&cluster.operator()).await
}

/// Does the same for the members that `operator` asks.
pub(crate) async fn among(operator: &Operator) -> Check {
    let ask = || async {
        let statuses = operator.statuses().await.into_iter();
        let seen: Vec<_> = statuses.map(|(id, status)| (id, status.ok())).collect();
        let check = common_position(&seen).map(|applied| equal_digests(applied, &seen));
        check.ok_or(seen)
    };
    retry(CONVERGED, ask).await.unwrap_or_else(|seen| {
        let claim = format!("all members reached the same log index within {CONVERGED:?}");
        Check::new(claim, seen.iter().map(describe).collect())
    })
}

fn common_position(seen: &[(u16, Option<Status>)]) -> Option<u64> {
    let mut common = None;
    for (_, status) in seen {
        let status = status.as_ref()?;
        let applied = status.number("applied")?;
        if status.number("commit")? != applied || *common.get_or_insert(applied) != applied {
            return None;
        }
    }
    common
}

fn equal_digests(applied: u64, seen: &[(u16, Option<Status>)]) -> Check {
    let digests = seen.iter();
    let digests = digests.map(|(_, status)| status.as_ref().map_or("", |s| s.get("digest")));
    let first = digests.clone().next().unwrap_or_default();
    let equal = !first.is_empty() && digests.clone().all(|digest| digest == first);
    let same = if equal {
        "the same"
    } else {
        "DIFFERENT digests, the first is"
    };
    Check {
        claim: format!(
            "{} members have {same} digest {first} at log index {applied}",
            seen.len()
        ),
        holds: equal,
        details: seen.iter().filter(|_| !equal).map(describe).collect(),
    }
}

fn describe((id, status): &(u16, Option<Status>)) -> String {
    match status {
        None => format!("member {id} did not answer"),
        Some(status) => format!(
            "member {id}: {} of {}, commit {}, applied {}, digest {}",
            status.get("role"),
            status.get("epoch"),
            status.get("commit"),
            status.get("applied"),
            status.get("digest")
        ),
    }
}

#[tokio::test]
async fn a_copy_of_a_shard_with_another_digest_is_found() {
    let mut hosts = Vec::new();
    for id in 1..=3 {
        let status = move |words: &[&str]| {
            let digest = u8::from(id == 3 && words == ["QUORATE", "SHARD", "8", "STATUS"]);
            format!("*6\r\n+commit\r\n:5\r\n+applied\r\n:5\r\n+digest\r\n:{digest}\r\n")
        };
        hosts.push((id, quorate_load::testing::serve(status).await));
    }
    let operator = Operator::new(hosts);
    assert!(among(&operator.clone().of_shard("7")).await.holds);
    assert!(!among(&operator.of_shard("8")).await.holds);
}
