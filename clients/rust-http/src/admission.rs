//! BEGIN, and the commands around each question to the resolver.

use bytes::Bytes;
use http::Request;
use idem_client::internal::{Admission, Age, Claim, Note, RESOLUTIONS_MAX};
use idem_client::{Abandoned, Error, ErrorKind, Inspection, Label, Resolution, Store};
use tokio::time::timeout;

use crate::log::Log;
use crate::observe::{Outcome, count_run_again};
use crate::operation::OperationKey;
use crate::policy::{KeepUnresolved, Policy, Settings};
use crate::principal::Principal;
use crate::problem::Problem;
use crate::resolver::{AbandonedRequest, Resolver};
use crate::storable::stored_parts;

/// A valid request with its buffered body.
pub(crate) struct Accepted {
    pub(crate) operation: OperationKey,
    pub(crate) caller: Caller,
    pub(crate) age: Option<Age>,
    pub(crate) label: Label,
    pub(crate) request: Request<Bytes>,
}

/// The parts of the storage key that a resolver gets.
pub(crate) struct Caller {
    pub(crate) key: String,
    pub(crate) principal: Principal,
    pub(crate) scope: String,
}

pub(crate) enum Admitted<S: Store> {
    /// The reply to the last BEGIN.
    Begun(Admission<S>),
    /// The response of this request's resolver, which the server has stored.
    Resolved(Bytes),
}

type Refusal = (Outcome, Problem);

/// Sends BEGIN. If the operation is abandoned, applies the decision of the resolver. Adds the operation to the request.
pub(crate) async fn admit<S: Store>(
    policy: &Policy<S>,
    log: &Log<'_>,
    accepted: &mut Accepted,
) -> Result<Admitted<S>, Refusal> {
    let (settings, confirmer) = (&policy.settings, &policy.confirmer);
    let refused = |command| move |error| refusal(log, command, &error);
    let mut claim = claim(policy, accepted).await.map_err(refused("BEGIN"))?;
    let mut admission = confirmer.begin(&mut claim).await.map_err(refused("BEGIN"))?;
    accepted.add_operation(&claim);
    for _ in 0..RESOLUTIONS_MAX {
        let (Admission::Abandoned(abandoned), Some(resolver)) = (&admission, &settings.resolver) else {
            break;
        };
        let record = confirmer.inspect_abandoned(&claim, abandoned).await;
        if let Some(record) = record.map_err(refused("INSPECT"))? {
            let decision = decide(settings, resolver, accepted.question(&claim, abandoned, &record)).await;
            match decision.map_err(|problem| (Outcome::Failed, problem))? {
                Resolution::Completed(response) => {
                    let stored = confirmer.complete_abandoned(&claim, abandoned, response.clone());
                    if stored.await.map_err(refused("resolve"))? {
                        return Ok(Admitted::Resolved(response));
                    }
                }
                Resolution::RunAgain => {
                    let released = confirmer.abort_abandoned(&claim, abandoned);
                    if released.await.map_err(refused("resolve"))? && settings.instrumented {
                        count_run_again();
                    }
                }
                _ => break,
            }
        }
        admission = confirmer.begin(&mut claim).await.map_err(refused("BEGIN"))?;
        accepted.add_operation(&claim);
    }
    Ok(Admitted::Begun(admission))
}

async fn claim<S: Store>(policy: &Policy<S>, accepted: &Accepted) -> Result<Claim, Error> {
    let (settings, operation) = (&policy.settings, &accepted.operation);
    let claim = policy.confirmer.claim(
        operation.storage_key().as_bytes(),
        operation.fingerprint().as_bytes(),
        settings.retention,
        Some(settings.effective_hold()),
    );
    let mut claim = claim.await?;
    claim.owner_kind = settings.owner_kind;
    claim.label = accepted.label;
    if settings.keep_unresolved != KeepUnresolved::No {
        claim.keep(accepted.age);
    }
    if settings.keep_unresolved == KeepUnresolved::WhileRetried {
        claim.slide();
    }
    if let Some(limit) = settings.repeatable.limit() {
        claim.repeat_for(limit);
    }
    Ok(claim)
}

fn refusal(log: &Log<'_>, command: &str, error: &Error) -> Refusal {
    log.store_failed(command, error);
    match error.kind() {
        ErrorKind::KeyDestroyed => (Outcome::Failed, Problem::KeyDestroyed),
        ErrorKind::Undecryptable => (Outcome::Failed, Problem::Undecryptable),
        ErrorKind::KeyUnavailable => (Outcome::Unavailable, Problem::KeyUnavailable),
        _ => (Outcome::Unavailable, Problem::StoreUnavailable),
    }
}

impl Accepted {
    /// Each BEGIN can change the stored fingerprint, from which the handler derives its keys.
    fn add_operation(&mut self, claim: &Claim) {
        let operation = self.operation.stored_with(claim.fingerprint());
        self.request.extensions_mut().insert(operation);
    }

    fn question(&self, claim: &Claim, abandoned: &Abandoned, record: &Inspection) -> AbandonedRequest {
        let note = Note::parse(&record.note);
        AbandonedRequest {
            operation: self.operation.stored_with(claim.fingerprint()),
            key: self.caller.key.clone(),
            principal: self.caller.principal.clone(),
            scope: self.caller.scope.clone(),
            request: self.request.clone(),
            since: abandoned.since,
            forgotten: abandoned.is_forgotten(),
            name: String::from_utf8_lossy(&record.name).into_owned(),
            note: note.text,
            trace_id: note.trace_id,
        }
    }
}

/// Asks the resolver, and encodes its response for the store.
async fn decide(
    settings: &Settings,
    resolver: &Resolver,
    found: AbandonedRequest,
) -> Result<Resolution<Bytes>, Problem> {
    let resolving = resolver(found, settings.max_response_bytes);
    match timeout(settings.patience(), resolving).await {
        Ok(Ok(Resolution::Completed((parts, body)))) => {
            let stored = stored_parts(settings, &parts, body)?;
            Ok(Resolution::Completed(stored.encode().into()))
        }
        Ok(Ok(Resolution::RunAgain)) => Ok(Resolution::RunAgain),
        Ok(Ok(_)) | Err(_) => Ok(Resolution::Unknown),
        Ok(Err(error)) => Err(Problem::Unstorable(error)),
    }
}
