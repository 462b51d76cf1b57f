//! Charges an order once, even if the program runs many times.
//!
//! ```text
//! cargo run -p idem-client --example run_once -- redis://127.0.0.1:7379 order-17 1200
//! ```
//!
//! Prints `executed`, `replayed`, `pending`, `abandoned` or `conflict`, and the receipt. A second run with the same order replays
//! the receipt; a different amount is a conflict. The exit code is 0 if there is a receipt, and 1 otherwise.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use idem_client::{IdempotentExecutor, NotCompleted, OwnerToken, RedisStore};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [store, order, amount] = arguments.as_slice() else {
        eprintln!("usage: run_once STORE ORDER AMOUNT");
        return Ok(ExitCode::from(2));
    };
    let amount: u64 = amount.parse()?;
    // Hold for a minute, keep for a day. These are also the defaults.
    let once = IdempotentExecutor::builder(RedisStore::open(store.as_str())?, "example:charge:")
        .hold(Duration::from_secs(60))
        .retention(Duration::from_secs(86_400))
        .build()?;

    // The order id is the key, and the amount is the fingerprint. For a larger request, pass a digest.
    let fingerprint = format!("amount={amount}");
    let mut label = "replayed";
    let work = || {
        label = "executed";
        charge(amount)
    };
    let result = once.run_once(order, &fingerprint, None, work).await;
    match &result {
        Ok(receipt) => println!("{label} {receipt}"),
        Err(NotCompleted::Pending) => println!("pending"),
        Err(NotCompleted::Abandoned { .. }) => println!("abandoned"),
        Err(NotCompleted::Conflict) => println!("conflict"),
        Err(NotCompleted::Failed(error)) => eprintln!("{error}"),
    }
    // An exit would stop the tasks that settle lost replies.
    if tokio::time::timeout(Duration::from_secs(15), once.idle())
        .await
        .is_err()
    {
        eprintln!("the store does not reply; the order may stay pending");
    }
    Ok(if result.is_ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Simulates a payment provider. This process can crash before COMPLETE, so a real provider should also get an
/// idempotency key derived from the order.
async fn charge(amount: u64) -> Result<String, idem_client::Error> {
    let token = OwnerToken::random()?;
    let id = String::from_utf8_lossy(&token.as_bytes()[..8]).into_owned();
    Ok(format!("receipt {id} for {amount}"))
}
