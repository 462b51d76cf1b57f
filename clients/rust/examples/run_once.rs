//! Charges an order once, even if the program runs many times.
//!
//! ```text
//! cargo run -p idem-client --example run_once -- redis://127.0.0.1:6379 order-17 1200
//! ```
//!
//! Prints `executed`, `replayed`, `pending` or `conflict`, and the receipt. A second run with the same order replays
//! the receipt; a different amount is a conflict. The exit code is 0 if there is a receipt, and 1 otherwise.

use std::error::Error;
use std::process::ExitCode;

use idem_client::{IdempotentExecutor, Outcome, OwnerToken, RedisStore};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [store, order, amount] = arguments.as_slice() else {
        eprintln!("usage: run_once STORE ORDER AMOUNT");
        return Ok(ExitCode::from(2));
    };
    let amount: u64 = amount.parse()?;
    let once = IdempotentExecutor::builder(RedisStore::open(store.as_str())?, "example:charge:").build()?;

    // The order id is the key, and the amount is the fingerprint. For a larger request, pass a digest.
    let fingerprint = format!("amount={amount}");
    let outcome = once
        .execute_once(order, &fingerprint, None, || charge(amount))
        .await?;
    Ok(match outcome {
        Outcome::Executed { value, stored } => {
            println!("executed {value}");
            if !stored {
                eprintln!("the record expired before the receipt was stored; a repeat would charge again");
            }
            ExitCode::SUCCESS
        }
        Outcome::Replayed { value } => {
            println!("replayed {value}");
            ExitCode::SUCCESS
        }
        Outcome::Pending => {
            println!("pending");
            ExitCode::FAILURE
        }
        Outcome::Conflict => {
            println!("conflict");
            ExitCode::FAILURE
        }
    })
}

/// Simulates a payment provider. This process can crash before COMPLETE, so a real provider should also get an
/// idempotency key derived from the order.
async fn charge(amount: u64) -> Result<String, idem_client::Error> {
    let token = OwnerToken::random()?;
    let id = String::from_utf8_lossy(&token.as_bytes()[..8]).into_owned();
    Ok(format!("receipt {id} for {amount}"))
}
