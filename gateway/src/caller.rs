//! Finds the principal and the scope of a covered request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_ENCODING, CONTENT_LENGTH, EXPECT, HOST, RANGE, SET_COOKIE,
};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use idem_http::Principal;
use tokio::time::{Instant, timeout_at};

use crate::config::{Options, PrincipalSource, Scope};
use crate::headers::{self, FORWARDED_HOST, Peer};
use crate::reply::{Problem, Reply, full};
use crate::tls::Certificates;
use crate::upstream::{BUFFER_BYTES, Relayed, Upstream, relay};

const ORIGINAL_METHOD: HeaderName = HeaderName::from_static("x-original-method");
const ORIGINAL_URI: HeaderName = HeaderName::from_static("x-original-uri");

/// The answers of the auth-url that go to the client. Any caller can provoke the last one, so it must not fire an alert.
const REFUSALS: [StatusCode; 3] = [
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
];

/// A request extension for the layer. It replies 401 without a principal, and 500 for an empty scope.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) principal: Option<Principal>,
    pub(crate) scope: String,
}

/// The cookies that the auth-url has set. It may have renewed the session, so a client that misses them is logged out.
pub(crate) struct AuthCookies(Vec<HeaderValue>);

impl AuthCookies {
    /// A client keeps the last value of a cookie. The backend has answered later, so its cookies follow these.
    pub(crate) fn add_to(self, response: &mut HeaderMap) {
        let own = Vec::from_iter(response.get_all(SET_COOKIE).iter().cloned());
        response.remove(SET_COOKIE);
        for cookie in self.0.iter().filter(|cookie| !own.contains(cookie)).chain(&own) {
            response.append(SET_COOKIE, cookie.clone());
        }
    }
}

enum Source {
    AuthUrl(Box<Upstream>, HeaderName),
    Header(HeaderName),
}

pub(crate) struct Callers {
    source: Source,
    scope: Scope,
    response_timeout: Duration,
}

impl Callers {
    pub(crate) fn new(certificates: &Arc<Certificates>, options: &Options) -> Callers {
        let source = match &options.principal {
            PrincipalSource::AuthUrl(url) => Source::AuthUrl(
                Box::new(Upstream::new(url, certificates, options)),
                options.principal_header.clone(),
            ),
            PrincipalSource::Header(name) => Source::Header(name.clone()),
        };
        Callers {
            source,
            scope: options.scope.clone(),
            response_timeout: options.response_timeout,
        }
    }

    /// The error is the response for the client.
    pub(crate) async fn identify(
        &self,
        request: &Parts,
        host: &Authority,
        peer: &Peer,
    ) -> Result<(Caller, AuthCookies), Box<Reply>> {
        let mut answer = HeaderMap::new();
        let subject = match &self.source {
            Source::AuthUrl(server, name) => {
                answer = self.authorize(server, name, request, host).await?;
                answered(&answer, name)
            }
            Source::Header(name) => text(&request.headers, name).filter(|_| peer.is_trusted),
        };
        let principal = subject.map(|subject| Principal::new("gateway", "", subject));
        let scope = match &self.scope {
            Scope::Host => scope_of(host),
            Scope::Header(name) => answered(&answer, name).unwrap_or_default(),
            Scope::Fixed(text) => text.clone(),
        };
        let cookies = AuthCookies(answer.get_all(SET_COOKIE).iter().cloned().collect());
        Ok((Caller { principal, scope }, cookies))
    }

    /// Returns the headers of the auth-url's 2xx answer.
    async fn authorize(
        &self,
        server: &Upstream,
        principal: &HeaderName,
        request: &Parts,
        host: &Authority,
    ) -> Result<HeaderMap, Box<Reply>> {
        let mut question = Request::new(full(""));
        *question.uri_mut() = server.url().clone();
        let headers = question.headers_mut();
        headers.clone_from(&request.headers);
        // A server that echoes headers must not return a client's claim as its answer.
        let scope = if let Scope::Header(name) = &self.scope {
            name
        } else {
            principal
        };
        let removed = [
            &CONTENT_LENGTH,
            &EXPECT,
            &RANGE,
            &ORIGINAL_METHOD,
            &ORIGINAL_URI,
            principal,
            scope,
        ];
        // A condition is about the client's resource, and could turn the answer into a 304.
        headers::remove_if(headers, |name| {
            name.as_str().starts_with("if-")
                || removed.iter().any(|other| headers::is_spelling_of(name, other))
        });
        // The host can select a virtual host with other users. That is safe only if the scope then differs too.
        if !matches!(self.scope, Scope::Header(_)) {
            headers::remove_if(headers, |name| {
                name == HOST || headers::is_spelling_of(name, &FORWARDED_HOST)
            });
        }
        if matches!(self.scope, Scope::Host) {
            let host = HeaderValue::try_from(scope_of(host)).expect("a host is a valid header value");
            headers.extend([(HOST, host.clone()), (FORWARDED_HOST, host)]);
        }
        let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
        for (name, value) in [(ORIGINAL_METHOD, request.method.as_str()), (ORIGINAL_URI, target)] {
            headers.insert(
                name,
                HeaderValue::from_str(value).expect("a method or URI has no control characters"),
            );
        }
        let deadline = Instant::now() + self.response_timeout;
        match timeout_at(deadline, server.send(question)).await {
            Ok(Ok(answer)) if answer.status().is_success() => return Ok(answer.into_parts().0.headers),
            Ok(Ok(answer)) if REFUSALS.contains(&answer.status()) => {
                let mut refusal = relay(buffer(answer, deadline).await);
                // The backend's own refusal would have had CORS headers, but an auth-url rarely sets them.
                if !refusal.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
                    refusal.extensions_mut().remove::<Relayed>();
                }
                return Err(Box::new(refusal));
            }
            Ok(Ok(answer)) => tracing::warn!(
                "the auth-url answered {}; expected 2xx, 401 or 403",
                answer.status()
            ),
            Ok(Err(_)) => {}
            Err(_) => tracing::warn!("the auth-url did not answer in time"),
        }
        Err(Box::new(Problem::AuthFailed.reply()))
    }
}

/// A stranger that does not read a streamed refusal would keep a permit of the covered requests. A body that is too large,
/// broken or late is dropped.
async fn buffer(refusal: Response<Incoming>, deadline: Instant) -> Reply {
    let (mut parts, body) = refusal.into_parts();
    let body = match timeout_at(deadline, Limited::new(body, BUFFER_BYTES).collect()).await {
        Ok(Ok(body)) => body.to_bytes(),
        _ => {
            parts.headers.remove(CONTENT_LENGTH);
            parts.headers.remove(CONTENT_ENCODING);
            Bytes::new()
        }
    };
    Reply::from_parts(parts, full(body))
}

/// A retry through another port, or with another spelling of the host, must find the same record.
fn scope_of(host: &Authority) -> String {
    host.host().trim_end_matches('.').to_ascii_lowercase()
}

fn answered(answer: &HeaderMap, name: &HeaderName) -> Option<String> {
    let value = text(answer, name);
    if value.is_none() {
        tracing::warn!(
            "the auth-url has accepted a request, but its answer does not have exactly one {name} header"
        );
    }
    value
}

/// Rejects invalid UTF-8, because replacing its bytes could give two callers one name.
fn text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    let text = str::from_utf8(headers::only(headers, name)?.as_bytes()).ok()?;
    (!text.is_empty()).then(|| text.to_owned())
}
