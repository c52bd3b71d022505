//! Errors as the problem details of RFC 9457.

use std::fmt;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate::{ClientError, ErrorKind};
use quorate_objects::ObjectError;
use serde::Serialize;

/// Size of the longest `detail`, which may quote the request.
const DETAIL_BYTES_MAX: usize = 2000;

/// Error of a request. Its response has the type `application/problem+json`.
#[derive(Clone, Debug)]
pub struct Problem {
    status: StatusCode,
    code: &'static str,
    detail: String,
    may_have_applied: bool,
}

#[derive(Serialize)]
struct Details<'a> {
    r#type: &'a str,
    title: &'a str,
    status: u16,
    code: &'a str,
    detail: &'a str,
    may_have_applied: bool,
}

impl Problem {
    /// Returns the refusal of a request that has had no effect. `code` is a word for programs, and
    /// `detail` a sentence for people. The status 503 comes with `Retry-After`.
    pub fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Self {
        let mut detail = detail.into();
        if detail.len() > DETAIL_BYTES_MAX {
            detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
            detail.push('…');
        }
        Self {
            status,
            code,
            detail,
            may_have_applied: false,
        }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", detail)
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::of_kind(ErrorKind::NotFound, detail.into())
    }

    pub(crate) fn unavailable(detail: impl Into<String>) -> Self {
        Self::of_kind(ErrorKind::Unavailable, detail.into())
    }

    pub(crate) fn overloaded(what: &str) -> Self {
        let why = format!("this host has too many {what}: try again later, or at another host");
        Self::of_kind(ErrorKind::Overloaded, why)
    }

    /// Returns the problem for an error of the library, after which no command has counted.
    pub(crate) fn of_kind(kind: ErrorKind, detail: String) -> Self {
        let (status, code) = match kind {
            ErrorKind::Overloaded => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
            ErrorKind::Unavailable
            | ErrorKind::Stopped
            | ErrorKind::Unknown
            | ErrorKind::Session => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            ErrorKind::DiskFull | ErrorKind::MemoryFull => {
                (StatusCode::INSUFFICIENT_STORAGE, "full")
            }
            ErrorKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too-large"),
            ErrorKind::Version => (StatusCode::CONFLICT, "version"),
            ErrorKind::NotFound => (StatusCode::NOT_FOUND, "not-found"),
            ErrorKind::Encoding | ErrorKind::Refused => {
                (StatusCode::UNPROCESSABLE_ENTITY, "refused")
            }
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        };
        Self::new(status, code, detail)
    }

    /// Returns the problem for a command that was applied, but whose reply cannot be given.
    pub(crate) fn no_reply(detail: String) -> Self {
        Self {
            may_have_applied: true,
            ..Self::new(StatusCode::INTERNAL_SERVER_ERROR, "no-reply", detail)
        }
    }

    fn of_call(kind: ErrorKind, may_have_applied: bool, detail: String) -> Self {
        match (may_have_applied, kind) {
            (false, _) => Self::of_kind(kind, detail),
            (true, ErrorKind::Encoding | ErrorKind::Version) => Self::no_reply(detail),
            // Not 503, which many clients repeat by themselves.
            (true, _) => Self {
                may_have_applied,
                ..Self::new(StatusCode::GATEWAY_TIMEOUT, "unknown", detail)
            },
        }
    }

    /// Returns the same problem for a request that only reads.
    pub(crate) fn of_read(self) -> Self {
        match (self.may_have_applied, self.status) {
            (false, _) => self,
            (true, StatusCode::GATEWAY_TIMEOUT) => Self::unavailable(self.detail),
            (true, status) => Self::new(status, "failed", self.detail),
        }
    }

    /// Returns `true` if the same request is safe to send again, and may soon succeed.
    pub(crate) fn is_transient(&self) -> bool {
        self.status == StatusCode::SERVICE_UNAVAILABLE
    }

    pub(crate) fn to_json(&self) -> String {
        let details = Details {
            r#type: "about:blank",
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            code: self.code,
            detail: &self.detail,
            may_have_applied: self.may_have_applied,
        };
        serde_json::to_string(&details).expect("texts and numbers can be encoded")
    }
}

impl From<ClientError> for Problem {
    fn from(error: ClientError) -> Self {
        match error {
            // The next request looks the name up again, which may have a restored log.
            ClientError::Gone | ClientError::OtherHistory { .. } => {
                Self::unavailable("the log was replaced or dropped during this request")
            }
            _ => Self::of_call(error.kind(), error.may_have_applied(), error.to_string()),
        }
    }
}

impl From<ObjectError> for Problem {
    fn from(error: ObjectError) -> Self {
        let detail = error.to_string();
        let code = match error {
            ObjectError::Invalid(_) => return Self::invalid(detail),
            ObjectError::KeyReused => "idempotency-key-reused",
            ObjectError::Panicked(_) => "panicked",
            ObjectError::TooLarge { .. } => "too-large",
            _ => return Self::of_call(error.kind(), error.may_have_applied(), detail),
        };
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, code, detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let headers = [
            (CONTENT_TYPE, "application/problem+json"),
            (CACHE_CONTROL, "no-store"),
        ];
        let mut response = (self.status, headers, self.to_json() + "\n").into_response();
        if self.is_transient() {
            let seconds = HeaderValue::from_static("1");
            response.headers_mut().insert(RETRY_AFTER, seconds);
        }
        response
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Problem {}
