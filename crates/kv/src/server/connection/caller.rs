//! `HELLO` and `CLIENT`: what a client tells about itself.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;

use super::clients::Clients;
use crate::server::admin::info;
use crate::server::commands::answer::{Answer, Protocol};
use crate::server::commands::arguments::{is_one_of, syntax_error};
use crate::server::shard::topology::Role;

/// Name and protocol version of a connection.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) id: u64,
    pub(crate) address: String,
    /// Its address without the port, as every host sees it, also one that listens on IPv6.
    pub(crate) machine: IpAddr,
    pub(crate) name: Bytes,
    pub(crate) protocol: Protocol,
    /// `None` until the client has told its password.
    pub(crate) user: Option<String>,
}

impl Caller {
    pub(crate) fn new(id: u64, address: SocketAddr) -> Self {
        Self {
            id,
            address: address.to_string(),
            machine: address.ip().to_canonical(),
            name: Bytes::new(),
            protocol: Protocol::default(),
            user: None,
        }
    }

    /// Resets name, protocol version and user.
    pub(crate) fn reset(&mut self) {
        (self.name, self.protocol, self.user) = (Bytes::new(), Protocol::default(), None);
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    ///
    /// `role` is that of this host, if the data set speaks Redis Cluster.
    pub(crate) fn hello(&mut self, words: &[Bytes], role: Option<Role>) -> Answer {
        let (mut protocol, mut name) = (self.protocol, None);
        let mut words = words.iter();
        if let Some(version) = words.next() {
            protocol = match &version[..] {
                b"2" => Protocol::Resp2,
                b"3" => Protocol::Resp3,
                _ => return Answer::Error("NOPROTO unsupported protocol version".into()),
            };
        }
        while let Some(word) = words.next() {
            match words.next() {
                Some(value) if word.eq_ignore_ascii_case(b"setname") => name = Some(value),
                _ => return syntax_error(),
            }
        }
        if let Some(name) = name {
            match self.set_name(name) {
                Answer::Simple(_) => {}
                refusal => return refusal,
            }
        }
        self.protocol = protocol;
        let mode = info::mode(role.is_some());
        // Plain drivers read this to learn if they may write. Every member takes writes.
        let role = role.and_then(Role::follows).map_or("master", |_| "replica");
        Answer::Map(vec![
            (Answer::text("server"), Answer::text("quorate")),
            (
                Answer::text("version"),
                Answer::text(env!("CARGO_PKG_VERSION")),
            ),
            (Answer::text("proto"), Answer::Integer(protocol.number())),
            (Answer::text("id"), Answer::count(self.id)),
            (Answer::text("mode"), Answer::text(mode)),
            (Answer::text("role"), Answer::text(role)),
            (Answer::text("modules"), Answer::Array(Vec::new())),
        ])
    }

    /// `CLIENT …`, as far as drivers need it.
    pub(crate) fn client(&mut self, words: &[Bytes], clients: &Clients) -> Answer {
        let verb = words[0].to_ascii_lowercase();
        match (&verb[..], &words[1..]) {
            (b"id", []) => Answer::count(self.id),
            (b"getname", []) if self.name.is_empty() => Answer::Nil,
            (b"getname", []) => Answer::Bulk(self.name.clone()),
            (b"setname", [name]) => self.set_name(name),
            (b"info", []) => clients.list(Some(self.id)),
            (b"list", _) => clients.list(None),
            (b"kill", words @ [_, ..]) => clients.kill(words, self.id),
            // Accepted without effect: nothing is evicted or tracked by name here.
            (b"setinfo", [_, _]) => Answer::OK,
            (b"no-evict" | b"no-touch", [mode]) if is_one_of(mode, &["on", "off"]) => Answer::OK,
            _ => Answer::err(format_args!(
                "unknown subcommand or wrong number of arguments for 'client {}'",
                verb[..verb.len().min(64)].escape_ascii()
            )),
        }
    }

    fn set_name(&mut self, name: &Bytes) -> Answer {
        if name.len() > 256 || name.iter().any(|byte| !(b'!'..=b'~').contains(byte)) {
            return Answer::err(
                "Client names cannot contain spaces, newlines or special characters.",
            );
        }
        self.name = Bytes::copy_from_slice(name);
        Answer::OK
    }
}
