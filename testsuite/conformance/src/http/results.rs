//! What becomes a result: the table of docs/reference/libraries.md.

use idem_harness::nodes::reserve_port;

use super::framework::Framework;
use super::shop::{PAYMENTS, Shop};
use crate::case::list;
use crate::proxy::Fault;

list!(results, Shop:
    a_payment_is_replayed,
    a_replay_has_the_stored_headers_and_a_fresh_session,
    a_decline_is_a_result,
    a_client_error_is_a_result,
    an_error_that_a_retry_may_cure_stays_pending,
    a_server_error_stays_pending,
    a_chosen_status_is_a_result,
    a_crash_stays_pending,
    a_failed_request_is_kept_by_default,
    a_failed_request_has_the_name_of_its_route,
    a_request_outlasts_a_restart,
    a_missing_response_is_no_result,
    a_refused_connection_releases_the_key,
    a_listed_status_releases_the_key,
    an_invalid_body_is_rejected_as_before,
    a_large_refusal_keeps_its_status,
    any_other_large_response_stays_pending,
);

/// What happens to the record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Completed,
    Pending,
    Released,
}

/// The fate after a response that the handler has written.
fn fate_of_response(framework: Framework, status: u16) -> Fate {
    match (framework, status) {
        (_, 423) | (Framework::Gateway, 401 | 403 | 429) => Fate::Released,
        // The gateway cannot tell a crash from a 5xx that the handler has chosen.
        (Framework::Gateway, 500..) => Fate::Pending,
        _ => Fate::Completed,
    }
}

/// The fate after an error that the application has rendered.
fn fate_of_error(framework: Framework, status: u16) -> Fate {
    match status {
        408 | 429 | 500.. if framework.sees_errors() => Fate::Pending,
        _ => fate_of_response(framework, status),
    }
}

/// Lets the provider give `answer`, and asserts the first response, the record and the retry.
#[track_caller]
fn check(shop: &mut Shop, answer: &'static str, status: u16, fate: Fate) {
    shop.reset_with(answer, status);
    let payment = shop.payment();
    let first = shop.first(&payment, status);
    let state = match fate {
        Fate::Completed => "completed",
        Fate::Pending => "pending",
        Fate::Released => "missing",
    };
    assert_eq!(
        (&*shop.state(), shop.charges()),
        (state, 1),
        "after `{answer}` with {status}"
    );
    match fate {
        Fate::Completed => drop(shop.replay(&payment, &first)),
        Fate::Pending => shop.refuses(&payment, 409, "in-progress"),
        Fate::Released => {
            shop.provider.books().answer = ("approve", 0);
            shop.first(&payment, 201);
        }
    }
}

#[track_caller]
fn check_errors(shop: &mut Shop, statuses: &[u16]) {
    for status in statuses {
        check(shop, "fail", *status, fate_of_error(shop.framework, *status));
    }
}

fn a_payment_is_replayed(shop: &mut Shop) {
    check(shop, "approve", 201, Fate::Completed);
}

fn a_replay_has_the_stored_headers_and_a_fresh_session(shop: &mut Shop) {
    let first = shop.first(&shop.payment(), 201);
    assert!(
        first.header("set-cookie").unwrap().contains("receipt="),
        "{first:?}"
    );
    let replay = shop.replay(&shop.payment(), &first);
    for name in ["location", "content-language"] {
        assert_eq!(
            replay.header(name),
            Some(first.header(name).expect(name)),
            "{name}"
        );
    }
    let cookies = replay.header("set-cookie").unwrap_or_default();
    assert!(
        cookies.contains("session=ada") && !cookies.contains("receipt="),
        "{replay:?}"
    );
}

fn a_decline_is_a_result(shop: &mut Shop) {
    check(shop, "decline", 402, Fate::Completed);
}

fn a_client_error_is_a_result(shop: &mut Shop) {
    check_errors(shop, &[400, 401, 402, 403, 404, 409, 422]);
}

/// A provider's client often raises these, so they do not show that the operation is over.
fn an_error_that_a_retry_may_cure_stays_pending(shop: &mut Shop) {
    check_errors(shop, &[408, 429]);
}

fn a_server_error_stays_pending(shop: &mut Shop) {
    check_errors(shop, &[500, 502, 503, 504]);
}

fn a_chosen_status_is_a_result(shop: &mut Shop) {
    for status in [200, 402, 403, 429, 500, 501, 502, 503, 504] {
        check(shop, "respond", status, fate_of_response(shop.framework, status));
    }
}

fn a_crash_stays_pending(shop: &mut Shop) {
    check(shop, "crash", 500, Fate::Pending);
}

/// Without KEEP, the record would expire after the retention, and a later retry would charge again.
fn a_failed_request_is_kept_by_default(shop: &mut Shop) {
    shop.fail(PAYMENTS);
    let terms = shop.proxy.commands("BEGIN")[0].terms();
    assert!(terms.contains("KEEP SLIDING"), "BEGIN has {terms}");
    assert_eq!(shop.state(), "pending");
}

/// A URL can name a customer, and would make a name of each request.
fn a_failed_request_has_the_name_of_its_route(shop: &mut Shop) {
    shop.reset_with("crash", 500);
    assert_eq!(shop.send(&shop.request("/payments?customer=ada")).status(), 500);
    let name = match shop.framework {
        Framework::Gateway => "shop POST",
        Framework::Spring => "charge POST /payments",
        _ => "shop POST /payments",
    };
    assert_eq!(shop.field("name"), name);
    assert!(!shop.field("note").contains("ada"));
}

fn a_request_outlasts_a_restart(shop: &mut Shop) {
    shop.proxy.once("BEGIN", Fault::LoseCommand);
    shop.proxy.once(
        "BEGIN",
        Fault::refuse("LOADING The server is loading the dataset"),
    );
    let response = shop.send(&shop.payment());
    shop.proxy.heal();
    assert_eq!((response.status(), shop.charges()), (201, 1), "{response:?}");
}

/// Without idemd, Go would send an empty 200.
fn a_missing_response_is_no_result(shop: &mut Shop) {
    if !shop.framework.allows_no_response() {
        shop.is_case_impossible = true;
        return;
    }
    shop.reset_with("nothing", 0);
    let response = shop.send(&shop.payment());
    assert!(response.status() >= 400, "{response:?}");
    shop.refuses(&shop.payment(), 409, "in-progress");
}

fn a_refused_connection_releases_the_key(shop: &mut Shop) {
    let (_reservation, closed) = reserve_port();
    shop.first(
        &shop.payment().set("x-provider", &format!("http://{closed}")),
        503,
    );
    // The gateway cannot tell this 503 from that of a proxy, which may have passed the request on.
    if shop.framework == Framework::Gateway {
        return shop.refuses(&shop.payment(), 409, "in-progress");
    }
    assert_eq!(shop.state(), "missing");
    shop.first(&shop.payment(), 201);
}

fn a_listed_status_releases_the_key(shop: &mut Shop) {
    check(shop, "respond", 423, Fate::Released);
    check(shop, "fail", 423, Fate::Released);
}

/// Some frameworks validate outside the adapter, and some inside. A client must not notice which.
fn an_invalid_body_is_rejected_as_before(shop: &mut Shop) {
    for body in [
        r#"{"card":"visa","cents":-1}"#,
        r#"{"cents":4200}"#,
        r#"{"card":"#,
    ] {
        shop.reset();
        let mut request = shop.payment();
        body.clone_into(&mut request.body);
        let (first, oracle) = shop.send_to_both(&request);
        assert!(matches!(oracle.before.status(), 400 | 422), "{:?}", oracle.before);
        oracle.assert_equal(&first);
        assert_ne!(shop.state(), "pending", "after {body}");
        if shop.state() == "completed" {
            shop.replay(&request, &first);
        } else {
            shop.first(&request, first.status());
        }
        assert_eq!(shop.charges(), 0);
    }
}

/// Any caller can provoke a long list of validation errors, and would leave an operation for the operator.
fn a_large_refusal_keeps_its_status(shop: &mut Shop) {
    for (answer, status) in [("respond", 303), ("respond", 422), ("decline", 402)] {
        shop.reset_with(answer, status);
        shop.provider.books().is_verbose = true;
        let first = shop.send(&shop.payment());
        first.assert_problem(status, "too large");
        let replay = shop.send(&shop.payment());
        replay.assert_problem(status, "too large");
        assert!(
            !first.is_replay() && replay.is_replay() && shop.charges() == 1,
            "{replay:?}"
        );
    }
}

/// A success without its body would be a wrong result.
fn any_other_large_response_stays_pending(shop: &mut Shop) {
    for status in [200, 500] {
        shop.reset_with("respond", status);
        shop.provider.books().is_verbose = true;
        match fate_of_response(shop.framework, status) {
            // No limit applies to a response that is never stored.
            Fate::Pending => drop(shop.first(&shop.payment(), status)),
            _ => shop.send(&shop.payment()).assert_problem(500, "over the limit"),
        }
        shop.refuses(&shop.payment(), 409, "in-progress");
    }
}
