//! Authentication of clients, and checks of their rights.

use bytes::Bytes;
use tokio::time::Instant;

use super::Connection;
use crate::server::admin::member::Member;
use crate::server::admin::users::Right;
use crate::server::commands::answer::Answer;
use crate::server::commands::arguments::syntax_error;
use crate::server::commands::{Alone, Request};

impl<M: Member> Connection<M> {
    /// Replaces a request that this client may not make by a rejected one.
    pub(crate) fn permitted(&self, request: Request) -> Request {
        let Some(users) = &self.shared.users else {
            return request;
        };
        let name = users.name_of(self.caller.user.as_deref());
        let right = name.and_then(|name| users.right(name));
        let why = match (needed(&request), right) {
            (Some(_), None) => "NOAUTH Authentication required.",
            (Some(needed), Some(right)) if needed > right => {
                "NOPERM this user has no right to run this command"
            }
            _ => return request,
        };
        Request::Unfit(Answer::Error(why.into()))
    }

    /// `AUTH [user] password`
    pub(crate) async fn authenticate(&mut self, words: &[Bytes]) -> Answer {
        let (name, password) = match words {
            [password] => (&b"default"[..], password),
            [name, password] => (&name[..], password),
            _ => return syntax_error(),
        };
        let name = str::from_utf8(name).unwrap_or_default();
        let is_right = match self.shared.users.clone() {
            // Clients go on after exactly these words.
            None if words.len() == 1 => {
                return Answer::err(
                    "AUTH <password> called without any password configured for the default user. \
                     Are you sure your configuration is correct?",
                );
            }
            // As in Redis, the user `default` then takes any password.
            None => name == "default",
            Some(users) => {
                let begun = Instant::now();
                let is_right = users.check(name, password).await;
                // Later requests get their full time.
                self.calls.deadline.at += begun.elapsed();
                is_right
            }
        };
        if !is_right {
            let why = "WRONGPASS invalid username-password pair or user is disabled.";
            return Answer::Error(why.into());
        }
        self.caller.user = Some(name.to_owned());
        Answer::OK
    }

    /// `HELLO`, with `AUTH user password` or without.
    pub(crate) async fn hello(&mut self, mut words: Vec<Bytes>) -> Answer {
        let auth = words
            .iter()
            .position(|word| word.eq_ignore_ascii_case(b"auth"));
        if let Some(at) = auth.filter(|at| *at > 0 && at + 2 < words.len()) {
            let words: Vec<_> = words.drain(at..at + 3).collect();
            let refusal = self.authenticate(&words[1..]).await;
            if refusal != Answer::OK {
                return refusal;
            }
        }
        if let Some(users) = &self.shared.users
            && users.name_of(self.caller.user.as_deref()).is_none()
        {
            return Answer::Error("NOAUTH HELLO needs AUTH <user> <password> here".into());
        }
        let role = || self.topology().role(self.routing.map.own);
        let role = self.routing.is_cluster().then(role);
        self.caller.hello(&words, role)
    }
}

/// Returns the right that a request needs. `None`: it is allowed before a client has told its password.
pub(crate) fn needed(request: &Request) -> Option<Right> {
    let Request::Alone(alone) = request else {
        return Some(match request {
            Request::Write(_) | Request::Evaluate(_) => Right::Write,
            _ => Right::Read,
        });
    };
    let first = |words: &[Bytes]| words[0].to_ascii_lowercase();
    match alone {
        Alone::Hello(_) | Alone::Auth(_) | Alone::Quit | Alone::Reset | Alone::Http => None,
        Alone::Script(_) => Some(Right::Write),
        Alone::Client(words) if first(words) == *b"kill" => Some(Right::Admin),
        Alone::Quorate(words) => {
            let of_shard = words.len() > 2 && first(words) == *b"shard";
            let words = &words[if of_shard { 2 } else { 0 }..];
            Some(match (&first(words)[..], words.len()) {
                (
                    b"status" | b"members" | b"policy" | b"index" | b"help" | b"databases"
                    | b"shards" | b"changes" | b"health" | b"ok-to-stop",
                    1,
                ) => Right::Read,
                (b"session", _) => Right::Write,
                _ => Right::Admin,
            })
        }
        _ => Some(Right::Read),
    }
}
