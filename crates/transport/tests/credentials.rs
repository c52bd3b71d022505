//! Credentials come before the frames that rely on them.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_core::{ClusterId, Life, NodeId};
use quorate_transport::{
    CredentialVerifier, Encounter, LinkFault, Received, Sink, TrafficDirection, Transport,
    TransportConfig, Verdict,
};

use crate::common::*;

/// Verifier and sink that note what arrives, in order, and refuse the credentials `bad`.
#[derive(Default)]
struct Noting {
    own: Mutex<Bytes>,
    arrived: Mutex<Vec<String>>,
}

impl CredentialVerifier for Noting {
    fn show(&self, _: Option<Life>) -> Bytes {
        self.own.lock().unwrap().clone()
    }

    fn check(&self, _: Encounter, credentials: &[u8]) -> Verdict {
        let text = String::from_utf8_lossy(credentials).into_owned();
        let mut verdict = Verdict::default();
        verdict.accepted = text != "bad";
        self.arrived.lock().unwrap().push(text);
        verdict
    }
}

impl Sink for Noting {
    fn poll_deliver(
        &self,
        _: &mut Context<'_>,
        slot: &mut Option<Received>,
    ) -> Poll<ControlFlow<()>> {
        let frame = number(&slot.take().unwrap()).to_string();
        self.arrived.lock().unwrap().push(frame);
        Poll::Ready(ControlFlow::Continue(()))
    }
}

async fn bind(config: TransportConfig) -> (Transport, Arc<Noting>) {
    let noting = Arc::new(Noting::default());
    let bound = Transport::bind_with_verifier(config, noting.clone(), noting.clone());
    (bound.await.unwrap(), noting)
}

#[tokio::test]
async fn new_credentials_pass_a_cut_and_precede_later_frames() {
    let (a, own) = bind(config(1)).await;
    let mut other = config(2);
    // The verifiers decide, not the numbers.
    other.cluster = ClusterId(99);
    let (b, heard) = bind(other).await;
    a.set_peer(NodeId(2), b.address());
    b.set_peer(NodeId(1), "");
    connected(&a, 2).await;
    let renew = |text: &'static str, disconnect: Vec<NodeId>| {
        *own.own.lock().unwrap() = text.into();
        let mut verdict = Verdict::default();
        (verdict.renewed, verdict.disconnect) = (Some(text.into()), disconnect);
        a.verify(|| verdict);
    };
    a.faults()
        .set(NodeId(2), TrafficDirection::Out, LinkFault::cut());
    renew("new", Vec::new());
    a.faults().clear_all();
    a.send(NodeId(2), control(7)).unwrap();
    let place = |text| {
        heard
            .arrived
            .lock()
            .unwrap()
            .iter()
            .position(|one| one == text)
    };
    until("the frame arrives", || place("7").is_some()).await;
    assert!(place("new").is_some() && place("new") < place("7"));

    renew("bad", vec![NodeId(2)]);
    assert!(a.send(NodeId(2), control(8)).is_err(), "closed at once");
    until("it dials again", || place("bad").is_some()).await;
    assert!(a.send(NodeId(2), control(9)).is_err());
}
