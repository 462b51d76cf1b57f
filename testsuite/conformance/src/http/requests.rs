//! Which requests count as the same operation, and which ones the adapter refuses.

use idem_harness::http::Connection;
use idem_harness::wait::wait_until;

use super::shop::{KEY, Shop};
use crate::case::list;

list!(requests, Shop:
    a_replay_is_authorized,
    each_user_has_separate_keys,
    a_key_has_up_to_255_characters,
    a_missing_or_invalid_key_is_refused,
    a_quoted_key_is_the_same_key,
    another_body_is_a_conflict,
    another_host_name_gets_the_replay,
    a_duplicate_does_not_run_beside_the_first_request,
    a_lost_client_still_gets_its_result,
);

fn a_replay_is_authorized(shop: &mut Shop) {
    let first = shop.first(&shop.payment(), 201);
    shop.first(&shop.payment().without("authorization"), 401);
    shop.first(&shop.payment().set("x-role", "viewer"), 403);
    shop.replay(&shop.payment(), &first);
}

fn each_user_has_separate_keys(shop: &mut Shop) {
    shop.first(&shop.payment(), 201);
    shop.first(&shop.payment().set("authorization", "Bearer bob"), 201);
    let books = shop.provider.books();
    assert_ne!(books.charges[0]["id"], books.charges[1]["id"]);
}

fn a_key_has_up_to_255_characters(shop: &mut Shop) {
    let with_key = |length| shop.payment().set("idempotency-key", &"k".repeat(length));
    let first = shop.first(&with_key(255), 201);
    shop.replay(&with_key(255), &first);
    shop.refuses(&with_key(256), 400, "missing-or-invalid");
}

fn a_missing_or_invalid_key_is_refused(shop: &mut Shop) {
    let with_key = |key| shop.payment().set("idempotency-key", key);
    let repeated = shop.payment().append("idempotency-key", "another");
    for request in [
        shop.payment().without("idempotency-key"),
        with_key(""),
        with_key("a b"),
        repeated,
    ] {
        shop.refuses(&request, 400, "missing-or-invalid");
    }
    assert_eq!(shop.state(), "missing");
}

fn a_quoted_key_is_the_same_key(shop: &mut Shop) {
    let first = shop.first(&shop.payment(), 201);
    shop.replay(
        &shop.payment().set("idempotency-key", &format!("\"{KEY}\"")),
        &first,
    );
}

fn another_body_is_a_conflict(shop: &mut Shop) {
    let first = shop.first(&shop.payment(), 201);
    let mut other = shop.payment();
    other.body = other.body.replace("4200", "5");
    shop.refuses(&other, 409, "reused");
    shop.replay(&shop.payment(), &first);
}

/// A retry can reach the service through another ingress or region.
fn another_host_name_gets_the_replay(shop: &mut Shop) {
    let first = shop.first(&shop.payment(), 201);
    shop.replay(&shop.payment().set("host", "standby.shop.example"), &first);
}

fn a_duplicate_does_not_run_beside_the_first_request(shop: &mut Shop) {
    let mut connection = begin_slow_payment(shop);
    shop.refuses(&shop.payment(), 409, "in-progress");
    assert!(shop.send(&shop.payment()).header("retry-after").is_some());
    shop.provider.catch_up();
    let first = connection.read().unwrap();
    shop.replay(&shop.payment(), &first);
}

fn a_lost_client_still_gets_its_result(shop: &mut Shop) {
    drop(begin_slow_payment(shop));
    // This round trip gives the server time to notice the closed connection.
    shop.refuses(&shop.payment(), 409, "in-progress");
    shop.provider.catch_up();
    wait_until("the payment is completed", || shop.state() == "completed");
    let (replay, oracle) = shop.send_to_both(&shop.payment());
    oracle.assert_status_and_body(&replay);
    assert!(replay.is_replay() && shop.charges() == 1, "{replay:?}");
}

/// Returns when the handler waits for the provider.
fn begin_slow_payment(shop: &Shop) -> Connection {
    shop.provider.books().is_slow = true;
    let mut connection = shop.connect();
    connection.write(shop.payment().encode()).unwrap();
    wait_until("the provider has the charge", || shop.charges() == 1);
    connection
}
