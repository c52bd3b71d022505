//! Asks members for their status during an overload: they must still hear each other and answer.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::status::Status;

/// Interval between status requests.
const PACE: Duration = Duration::from_millis(100);

/// A status request to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    /// Time of the request since the load began.
    pub(crate) at: Duration,
    /// The time until it answered, or was given up.
    pub(crate) took: Duration,
    /// Its answer, or `None` if there was none in time.
    pub(crate) said: Option<Said>,
}

/// The fields of a status that matter here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Said {
    pub(crate) epoch: String,
    /// Longest silence of another member, or `None` if this one does not lead.
    pub(crate) silence: Option<Duration>,
}

/// Asks all members from now until `length` after `begin`, from which times count.
pub(super) async fn probe(members: Vec<String>, begin: Instant, length: Duration) -> Vec<Probe> {
    let askers = members
        .into_iter()
        .map(|address| ask(address, begin, length));
    askers.collect::<JoinSet<_>>().join_all().await.concat()
}

async fn ask(address: String, begin: Instant, length: Duration) -> Vec<Probe> {
    let mut probes = Vec::new();
    while begin.elapsed() < length {
        let asked = Instant::now();
        let status = Status::of(&address).await;
        probes.push(Probe {
            at: asked.saturating_duration_since(begin),
            took: asked.elapsed(),
            said: status.ok().map(|status| said(&status)),
        });
        sleep(PACE).await;
    }
    probes
}

fn said(status: &Status) -> Said {
    // Each as `id=matched:lag:silence`, in milliseconds.
    let silences = status.get("peers").split(',').filter_map(|peer| {
        let silence = peer.rsplit(':').next()?.strip_suffix("ms")?;
        silence.parse().ok().map(Duration::from_millis)
    });
    Said {
        epoch: status.get("epoch").to_owned(),
        silence: silences.max().filter(|_| status.leads()),
    }
}
