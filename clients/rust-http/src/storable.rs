//! Turns a handler's final response into the envelope for COMPLETE.

use std::borrow::Cow;

use bytes::Bytes;
use http::header::LOCATION;
use http::{Response, response};
use http_body::Body;
use idem_http_format::envelope::{StoredResponse, first_response, has_no_body};

use crate::body::{self, ResponseError};
use crate::policy::Settings;
use crate::problem::Problem;

pub(crate) struct Storable {
    pub(crate) envelope: Bytes,
    /// The first caller gets this once the envelope is stored.
    pub(crate) first_response: Response<Bytes>,
}

impl Storable {
    /// Buffers the response. A redirect or a refusal that is too large keeps only its status, because any caller can provoke one,
    /// and would otherwise leave an operation for the operator.
    pub(crate) async fn capture<B: Body>(
        settings: &Settings,
        response: Response<B>,
    ) -> Result<Storable, Problem> {
        let status = response.status();
        let captured = body::capture(response, settings.max_response_bytes).await;
        match captured
            .map_err(Problem::Unstorable)
            .and_then(|(parts, body)| Storable::new(settings, parts, body))
        {
            Err(Problem::Unstorable(ResponseError::TooLarge) | Problem::Envelope(_))
                if status.is_redirection() || status.is_client_error() =>
            {
                let (parts, body) = Problem::Shortened(status).response(settings).into_parts();
                Storable::new(
                    settings,
                    parts,
                    if has_no_body(status) { Bytes::new() } else { body },
                )
            }
            storable => storable,
        }
    }

    fn new(settings: &Settings, parts: response::Parts, body: Bytes) -> Result<Storable, Problem> {
        let stored = stored_parts(settings, &parts, body)?;
        let (envelope, body) = stored.into_envelope();
        Ok(Storable {
            envelope,
            first_response: first_response(parts, body, settings.replay_header.as_ref()),
        })
    }
}

/// Selects the parts of a response that a replay has. A client needs the `Location` of a 2xx to find what it has created.
pub(crate) fn stored_parts(
    settings: &Settings,
    parts: &response::Parts,
    body: Bytes,
) -> Result<StoredResponse, Problem> {
    let mut named = Cow::from(&settings.replay_headers);
    if parts.status.is_success() && parts.headers.contains_key(LOCATION) && !named.contains(&LOCATION) {
        named.to_mut().push(LOCATION);
    }
    StoredResponse::new(parts, body, &named).map_err(Problem::Envelope)
}
