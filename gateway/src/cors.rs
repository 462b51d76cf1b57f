//! `--cors-origins`: lets a page on another origin read replays and the gateway's errors.
//!
//! The backend never sees these responses, so it cannot add its CORS headers. Its own responses stay as they are.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use crate::headers;
use crate::reply::{Reply, full};
use crate::upstream::Relayed;

/// The CORS headers for the response to one request.
pub(crate) struct Cors {
    /// `None` if the request's origin is not listed.
    origin: Option<HeaderValue>,
    /// The headers that allow what a preflight asks for.
    preflight: Option<HeaderMap>,
}

impl Cors {
    /// Returns `None` if the list of origins is empty.
    pub(crate) fn of(request: &Parts, origins: &[HeaderValue]) -> Option<Cors> {
        origins.first()?;
        let own = headers::only(&request.headers, &ORIGIN).filter(|origin| origins.contains(origin));
        let method = request.headers.get(ACCESS_CONTROL_REQUEST_METHOD);
        let preflight = method
            .filter(|_| request.method == Method::OPTIONS)
            .map(|method| {
                let names = request.headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS).iter();
                let names = names.map(|names| (ACCESS_CONTROL_ALLOW_HEADERS, names.clone()));
                // The browser must ask the backend again as soon as it is back.
                HeaderMap::from_iter(names.chain([
                    (ACCESS_CONTROL_ALLOW_METHODS, method.clone()),
                    (ACCESS_CONTROL_MAX_AGE, HeaderValue::from(0)),
                ]))
            });
        Some(Cors {
            origin: own.or(origins.iter().find(|origin| *origin == "*")).cloned(),
            preflight,
        })
    }

    pub(crate) fn apply(self, reply: &mut Reply) {
        if reply.extensions().get::<Relayed>().is_some() {
            return;
        }
        if let Some(origin) = self.origin {
            // The backend is down. After a failed preflight, the page would get a network error instead of the 502.
            if let Some(allowed) = self.preflight {
                *reply = Reply::new(full(""));
                (*reply.status_mut(), *reply.headers_mut()) = (StatusCode::NO_CONTENT, allowed);
            }
            let headers = reply.headers_mut();
            let names = Vec::from_iter(headers.keys().map(|name| name.as_str())).join(", ");
            let names = HeaderValue::try_from(names).expect("header names form a valid value");
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, names);
            if origin != "*" {
                headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            }
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
        reply
            .headers_mut()
            .append(VARY, HeaderValue::from_static("Origin"));
    }
}
