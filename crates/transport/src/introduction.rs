//! Introduction that members of wire version 2 exchange between the handshake and the first frame.
//!
//! ```text
//!   0  length     2   bytes from here to the checksum, at most 4096
//!   2  flags      1   1: it joined a running cluster; 2: it is settled
//!   3  agreeing   1   other members with the same founders that it has met since its start
//!   4  founders   2   how many follow
//!   6  ids            8 each, ascending
//!      known          8   disk id that the sender knows of the receiver, or 0. This field and the next may be missing
//!      former         8 each: disk ids that the sender's present one replaces, followed by that
//!      crc32c     4   of all before it
//! ```

use quorate_core::{Incarnation, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::error::{HandshakeError, Refusal};
use crate::handshake::{Hello, hear_answer, refuse, welcome};
use crate::peer_verifier::Introduction;
use crate::shared::Shared;
use crate::wire::send;

/// First wire version with introductions.
pub(crate) const SINCE: u8 = 2;
/// Maximum number of bytes between length and checksum.
const LENGTH_MAX: usize = 4096;
/// Size of flags, agreeing and number of founders, in bytes.
const FIXED: usize = 4;
const JOINED: u8 = 1;
const SETTLED: u8 = 2;

impl Introduction {
    fn to_bytes(&self) -> Vec<u8> {
        let fits = FIXED + 8 * self.founders.len() <= LENGTH_MAX;
        let founders = if fits { &self.founders[..] } else { &[] };
        let known = self.known.map_or(0, |known| known.0);
        let former = self.former.iter().map(|id| id.0);
        let disks: Vec<u64> = [known].into_iter().chain(former).collect();
        let room = LENGTH_MAX - FIXED - 8 * founders.len();
        let says = disks.len() > 1 || known > 0;
        let disks = if says && 8 * disks.len() <= room {
            &disks[..]
        } else {
            &[]
        };
        let length = FIXED + 8 * (founders.len() + disks.len());
        let flags = u8::from(self.joined) * JOINED + u8::from(self.settled) * SETTLED;
        let mut bytes = (length as u16).to_le_bytes().to_vec();
        bytes.extend([flags, self.agreeing]);
        bytes.extend((founders.len() as u16).to_le_bytes());
        bytes.extend(founders.iter().flat_map(|id| id.get().to_le_bytes()));
        bytes.extend(disks.iter().flat_map(|id| id.to_le_bytes()));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    async fn hear<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Self, HandshakeError> {
        let length = stream.read_u16_le().await?;
        if !(FIXED..=LENGTH_MAX).contains(&length.into()) {
            return Err(HandshakeError::NotQuorate);
        }
        let mut bytes = length.to_le_bytes().to_vec();
        bytes.resize(2 + usize::from(length), 0);
        stream.read_exact(&mut bytes[2..]).await?;
        if stream.read_u32_le().await? != crc32c::crc32c(&bytes) {
            return Err(HandshakeError::Checksum);
        }
        let count = usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
        let (ids, _) = bytes[2 + FIXED..].as_chunks();
        let mut ids = ids.iter().copied().map(u64::from_le_bytes);
        let founders: Vec<_> = ids.by_ref().take(count).map(NodeId).collect();
        if founders.len() < count {
            return Err(HandshakeError::NotQuorate);
        }
        let known = ids.next().filter(|id| *id > 0).map(Incarnation);
        Ok(Self {
            founders,
            joined: bytes[2] & JOINED != 0,
            settled: bytes[2] & SETTLED != 0,
            agreeing: bytes[3],
            known,
            former: ids.map(Incarnation).collect(),
        })
    }
}

/// Exchanges introductions on the dialling side, after an answer of version 2, and waits for the decision of the other
/// side.
pub(crate) async fn introduce<S>(
    stream: &mut S,
    hello: &Hello,
    shared: &Shared,
) -> Result<Hello, HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let theirs = Introduction::hear(stream).await?;
    // Checked first, because a member that is refused has to know the reason, and learns its former disk id here.
    let accepted = shared.verifier.accepts(hello.to, &theirs);
    let own = shared.verifier.introduce_to(hello.to);
    send(stream, &own.to_bytes()).await?;
    let (_, answer) = hear_answer(stream, hello, &shared.config).await?;
    if !accepted {
        let theirs = answer.cluster;
        return Err(HandshakeError::WrongCluster { theirs });
    }
    Ok(answer)
}

/// Exchanges introductions on the accepting side. If this succeeds, the caller still has to accept or refuse the peer.
pub(crate) async fn accept_introduction<S>(
    stream: &mut S,
    hello: &Hello,
    shared: &Shared,
    version: u8,
) -> Result<(), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let verifier = &shared.verifier;
    welcome(stream, hello, &shared.config, version).await?;
    let own = verifier.introduce_to(hello.from);
    send(stream, &own.to_bytes()).await?;
    let theirs = Introduction::hear(stream).await?;
    if verifier.accepts(hello.from, &theirs) {
        return Ok(());
    }
    refuse(stream, hello, &shared.config, Refusal::WrongCluster).await?;
    let theirs = hello.cluster;
    Err(HandshakeError::WrongCluster { theirs })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    async fn heard(bytes: &[u8]) -> Result<Introduction, HandshakeError> {
        Introduction::hear(&mut &bytes[..]).await
    }

    fn introduction() -> Introduction {
        Introduction {
            founders: [1, 2, 3].map(NodeId).to_vec(),
            joined: false,
            settled: true,
            agreeing: 2,
            known: None,
            former: Vec::new(),
        }
    }

    /// The bytes described in `crates/transport/FORMAT.md`.
    #[tokio::test]
    async fn the_format_is_the_documented_one() {
        let bytes = introduction().to_bytes();
        let ids = [1, 2, 3].map(u64::to_le_bytes).concat();
        assert_eq!(bytes[..6], [28, 0, 2, 2, 3, 0]);
        assert_eq!(bytes[6..30], ids);
        assert_eq!(bytes.len(), 34);
        assert_eq!(heard(&bytes).await, Ok(introduction()));

        let repaired = Introduction {
            known: Some(Incarnation(7)),
            former: [8, 9].map(Incarnation).to_vec(),
            ..introduction()
        };
        let bytes = repaired.to_bytes();
        assert_eq!(bytes[..6], [52, 0, 2, 2, 3, 0]);
        assert_eq!(bytes[30..54], [7, 8, 9].map(u64::to_le_bytes).concat());
        assert_eq!(heard(&bytes).await, Ok(repaired));
    }

    #[tokio::test]
    async fn a_rest_that_is_no_id_is_ignored() {
        let mut bytes = introduction().to_bytes();
        bytes.truncate(30);
        bytes[0] += 5;
        bytes.extend(b"later");
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        assert_eq!(heard(&bytes).await, Ok(introduction()));
    }

    #[tokio::test]
    async fn damaged_and_oversized_introductions_are_refused() {
        let bytes = introduction().to_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut spoilt = bytes.clone();
            spoilt[bit / 8] ^= 1 << (bit % 8);
            assert!(heard(&spoilt).await.is_err(), "bit {bit}");
        }
        let mut short = 4u16.to_le_bytes().to_vec();
        short.extend([0, 0, 1, 0]);
        short.extend(crc32c::crc32c(&short).to_le_bytes());
        assert_eq!(heard(&short).await, Err(HandshakeError::NotQuorate));
        let many = (1..1000).map(NodeId).collect();
        let many = Introduction {
            founders: many,
            ..introduction()
        };
        let sent = heard(&many.to_bytes()).await.unwrap();
        assert_eq!(sent.founders, [], "so many are not told");
    }
}
