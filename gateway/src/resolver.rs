//! `--resolve-url`: asks the backend whether an abandoned operation took effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Limited};
use idem_http::{AbandonedRequest, Resolution};
use serde::Deserialize;

use crate::config::Options;
use crate::headers::operation_id;
use crate::reply::{BoxError, Reply, full};
use crate::tls::Certificates;
use crate::upstream::Upstream;

#[derive(Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
enum Answer {
    Completed {
        status: u16,
        #[serde(default)]
        headers: BTreeMap<String, String>,
        #[serde(default)]
        body: String,
    },
    NotRun,
    #[serde(other)]
    Unknown,
}

pub(crate) struct Resolver {
    server: Upstream,
    answer_bytes_max: usize,
}

impl Resolver {
    pub(crate) fn new(url: &Uri, certificates: &Arc<Certificates>, options: &Options) -> Resolver {
        Resolver {
            server: Upstream::new(url, certificates, options),
            // JSON can take six bytes for one. The headers have at most 8 KiB.
            answer_bytes_max: options
                .max_response_bytes
                .saturating_add(16 << 10)
                .saturating_mul(6),
        }
    }

    /// The layer limits the time of this call.
    pub(crate) async fn resolve(self: Arc<Self>, abandoned: AbandonedRequest) -> Resolution<Reply> {
        self.ask(&abandoned).await.unwrap_or_else(|error| {
            tracing::warn!("the resolve-url gave no valid answer, so the operation stays abandoned: {error}");
            Resolution::Unknown
        })
    }

    async fn ask(&self, abandoned: &AbandonedRequest) -> Result<Resolution<Reply>, BoxError> {
        let request = &abandoned.request;
        let question = serde_json::json!({
            "operation": operation_id(&abandoned.operation),
            "key": abandoned.key,
            "principal": abandoned.principal.subject(),
            "method": request.method().as_str(),
            "uri": request.uri().path_and_query().map(|target| target.as_str()),
            "forgotten": abandoned.forgotten,
            "name": abandoned.name,
            "note": abandoned.note,
            "trace_id": abandoned.trace_id,
        });
        let question = Request::post(self.server.url())
            .header(CONTENT_TYPE, "application/json")
            .header("x-scope", &abandoned.scope)
            .body(full(question.to_string()))?;
        let answer = self.server.send(question).await;
        let answer = answer.map_err(|_| "the request failed")?;
        if !answer.status().is_success() {
            return Err(format!("the status is {}", answer.status()).into());
        }
        let bytes = Limited::new(answer.into_body(), self.answer_bytes_max)
            .collect()
            .await?
            .to_bytes();
        // serde's message can quote the stored response.
        let invalid = "expected `outcome`, and for `completed` an integer `status`, an object `headers` and a string `body`";
        Ok(match serde_json::from_slice(&bytes).map_err(|_| invalid)? {
            Answer::Completed {
                status: status @ 200..=599,
                headers,
                body,
            } => {
                let start = Response::builder().status(status);
                let response = headers
                    .into_iter()
                    .fold(start, |response, (name, value)| response.header(name, value));
                Resolution::Completed(response.body(full(body))?)
            }
            Answer::Completed { .. } => return Err("`status` must be 200 to 599".into()),
            Answer::NotRun => Resolution::RunAgain,
            Answer::Unknown => Resolution::Unknown,
        })
    }
}
