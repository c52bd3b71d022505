//! `QUORATE FAULT <peer | *> <in | out | both> <cut | hold | drop share | delay milliseconds | clear>`,
//! `QUORATE FAULT disk <delay milliseconds | clear>`, and `QUORATE FAULT state`.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_transport::LinkFault;
use quorate_transport::TrafficDirection::{In, Out};

use super::member::{FaultOrder, LinkFaultOrder};
use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::integer;

/// The longest delay, in milliseconds.
const DELAY_MILLIS_MAX: i64 = 60_000;

/// Parses the words after `FAULT`.
pub(crate) fn parse(words: &[Bytes], peers: &[NodeId]) -> Result<FaultOrder, Answer> {
    match words {
        [state] if state.eq_ignore_ascii_case(b"state") => Ok(FaultOrder::State),
        [disk, kind @ ..] if disk.eq_ignore_ascii_case(b"disk") => match parse_kind(kind)? {
            None => Ok(FaultOrder::Disk(Duration::ZERO)),
            Some(fault) if kind[0].eq_ignore_ascii_case(b"delay") => {
                Ok(FaultOrder::Disk(fault.delay.0))
            }
            Some(_) => Err(usage()),
        },
        [peer, direction, kind @ ..] => {
            parse_links(peer, direction, kind, peers).map(FaultOrder::Links)
        }
        _ => Err(usage()),
    }
}

fn parse_links(
    peer: &Bytes,
    direction: &Bytes,
    kind: &[Bytes],
    peers: &[NodeId],
) -> Result<LinkFaultOrder, Answer> {
    let peers = if &peer[..] == b"*" {
        peers.to_vec()
    } else {
        let id = u64::try_from(integer(peer)?)
            .map(NodeId)
            .map_err(|_| usage())?;
        if !peers.contains(&id) {
            return Err(Answer::err(format_args!("{id} is no peer of this member")));
        }
        vec![id]
    };
    let directions: &[_] = match &direction.to_ascii_lowercase()[..] {
        b"in" => &[In],
        b"out" => &[Out],
        b"both" => &[In, Out],
        _ => return Err(usage()),
    };
    Ok(LinkFaultOrder {
        peers,
        directions,
        fault: parse_kind(kind)?,
    })
}

/// Parses a fault, or `clear` as `None`.
fn parse_kind(words: &[Bytes]) -> Result<Option<LinkFault>, Answer> {
    let lower: Vec<_> = words.iter().map(|word| word.to_ascii_lowercase()).collect();
    let lower: Vec<_> = lower.iter().map(|word| &word[..]).collect();
    match lower[..] {
        [b"cut"] => Ok(Some(LinkFault::cut())),
        [b"hold"] => Ok(Some(LinkFault::hold())),
        [b"clear"] => Ok(None),
        [b"drop", share] => {
            let share = std::str::from_utf8(share)
                .ok()
                .and_then(|text| text.parse().ok());
            let sound = share.filter(|share| (0.0..=1.0).contains(share));
            sound
                .map(|share| Some(LinkFault::loss(share)))
                .ok_or_else(|| Answer::err("drop takes a share from 0 to 1"))
        }
        [b"delay", _] => match integer(&words[1])? {
            millis @ 0..=DELAY_MILLIS_MAX => Ok(Some(LinkFault::delay(Duration::from_millis(
                millis.unsigned_abs(),
            )))),
            _ => Err(Answer::err(format_args!(
                "delay takes 0 to {DELAY_MILLIS_MAX} milliseconds"
            ))),
        },
        _ => Err(usage()),
    }
}

fn usage() -> Answer {
    Answer::err(
        "usage: QUORATE FAULT <peer | *> <in | out | both> \
         <cut | hold | drop share | delay milliseconds | clear>, \
         QUORATE FAULT disk <delay milliseconds | clear>, or QUORATE FAULT state",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(words: &str) -> Result<FaultOrder, Answer> {
        let words: Vec<_> = words
            .split(' ')
            .map(|word| Bytes::from(word.to_owned()))
            .collect();
        parse(&words, &[NodeId(2), NodeId(3)])
    }

    #[test]
    fn orders_are_understood_or_refused_with_the_reason() {
        let expected = LinkFaultOrder {
            peers: vec![NodeId(2), NodeId(3)],
            directions: &[In, Out],
            fault: Some(LinkFault::loss(0.25)),
        };
        assert_eq!(order("* BOTH drop 0.25"), Ok(FaultOrder::Links(expected)));
        let delay = Duration::from_millis(20);
        let expected = LinkFaultOrder {
            peers: vec![NodeId(3)],
            directions: &[Out],
            fault: Some(LinkFault::delay(delay)),
        };
        assert_eq!(order("3 out DELAY 20"), Ok(FaultOrder::Links(expected)));
        assert_eq!(order("DISK delay 20"), Ok(FaultOrder::Disk(delay)));
        assert_eq!(order("disk clear"), Ok(FaultOrder::Disk(Duration::ZERO)));
        assert_eq!(order("State"), Ok(FaultOrder::State));
        for bad in [
            "",
            "2 in",
            "4 in cut",
            "x in cut",
            "2 up cut",
            "2 in drop 1.5",
            "2 in drop NaN",
            "2 in delay -1",
            "2 in delay 60001",
            "2 in cut now",
            "2 in drop",
            "disk",
            "disk cut",
            "disk delay",
            "disk delay -1",
            "disk both delay 20",
            "state now",
        ] {
            assert!(order(bad).is_err(), "{bad}");
        }
    }
}
