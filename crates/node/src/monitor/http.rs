//! Paths of the HTTP port, and their answers. The port only reads.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{Method, Response, StatusCode, Uri};
use quorate_placement::metrics::Form;

use super::{Site, page, panics};

const PATHS: &str = "/metrics, /livez or /readyz; on the host of a cluster also /, /health, \
                     /metrics?form=compact or /ok-to-stop";

pub(super) type Answer = Response<Full<Bytes>>;

/// Meaning of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route {
    Metrics(Form),
    Live,
    Ready,
    OkToStop,
    Health,
    Page,
    Unknown,
    WrongMethod,
}

impl Route {
    pub(super) fn of(method: &Method, uri: &Uri) -> Self {
        let mut parameters = uri.query().unwrap_or_default().split('&');
        match uri.path() {
            _ if !matches!(*method, Method::GET | Method::HEAD) => Self::WrongMethod,
            "/metrics" => match parameters.find_map(|pair| pair.strip_prefix("form=")) {
                None | Some("full") => Self::Metrics(Form::Full),
                Some("compact") => Self::Metrics(Form::Compact),
                Some(_) => Self::Unknown,
            },
            "/livez" => Self::Live,
            "/readyz" => Self::Ready,
            "/ok-to-stop" => Self::OkToStop,
            "/health" => Self::Health,
            "/" => Self::Page,
            _ => Self::Unknown,
        }
    }

    /// Returns `true` if the answer has more than a line.
    pub(super) const fn is_large(self) -> bool {
        matches!(self, Self::Metrics(_) | Self::Health | Self::Page)
    }

    pub(super) async fn answer(self, site: &dyn Site) -> Answer {
        let ok = |()| text("ok\n".to_owned());
        let answer = match (self, site.cluster()) {
            (Self::Metrics(form), _) => site.metrics(form).await.map(text),
            (Self::Live, _) => site.live().await.map(ok),
            (Self::Ready, _) => site.ready().await.map(ok),
            (Self::OkToStop, Some(cluster)) => cluster.ok_to_stop().await.map(ok),
            (Self::Health, Some(cluster)) => page::json(cluster).await,
            (Self::Page, Some(_)) => Ok(page::html()),
            (Self::WrongMethod, _) => {
                let mut answer = refusal(StatusCode::METHOD_NOT_ALLOWED, "only GET");
                let allowed = HeaderValue::from_static("GET, HEAD");
                answer.headers_mut().insert(ALLOW, allowed);
                Ok(answer)
            }
            _ => Ok(refusal(StatusCode::NOT_FOUND, PATHS)),
        };
        answer.unwrap_or_else(|why| refusal(StatusCode::SERVICE_UNAVAILABLE, &why))
    }
}

pub(super) fn content(media_type: &'static str, body: String) -> Answer {
    let mut answer = Response::new(Full::from(body));
    // Reasons quote the names that users have chosen, so no browser may take them for HTML.
    for (name, value) in [
        (CONTENT_TYPE, media_type),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "no-store"),
    ] {
        answer
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    answer
}

fn text(body: String) -> Answer {
    content("text/plain; version=0.0.4; charset=utf-8", body)
}

fn refusal(status: StatusCode, why: &str) -> Answer {
    let mut answer = text(panics::hide_in_text(why) + "\n");
    *answer.status_mut() = status;
    answer
}
