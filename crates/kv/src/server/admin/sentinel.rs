//! `SENTINEL`: lets clients with a list of fixed addresses find the leader.
//!
//! The leader returns the address at which the client has reached it. Others return none, so the client asks the next
//! address. Any member would do, but some clients insist on a master.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::wrong_number;

/// Name of the service, by which some clients look for it.
const NAME: &str = "mymaster";

/// Answers `SENTINEL …`. `leader` is the address of this member if it leads.
pub(crate) fn answer(words: &[Bytes], leader: Option<SocketAddr>) -> Answer {
    let order = words[0].to_ascii_lowercase();
    let masters = leader.map(master);
    match (&order[..], &words[1..]) {
        (b"get-master-addr-by-name", [_]) => match leader {
            Some(address) => Answer::Array(vec![
                Answer::text(address.ip().to_string()),
                Answer::text(address.port().to_string()),
            ]),
            None => Answer::NilArray,
        },
        (b"masters", []) => Answer::Array(masters.into_iter().collect()),
        (b"master", [_]) => masters.unwrap_or_else(|| Answer::err("No such master with that name")),
        // Clients already have all addresses.
        (b"replicas" | b"slaves" | b"sentinels", [_]) => Answer::Array(Vec::new()),
        (
            b"get-master-addr-by-name"
            | b"masters"
            | b"master"
            | b"replicas"
            | b"slaves"
            | b"sentinels",
            _,
        ) => wrong_number("sentinel"),
        _ => Answer::err(
            "of the commands of SENTINEL, only those are offered by which clients find a server",
        ),
    }
}

fn master(address: SocketAddr) -> Answer {
    let fields = [
        ("name", NAME.to_owned()),
        ("ip", address.ip().to_string()),
        ("port", address.port().to_string()),
        ("runid", String::new()),
        ("flags", "master".to_owned()),
        ("num-slaves", "0".to_owned()),
        ("num-other-sentinels", "0".to_owned()),
        ("quorum", "1".to_owned()),
    ];
    let fields = fields.map(|(name, value)| (Answer::text(name), Answer::text(value)));
    Answer::Map(fields.into())
}
