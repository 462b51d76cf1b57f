//! A payment of three steps that survives its worker.
//!
//! ```text
//! cargo run -p idem-client --example payment -- redis://127.0.0.1:7379 order-17 --hang
//! ```
//!
//! With `--hang`, the worker stops before the last step. Kill it, and run it again without that flag. The second worker waits
//! for the end of the hold, replays two steps, and only sends the receipt.

use std::convert::Infallible;
use std::error::Error;
use std::time::Duration;

use idem_client::{IdempotentExecutor, RedisStore};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [store, order, flags @ ..] = arguments.as_slice() else {
        return Err("usage: payment STORE ORDER [--hang]".into());
    };
    let once = IdempotentExecutor::builder(RedisStore::open(store.as_str())?, "pay:")
        // A dead worker is noticed after three seconds. A living one can take ten minutes.
        .hold(Duration::from_secs(3))
        .renew_for(Duration::from_secs(600))
        .resumable(true)
        .wait(Duration::from_secs(10))
        .build()?;

    let paid = once.run_operation(order, None, None, |op| async move {
        // The bank deduplicates by this key, so the step may run again after a crash, for 23 hours.
        let key = op.derive("bank")?;
        let authorize = || effect(format!("the bank authorizes the card for the key {key}"));
        op.repeatable_step("authorize", authorize).await?;
        let post = || effect(format!("the ledger accepts the fencing token {}", op.fence()));
        op.step("ledger", post).await?;
        if flags == ["--hang"] {
            println!("the worker hangs");
            std::future::pending::<()>().await;
        }
        op.step("receipt", || effect("the receipt is sent".to_owned()))
            .await?;
        Ok(format!("{order} is paid"))
    });
    let result = paid.await;
    // An exit would stop the tasks that settle lost replies.
    let _ = tokio::time::timeout(Duration::from_secs(15), once.idle()).await;
    println!("{}", result?);
    Ok(())
}

/// Stands for a call to another system.
async fn effect(text: String) -> Result<(), Infallible> {
    println!("{text}");
    Ok(())
}
