//! Which requests count as the same operation, and which ones the adapter refuses.

use idem_harness::http::Message;
use idem_harness::wait::wait_until;

use super::framework::Framework;
use super::shop::{KEY, Shop, TIPS};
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
    a_body_that_a_check_has_saved_is_compared,
    a_body_that_a_check_has_consumed_never_counts_as_empty,
    a_request_without_an_optional_key_gets_a_new_id,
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
    shop.refuses(&with_body(&shop.payment(), "4200", "5"), 409, "reused");
    // The application need not list the fields that matter.
    let with_date = with_body(&shop.payment(), "}", r#","date":"2027-01-02"}"#);
    shop.refuses(&with_date, 409, "reused");
    shop.replay(&shop.payment(), &first);
}

/// A retry can reach the service through another ingress or region.
fn another_host_name_gets_the_replay(shop: &mut Shop) {
    let first = shop.first(&shop.payment(), 201);
    shop.replay(&shop.payment().set("host", "standby.shop.example"), &first);
}

fn a_duplicate_does_not_run_beside_the_first_request(shop: &mut Shop) {
    let mut connection = shop.begin_slowly(&shop.payment());
    shop.refuses(&shop.payment(), 409, "in-progress");
    assert!(shop.send(&shop.payment()).header("retry-after").is_some());
    shop.provider.catch_up();
    let first = connection.read().unwrap();
    shop.replay(&shop.payment(), &first);
}

fn a_lost_client_still_gets_its_result(shop: &mut Shop) {
    drop(shop.begin_slowly(&shop.payment()));
    // This round trip gives the server time to notice the closed connection.
    shop.refuses(&shop.payment(), 409, "in-progress");
    shop.provider.catch_up();
    wait_until("the payment is completed", || shop.state() == "completed");
    let (replay, oracle) = shop.send_to_both(&shop.payment());
    oracle.assert_status_and_body(&replay);
    assert!(replay.is_replay() && shop.charges() == 1, "{replay:?}");
}

/// An outer check, such as that of a signature, reads the body and keeps it in the framework's usual way.
fn a_body_that_a_check_has_saved_is_compared(shop: &mut Shop) {
    for send in [Shop::send, Shop::send_chunked] {
        shop.reset();
        let request = shop.payment().set("x-peek", "keep");
        let first = send(shop, &request);
        assert_eq!(first.status(), 201, "{first:?}");
        send(shop, &with_body(&request, "4200", "50000")).assert_problem(409, "reused");
        let replay = send(shop, &request);
        assert!(replay.is_replay() && replay.body == first.body, "{replay:?}");
    }
}

/// The adapter may refuse such a request. It must not take all of them for one request without a body.
fn a_body_that_a_check_has_consumed_never_counts_as_empty(shop: &mut Shop) {
    for send in [Shop::send, Shop::send_chunked] {
        shop.reset();
        let request = shop.payment().set("x-peek", "consume");
        send(shop, &request);
        let other = send(shop, &with_body(&request, "4200", "50000"));
        assert!(other.status() >= 400 && !other.is_replay(), "{other:?}");
    }
}

/// A live API has clients that send no key yet. Its handler must work for both kinds.
fn a_request_without_an_optional_key_gets_a_new_id(shop: &mut Shop) {
    let keyless = shop.request(TIPS).without("idempotency-key");
    for _ in 0..2 {
        shop.first(&keyless, 201);
    }
    assert_eq!(shop.state(), "missing");
    // The gateway passes such a request on unchanged.
    if shop.framework != Framework::Gateway {
        let charges = shop.provider.books().charges.clone();
        assert!(
            charges.len() == 2 && charges[0]["id"] != charges[1]["id"],
            "{charges:?}"
        );
    }
    let first = shop.first(&shop.request(TIPS), 201);
    shop.replay(&shop.request(TIPS), &first);
    shop.refuses(&keyless.set("idempotency-key", "a b"), 400, "missing-or-invalid");
}

fn with_body(request: &Message, old: &str, new: &str) -> Message {
    Message {
        body: request.body.replace(old, new),
        ..request.clone()
    }
}
