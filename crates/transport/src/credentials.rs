//! Credentials that members show each other: in the handshake, and again in a frame of their own
//! whenever they change.
//!
//! ```text
//!   0  length  4   at most 256 KiB
//!   4  bytes       defined by the verifier
//!      crc32c  4   of all before it
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::{Life, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::blocking::spawn_blocking;
use crate::error::{HandshakeError, Refusal};
use crate::frame::Lane;
use crate::handshake::{Hello, hear_answer, refuse, welcome};
use crate::shared::Shared;
use crate::sync::lock;
use crate::verifier::{Encounter, Verdict};
use crate::wire::send;

/// Largest credentials, in bytes.
pub(crate) const BYTES_MAX: u32 = 256 << 10;
/// Error of a connection that a verifier has refused. The verifier logs the reason.
pub(crate) const REFUSED: HandshakeError = HandshakeError::Refused(Refusal::Other);

/// Order among the calls of the verifier and the connections that depend on them.
#[derive(Default)]
pub(crate) struct Renewals {
    /// Held from a call of the verifier until its verdict is carried out, so that no peer is accepted
    /// while a change that it relies on is still unsent.
    call: Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Number of changes of the own credentials.
    count: u64,
    latest: Bytes,
    /// For each accepted peer, a token that ends its present connections.
    trust: BTreeMap<NodeId, CancellationToken>,
}

/// Permission for a connection, until the verifier withdraws it.
pub(crate) struct Trust {
    pub(crate) withdrawn: CancellationToken,
    /// Number of changes in the credentials that the peer has got.
    shown: u64,
}

impl Shared {
    /// Calls the verifier and carries out its verdict. Blocks as long as the verifier does.
    ///
    /// Returns the token of `peer` if it is accepted.
    pub(crate) fn verify(
        &self,
        peer: Option<NodeId>,
        call: impl FnOnce() -> Verdict,
    ) -> Option<CancellationToken> {
        let _call = lock(&self.renewals.call);
        let verdict = call();
        let mut state = lock(&self.renewals.state);
        for id in &verdict.disconnect {
            if let Some(token) = state.trust.remove(id) {
                token.cancel();
            }
            // At once, because the tasks of its connections may run late.
            for (peer, lane) in self
                .peer(*id)
                .iter()
                .flat_map(|peer| Lane::ALL.map(|lane| (peer, lane)))
            {
                peer.lane(lane).outbox.close();
            }
        }
        if let Some(renewed) = verdict.renewed {
            (state.count, state.latest) = (state.count + 1, renewed);
            for peer in self.peers() {
                for lane in Lane::ALL.map(|lane| peer.lane(lane)) {
                    if !lane.outbox.send_credentials(&state.latest) {
                        lane.seen.notify_one();
                    }
                }
            }
        }
        let accepted = peer.filter(|_| verdict.accepted);
        accepted.map(|id| state.trust.entry(id).or_default().clone())
    }

    /// Calls `open` unless `trust` is withdrawn. It gets the credentials, if they have changed since
    /// the handshake, and has to queue them before any other frame.
    pub(crate) fn open_trusted(&self, trust: &Trust, open: impl FnOnce(Option<&Bytes>)) -> bool {
        let state = lock(&self.renewals.state);
        let is_trusted = !trust.withdrawn.is_cancelled();
        if is_trusted {
            open((state.count != trust.shown).then_some(&state.latest));
        }
        is_trusted
    }

    /// Returns the start number of the process that is connected to this member as `id`.
    fn answering(&self, id: NodeId) -> Option<Life> {
        self.peer(id)?.lane(Lane::Control).incoming.life()
    }

    /// Passes the credentials of a peer to the verifier. Returns the token if it accepts them.
    /// `address` is that of the peer, during a handshake.
    pub(crate) async fn check_credentials(
        self: &Arc<Self>,
        (id, life): (NodeId, Life),
        address: Option<&str>,
        is_incoming: bool,
        theirs: Bytes,
    ) -> Option<CancellationToken> {
        let this = Arc::clone(self);
        let address = address.map(str::to_owned);
        let checked = spawn_blocking(move || {
            let _entered = this.span.enter();
            this.verify(Some(id), || {
                let answering = this.answering(id);
                let verdict = this.verifier.check(
                    Encounter {
                        id,
                        life,
                        is_incoming,
                        answering,
                    },
                    &theirs,
                );
                if let (Some(address), Some(why)) = (&address, &verdict.refusal) {
                    this.refusals
                        .note(format!("no link to host {id} at {address}: {why}"));
                }
                verdict
            })
        });
        // After a panic, or at the end of the runtime, nothing was recorded.
        checked.await.ok().flatten()
    }

    /// Sends the own credentials to `id`. Returns the number of changes in them.
    async fn show<S: AsyncWrite + Unpin>(
        self: &Arc<Self>,
        stream: &mut S,
        id: NodeId,
    ) -> Result<u64, HandshakeError> {
        let this = Arc::clone(self);
        let own = spawn_blocking(move || {
            let _call = lock(&this.renewals.call);
            let own = this.verifier.show(this.answering(id));
            (own, lock(&this.renewals.state).count)
        });
        let (own, count) = own.await.map_err(|_| HandshakeError::NoCredentials)?;
        send(stream, &seal(&own)).await?;
        Ok(count)
    }
}

fn seal(credentials: &[u8]) -> Vec<u8> {
    let mut bytes = (credentials.len() as u32).to_le_bytes().to_vec();
    bytes.extend(credentials);
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

async fn hear<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Bytes, HandshakeError> {
    let length = stream.read_u32_le().await?;
    if length > BYTES_MAX {
        return Err(HandshakeError::NotQuorate);
    }
    let mut bytes = length.to_le_bytes().to_vec();
    bytes.resize(4 + length as usize, 0);
    stream.read_exact(&mut bytes[4..]).await?;
    if stream.read_u32_le().await? != crc32c::crc32c(&bytes) {
        return Err(HandshakeError::Checksum);
    }
    Ok(Bytes::from(bytes).slice(4..))
}

/// Exchanges credentials on the dialling side, after the first `answer`.
pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    (hello, answer): (&Hello, &Hello),
    address: &str,
    shared: &Arc<Shared>,
) -> Result<Trust, HandshakeError> {
    let peer = (answer.from, answer.life);
    shared
        .check_credentials(peer, Some(address), false, hear(stream).await?)
        .await;
    let shown = shared.show(stream, answer.from).await?;
    // What the peer makes of these can admit this member, also if it refuses the connection.
    let token = shared
        .check_credentials(peer, Some(address), false, hear(stream).await?)
        .await;
    hear_answer(stream, hello, &shared.config).await?;
    let withdrawn = token.ok_or(REFUSED)?;
    Ok(Trust { withdrawn, shown })
}

/// Exchanges credentials on the accepting side. If this succeeds, the caller still has to accept or
/// refuse the peer.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &Hello,
    address: &str,
    shared: &Arc<Shared>,
    version: u8,
) -> Result<Trust, HandshakeError> {
    welcome(stream, hello, &shared.config, version).await?;
    shared.show(stream, hello.from).await?;
    let theirs = hear(stream).await?;
    let token = shared
        .check_credentials((hello.from, hello.life), Some(address), true, theirs)
        .await;
    let shown = shared.show(stream, hello.from).await?;
    let Some(withdrawn) = token else {
        refuse(stream, hello, &shared.config, Refusal::Other).await?;
        return Err(REFUSED);
    };
    Ok(Trust { withdrawn, shown })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes described in `crates/transport/FORMAT.md`.
    #[tokio::test]
    async fn the_format_is_the_documented_one_and_damage_is_refused() {
        let bytes = seal(b"hi");
        let check = crc32c::crc32c(b"\x02\0\0\0hi").to_le_bytes();
        assert_eq!(bytes, [&b"\x02\0\0\0hi"[..], &check].concat());
        assert_eq!(hear(&mut &bytes[..]).await, Ok(Bytes::from("hi")));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(hear(&mut &damaged[..]).await.is_err(), "bit {bit}");
        }
    }
}
