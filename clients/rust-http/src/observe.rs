//! Optional instrumentation: one span and one counter, which record only the outcome. The span also has the route's name.
//!
//! Keys, subjects and URIs are excluded. They have unbounded cardinality and may be secret.

use idem_client::Label;
use tracing::Span;
use tracing::field::Empty;

/// The outcome of a request, used as a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The handler ran and its response is stored.
    Executed,
    /// The handler ran and `store_status` or `Effect::None` excluded its response.
    NotStored,
    Replayed,
    /// The response of this request's resolver is stored.
    Resolved,
    Pending,
    /// The operation is abandoned and was not resolved.
    Abandoned,
    Conflict,
    /// The request was rejected before BEGIN: 400, 401, 405, 413, or 500 for a misconfigured service.
    Refused,
    /// 503: too many attempts are in flight, or the store failed.
    Unavailable,
    /// 500 after BEGIN, a response that leaves its record pending, or an attempt that was dropped.
    Failed,
}

impl Outcome {
    fn label(self) -> &'static str {
        match self {
            Outcome::Executed => "executed",
            Outcome::NotStored => "not_stored",
            Outcome::Replayed => "replayed",
            Outcome::Resolved => "resolved",
            Outcome::Pending => "pending",
            Outcome::Abandoned => "abandoned",
            Outcome::Conflict => "conflict",
            Outcome::Refused => "refused",
            Outcome::Unavailable => "unavailable",
            Outcome::Failed => "failed",
        }
    }
}

/// Records a request's outcome on drop, so that panics and cancelled attempts are counted too.
///
/// A request without an outcome is not counted. It was cancelled before BEGIN.
pub(crate) struct OutcomeRecorder {
    span: Option<Span>,
    outcome: Option<Outcome>,
}

impl OutcomeRecorder {
    pub(crate) fn new(on: bool) -> OutcomeRecorder {
        OutcomeRecorder {
            span: on.then(|| tracing::info_span!("idempotent_request", name = Empty, outcome = Empty)),
            outcome: None,
        }
    }

    /// The span for the attempt's task. It keeps the handler's log lines inside the request's span.
    pub(crate) fn span(&self) -> Span {
        self.span.clone().unwrap_or_else(Span::current)
    }

    pub(crate) fn set_name(&self, label: &Label) {
        if let Some(span) = &self.span {
            span.record("name", &*String::from_utf8_lossy(label.name()));
        }
    }

    pub(crate) fn set(&mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
    }
}

impl Drop for OutcomeRecorder {
    fn drop(&mut self) {
        if let (Some(span), Some(outcome)) = (&self.span, self.outcome) {
            span.record("outcome", outcome.label());
            count(outcome.label());
        }
    }
}

/// Counts a key that a resolver has freed. The request also has an outcome of its own.
pub(crate) fn count_run_again() {
    count("run_again");
}

fn count(outcome: &'static str) {
    metrics::counter!("idem_http_outcomes_total", "outcome" => outcome).increment(1);
}
