//! The printed workers of docs/guides/rust.md, with the providers and the queue of ../README.md. A test of idem-client compares the
//! texts, which differ only in the calls of `scaled`.

use std::env::var;
use std::time::{Duration, SystemTime};

use idem_client::{ExecutorBuilder, RedisStore};

#[rustfmt::skip]
mod payment {
    use super::{Order, Scaled, Worker, bank, queue};

    use idem_client::{Error, IdempotentExecutor, RedisStore, Resolution, digest};
    use std::time::Duration;

    fn charges(store: RedisStore) -> Result<IdempotentExecutor<RedisStore>, Error> {
        IdempotentExecutor::builder(store, "shop:charge:").retention(Duration::from_secs(7 * 86_400)).scaled().build()
    }

    async fn pay(order: &Order) -> Result<String, bank::Error> {
        match bank::charge(&order.card_token, order.cents, &order.id, Duration::from_secs(20)).await {
            Err(bank::Error::Declined) => Ok("declined".to_owned()), // a final answer, which every duplicate gets too
            result => result,
        }
    }

    // After a crash or a timeout.
    async fn ask_bank(order: &Order) -> Result<Resolution<String>, bank::Error> {
        let receipt = bank::find_charge(&order.id).await?;
        Ok(receipt.map_or(Resolution::RunAgain, Resolution::Completed))
    }

    async fn handle(once: &IdempotentExecutor<RedisStore>, order: &Order) {
        let fingerprint = digest(&(&order.card_token, order.cents)).expect("a string and an integer have a digest");
        let call = once
            .call(&order.id, &fingerprint)
            .name("charge")
            .created_at(order.created_at)
            .resolve_abandoned(|_| ask_bank(order));
        match call.run_once(|| pay(order)).await {
            Ok(receipt) => queue::ack(&order.id, &receipt),
            Err(error) if matches!(error.kind(), "pending" | "store" | "unconfirmed") => queue::postpone(&order.id, &error),
            Err(error) if error.retryable() => queue::retry_later(&order.id, &error),
            Err(error) => queue::dead_letter(&order.id, &error), // a person must look
        }
    }

    pub(super) fn worker(store: RedisStore) -> Result<Worker, Error> {
        let once = charges(store)?;
        Ok(Box::new(move |[id, card_token, cents], created_at| {
            let cents = cents.parse().expect("CENTS is a number");
            let (once, order) = (once.clone(), Order { id, card_token, cents, created_at });
            tokio::spawn(async move { handle(&once, &order).await });
        }))
    }
}

#[rustfmt::skip]
mod sms {
    use super::resolvers::selected as search;
    use super::{Scaled, Sms, Worker, provider, queue};

    use idem_client::{Error, IdempotentExecutor, RedisStore, digest};
    use std::time::Duration;

    fn messages(store: RedisStore) -> Result<IdempotentExecutor<RedisStore>, Error> {
        IdempotentExecutor::builder(store, "shop:sms:").retention(Duration::from_secs(7 * 86_400)).scaled().build()
    }

    async fn handle(once: &IdempotentExecutor<RedisStore>, sms: &Sms) {
        let fingerprint = digest(&(&sms.to, &sms.text)).expect("two strings have a digest");
        let call = once
            .call(&sms.id, &fingerprint)
            .name("sms")
            .created_at(sms.created_at) // only if the resolver can ask the provider
            .no_effect_for(|error| matches!(error, provider::Error::RateLimited))
            .resolve_abandoned(|abandoned| search(abandoned, sms));
        match call.run_once(|| provider::send(&sms.to, &sms.text, Duration::from_secs(20))).await {
            Ok(message_id) => queue::ack(&sms.id, &message_id),
            Err(error) if matches!(error.kind(), "pending" | "store" | "unconfirmed") => queue::postpone(&sms.id, &error),
            Err(error) if error.retryable() => queue::retry_later(&sms.id, &error),
            Err(error) => queue::dead_letter(&sms.id, &error), // a person must look
        }
    }

    pub(super) fn worker(store: RedisStore) -> Result<Worker, Error> {
        let once = messages(store)?;
        Ok(Box::new(move |[id, to, text], created_at| {
            let (once, sms) = (once.clone(), Sms { id, to, text, created_at });
            tokio::spawn(async move { handle(&once, &sms).await });
        }))
    }
}

#[rustfmt::skip]
mod resolvers {
    use super::{Sms, provider};

    use idem_client::{AbandonedOperation, Resolution};
    use std::time::Duration;

    type Answer = Result<Resolution<String>, provider::Error>;

    // If the provider lists what it has sent.
    async fn search(abandoned: AbandonedOperation, sms: &Sms) -> Answer {
        let Some(created_at) = abandoned.created_at else { return Ok(Resolution::Unknown) };
        let since = created_at - Duration::from_secs(60); // the clocks may differ
        let message_id = provider::find(&sms.to, &sms.text, since).await?;
        Ok(message_id.map_or(Resolution::RunAgain, Resolution::Completed))
    }

    // Otherwise: never send twice.
    async fn lose(_: AbandonedOperation, _: &Sms) -> Answer {
        Ok(Resolution::Completed("unknown".to_owned()))
    }

    // Or: send again, unless attempts have failed for an hour.
    async fn repeat(abandoned: AbandonedOperation, _: &Sms) -> Answer {
        match abandoned.created_at {
            Some(created_at) if abandoned.since < created_at + Duration::from_secs(3600) => Ok(Resolution::RunAgain),
            _ => Ok(Resolution::Completed("unknown".to_owned())),
        }
    }

    pub(super) async fn selected(abandoned: AbandonedOperation, sms: &Sms) -> Answer {
        match std::env::var("EXAMPLE").as_deref() {
            Ok("search") => search(abandoned, sms).await,
            Ok("lose") => lose(abandoned, sms).await,
            Ok("repeat") => repeat(abandoned, sms).await,
            other => panic!("EXAMPLE is {other:?}"),
        }
    }
}

/// Starts the delivery with these three fields and its creation time.
type Worker = Box<dyn Fn([String; 3], SystemTime)>;

struct Order {
    id: String,
    card_token: String,
    cents: u64,
    created_at: SystemTime,
}

struct Sms {
    id: String,
    to: String,
    text: String,
    created_at: SystemTime,
}

fn time_divisor() -> u32 {
    var("TIME_DIVISOR").map_or(1, |text| text.parse().expect("the divisor is a number"))
}

trait Scaled {
    fn scaled(self) -> Self;
}

impl Scaled for ExecutorBuilder<RedisStore> {
    fn scaled(self) -> Self {
        match time_divisor() {
            1 => self,
            divisor => self.hold(Duration::from_millis(60_000 / u64::from(divisor))),
        }
    }
}

mod bank {
    use std::time::Duration;

    use super::http;

    #[derive(Debug)]
    pub(super) enum Error {
        Declined,
        Failed,
    }

    pub(super) async fn charge(
        card: &str,
        cents: u64,
        reference: &str,
        timeout: Duration,
    ) -> Result<String, Error> {
        let target = format!("/charges?reference={reference}&card={card}&cents={cents}");
        match http::post(&target, card, timeout).await {
            Some((201, receipt)) => Ok(receipt),
            Some((402, _)) => Err(Error::Declined),
            _ => Err(Error::Failed),
        }
    }

    pub(super) async fn find_charge(reference: &str) -> Result<Option<String>, Error> {
        let target = format!("/charges?reference={reference}");
        http::find(&target).await.ok_or(Error::Failed)
    }
}

mod provider {
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use super::http;

    #[derive(Debug)]
    pub(super) enum Error {
        RateLimited,
        Failed,
    }

    pub(super) async fn send(to: &str, text: &str, timeout: Duration) -> Result<String, Error> {
        match http::post(&format!("/messages?to={to}&text={text}"), to, timeout).await {
            Some((201, message_id)) => Ok(message_id),
            Some((429, _)) => Err(Error::RateLimited),
            _ => Err(Error::Failed),
        }
    }

    pub(super) async fn find(to: &str, text: &str, since: SystemTime) -> Result<Option<String>, Error> {
        let since_ms = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let target = format!("/messages?to={to}&text={text}&since_ms={since_ms}");
        http::find(&target).await.ok_or(Error::Failed)
    }
}

/// The client of both providers. Each function returns `None` after a failure.
mod http {
    use std::env::var;
    use std::time::Duration;

    use axum::body::{Body, to_bytes};
    use axum::http::{Method, Request};
    use hyper_util::client::legacy::Client;
    use hyper_util::rt::TokioExecutor;

    /// `subject` is the card or the recipient.
    pub(super) async fn post(target: &str, subject: &str, timeout: Duration) -> Option<(u16, String)> {
        let timeout = match subject {
            "slow" => Duration::MAX,
            "late" => timeout / super::time_divisor(),
            _ => timeout,
        };
        tokio::time::timeout(timeout, call(Method::POST, target))
            .await
            .ok()?
    }

    pub(super) async fn find(target: &str) -> Option<Option<String>> {
        match call(Method::GET, target).await? {
            (200, found) => Some(Some(found)),
            (404, _) => Some(None),
            _ => None,
        }
    }

    async fn call(method: Method, target: &str) -> Option<(u16, String)> {
        let url = var("PROVIDER_URL").ok()? + target;
        let request = Request::builder()
            .method(method)
            .uri(url)
            .body(Body::empty())
            .ok()?;
        let client = Client::builder(TokioExecutor::new()).build_http();
        let (parts, body) = client.request(request).await.ok()?.into_parts();
        let body = to_bytes(Body::new(body), usize::MAX).await.ok()?;
        Some((parts.status.as_u16(), String::from_utf8_lossy(&body).into_owned()))
    }
}

mod queue {
    use std::fmt::Debug;

    pub(super) fn ack(id: &str, receipt: &str) {
        println!("ack {id} {receipt}");
    }

    /// The test's queue has no limit on retries.
    pub(super) use retry_later as postpone;

    pub(super) fn retry_later(id: &str, reason: &impl Debug) {
        eprintln!("{reason:?}");
        println!("retry {id}");
    }

    pub(super) fn dead_letter(id: &str, reason: &impl Debug) {
        eprintln!("{reason:?}");
        println!("dead-letter {id}");
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = RedisStore::open(var("IDEMD_URL")?)?;
    let deliver = match var("EXAMPLE")?.as_str() {
        "payment" => payment::worker(store)?,
        _ => sms::worker(store)?,
    };
    println!("ready");
    for line in std::io::stdin().lines() {
        let fields = Vec::from_iter(line?.splitn(3, ' ').map(str::to_owned));
        // A line has no creation time, and the record keeps that of the first delivery.
        deliver(
            fields.try_into().map_err(|_| "expected three fields")?,
            SystemTime::now(),
        );
    }
    Ok(())
}
