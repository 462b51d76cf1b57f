//! The first payment of docs/guides/rust.md, with the bank and the queue of ../README.md. A test of idem-client compares the texts.

#[rustfmt::skip]
use idem_client::{AbandonedOperation, Error, IdempotentExecutor, NotCompleted, RedisStore, Resolution, digest};
use std::time::Duration;

async fn pay(order: &Order) -> Result<String, bank::Error> {
    match bank::charge(&order.card, order.cents, &order.id, Duration::from_secs(20)).await {
        Err(bank::Error::Declined) => Ok("declined".to_owned()), // a final answer, which every duplicate gets too
        result => result,
    }
}

// After a crash or a timeout.
async fn ask_bank(abandoned: AbandonedOperation) -> Resolution<String> {
    match bank::find_charge(&String::from_utf8_lossy(&abandoned.key)).await {
        Ok(Some(receipt)) => Resolution::Completed(receipt),
        Ok(None) => Resolution::RunAgain,
        Err(_) => Resolution::Unknown,
    }
}

fn charges(store: RedisStore) -> Result<IdempotentExecutor<RedisStore>, Error> {
    IdempotentExecutor::builder(store, "shop:charge:")
        .retention(Duration::from_secs(7 * 86_400))
        .resolve_abandoned(ask_bank)
        .build()
}

async fn handle(once: &IdempotentExecutor<RedisStore>, order: Order) {
    let fingerprint = digest(&(&order.card, order.cents)).expect("a string and an integer have a digest");
    match once.run_once(&order.id, &fingerprint, None, || pay(&order)).await {
        Ok(receipt) => queue::ack(&order, &receipt),
        Err(NotCompleted::Conflict) => queue::reject(&order), // the same id with another card or amount
        Err(error) => queue::retry_later(&order, &error),     // a running duplicate, a timeout, or no server
    }
}

struct Order {
    id: String,
    card: String,
    cents: u64,
}

mod bank {
    use std::env::var;
    use std::time::Duration;

    use axum::body::{Body, to_bytes};
    use axum::http::{Method, Request};
    use hyper_util::client::legacy::Client;
    use hyper_util::rt::TokioExecutor;

    #[derive(Debug)]
    pub(super) enum Error {
        Declined,
        Failed,
    }

    pub(super) async fn charge(
        card: &str,
        cents: u64,
        reference: &str,
        mut timeout: Duration,
    ) -> Result<String, Error> {
        if card.starts_with("slow") {
            timeout /=
                var("TIMEOUT_DIVISOR").map_or(1, |text| text.parse().expect("the divisor is a number"));
        }
        let query = format!("reference={reference}&card={card}&cents={cents}");
        match tokio::time::timeout(timeout, call(Method::POST, &query)).await {
            Ok(Some((201, receipt))) => Ok(receipt),
            Ok(Some((402, _))) => Err(Error::Declined),
            _ => Err(Error::Failed),
        }
    }

    pub(super) async fn find_charge(reference: &str) -> Result<Option<String>, Error> {
        match call(Method::GET, &format!("reference={reference}")).await {
            Some((200, receipt)) => Ok(Some(receipt)),
            Some((404, _)) => Ok(None),
            _ => Err(Error::Failed),
        }
    }

    async fn call(method: Method, query: &str) -> Option<(u16, String)> {
        let url = format!("{}/charges?{query}", var("BANK_URL").ok()?);
        let request = Request::builder()
            .method(method)
            .uri(url)
            .body(Body::empty())
            .ok()?;
        let client = Client::builder(TokioExecutor::new()).build_http();
        let (parts, body) = client.request(request).await.ok()?.into_parts();
        let body = to_bytes(Body::new(body), 4096).await.ok()?;
        Some((parts.status.as_u16(), String::from_utf8_lossy(&body).into_owned()))
    }
}

mod queue {
    use super::Order;

    pub(super) fn ack(order: &Order, receipt: &str) {
        println!("ack {} {receipt}", order.id);
    }

    pub(super) fn reject(order: &Order) {
        println!("reject {}", order.id);
    }

    pub(super) fn retry_later(order: &Order, reason: &impl std::fmt::Debug) {
        eprintln!("{reason:?}");
        println!("retry {}", order.id);
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let once = charges(RedisStore::open(std::env::var("IDEMD_URL")?.as_str())?)?;
    println!("ready");
    for line in std::io::stdin().lines() {
        let line = line?;
        let [id, card, cents] = Vec::from_iter(line.split(' '))[..] else {
            return Err(format!("expected ID CARD CENTS, got {line}").into());
        };
        let order = Order {
            id: id.to_owned(),
            card: card.to_owned(),
            cents: cents.parse()?,
        };
        let once = once.clone();
        tokio::spawn(async move { handle(&once, order).await });
    }
    Ok(())
}
