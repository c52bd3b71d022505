//! The token from the secret of a cluster.
//!
//! A program sends it as a bearer token. A browser's `EventSource` cannot, so the token also counts
//! as the password of basic authentication, which a browser asks for once and then adds by itself.
//! That keeps it out of URLs, and so out of logs.

use std::sync::Mutex;
use std::time::Duration;

use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate::Secret;
use quorate::parts::lock;
use subtle::ConstantTimeEq;
use tokio::time::Instant;

use crate::Problem;

/// Time after which the file of the secret is looked at again.
const READ_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Tokens {
    secret: Secret,
    known: Mutex<Known>,
}

struct Known {
    tokens: Vec<String>,
    read_at: Instant,
}

impl Known {
    fn read(secret: &Secret) -> Self {
        Self {
            read_at: Instant::now(),
            tokens: secret.http_tokens(),
        }
    }
}

impl Tokens {
    pub(super) fn new(secret: Secret) -> Self {
        let known = Mutex::new(Known::read(&secret));
        Self { secret, known }
    }

    pub(super) fn refusal(&self, headers: &HeaderMap) -> Option<Response> {
        if self.is_shown(headers) == Some(true) {
            return None;
        }
        let challenges = AppendHeaders([
            (WWW_AUTHENTICATE, "Bearer realm=\"quorate\""),
            (WWW_AUTHENTICATE, "Basic realm=\"quorate\""),
        ]);
        let why = "send the token of the cluster's secret, as `Authorization: Bearer TOKEN`";
        let problem = Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", why);
        Some((challenges, problem).into_response())
    }

    /// Returns `None` if the request has no credentials that can be read.
    fn is_shown(&self, headers: &HeaderMap) -> Option<bool> {
        let (scheme, value) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let value = value.trim_start();
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(self.has(value.as_bytes()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let user_and_password = STANDARD.decode(value).ok()?;
        let colon = user_and_password.iter().position(|byte| *byte == b':')?;
        Some(self.has(&user_and_password[colon + 1..]))
    }

    fn has(&self, given: &[u8]) -> bool {
        let mut known = lock(&self.known);
        if known.read_at.elapsed() >= READ_EVERY {
            *known = Known::read(&self.secret);
        }
        let is_given = |token: &String| bool::from(token.as_bytes().ct_eq(given));
        known.tokens.iter().any(is_given)
    }
}
