//! Request validation. A rejected request never reaches the store.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Full};

use crate::support::{
    RequestBody, TestStore, builder, marked, numbered_service, on_one_thread, post, request, send,
};

/// Applies `change` to a valid request and checks the status.
async fn check(change: impl Fn(&mut Request<RequestBody>), expected: u16) -> crate::support::TestResponse {
    let store = TestStore::new();
    let (service, runs) = numbered_service(builder(store.clone()));
    let mut request = post("/payments", "key-1", "{}");
    change(&mut request);
    let response = send(&service, request).await;
    assert_eq!(response.status, expected, "{response:?}");
    let accepted = expected == 201;
    assert_eq!(runs.count(), usize::from(accepted));
    let commands: &[&str] = if accepted { &["BEGIN", "COMPLETE"] } else { &[] };
    assert_eq!(store.commands(), commands);
    response
}

fn set(name: &'static str, value: &str) -> impl Fn(&mut Request<RequestBody>) {
    let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
    move |request| {
        request
            .headers_mut()
            .insert(HeaderName::from_static(name), value.clone());
    }
}

fn without(name: &'static str) -> impl Fn(&mut Request<RequestBody>) {
    move |request| {
        request.headers_mut().remove(name);
    }
}

#[tokio::test]
async fn unsupported_methods_get_405() {
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        check(|request| *request.method_mut() = method.parse().unwrap(), 201).await;
    }
    for method in ["GET", "HEAD", "OPTIONS", "TRACE", "CONNECT", "LINK", "post"] {
        let response = check(|request| *request.method_mut() = method.parse().unwrap(), 405).await;
        assert_eq!(response.header("allow"), Some("POST, PUT, PATCH, DELETE"));
        assert_eq!(response.problem_type(), "about:blank");
    }
}

#[tokio::test]
async fn a_missing_or_invalid_principal_is_rejected() {
    let response = check(without("x-user"), 401).await;
    assert_eq!(response.problem_type(), "about:blank");
    assert_eq!(response.header("www-authenticate"), None);
    check(set("x-user", ""), 401).await;
    // An overlong subject is a fault of the service, not of the client.
    check(set("x-user", &"u".repeat(8192)), 201).await;
    check(set("x-user", &"u".repeat(8193)), 500).await;
}

#[tokio::test]
async fn a_401_includes_the_configured_challenge() {
    let challenged = builder(TestStore::new()).challenge(HeaderValue::from_static("Bearer"));
    let (service, _) = numbered_service(challenged);
    let mut request = post("/payments", "k", "");
    request.headers_mut().remove("x-user");
    let response = send(&service, request).await;
    assert_eq!(
        (response.status, response.header("www-authenticate")),
        (401, Some("Bearer"))
    );
}

#[tokio::test]
async fn an_empty_or_overlong_scope_gets_500() {
    check(without("x-tenant"), 500).await;
    check(set("x-tenant", ""), 500).await;
    check(set("x-tenant", &"t".repeat(8193)), 500).await;
    check(set("x-tenant", &"t".repeat(8192)), 201).await;
}

#[tokio::test]
async fn exactly_one_printable_key_is_required() {
    for key in ["k", "\"k\"", &"k".repeat(255), "~!\"#$%&'()*+,-./:;<=>?@[]^_`{|}"] {
        check(set("idempotency-key", key), 201).await;
    }
    for key in [
        "",
        "\"\"",
        "a b",
        "\"a b\"",
        "\u{e9}",
        "\"open",
        &"k".repeat(256),
        &"k".repeat(10_000),
    ] {
        let response = check(set("idempotency-key", key), 400).await;
        assert_eq!(
            response.problem_type(),
            "urn:idem:http:problem:missing-or-invalid"
        );
    }
    let response = check(without("idempotency-key"), 400).await;
    assert_eq!(
        response.problem_type(),
        "urn:idem:http:problem:missing-or-invalid"
    );
    let twice = |request: &mut Request<RequestBody>| {
        request
            .headers_mut()
            .append("idempotency-key", HeaderValue::from_static("key-1"));
    };
    let response = check(twice, 400).await;
    assert!(response.detail().contains("more than one"));
}

#[tokio::test]
async fn method_comes_before_login_before_scope_before_key_before_body() {
    let invalidate = |upto: usize| {
        move |request: &mut Request<RequestBody>| {
            *request.body_mut() = RequestBody::from(vec![b'x'; 100_000]);
            if upto >= 1 {
                request.headers_mut().remove("idempotency-key");
            }
            if upto >= 2 {
                request.headers_mut().remove("x-tenant");
            }
            if upto >= 3 {
                request.headers_mut().remove("x-user");
            }
            if upto >= 4 {
                *request.method_mut() = http::Method::GET;
            }
        }
    };
    for (upto, expected) in [(0, 413), (1, 400), (2, 500), (3, 401), (4, 405)] {
        check(invalidate(upto), expected).await;
    }
}

#[tokio::test]
async fn request_fields_are_limited_to_8192_bytes() {
    let uri =
        |uri: String| move |request: &mut Request<RequestBody>| *request.uri_mut() = uri.parse().unwrap();
    check(uri(format!("/{}", "p".repeat(8191))), 201).await;
    check(uri(format!("/{}", "p".repeat(8192))), 400).await;
    check(uri(format!("/?{}", "q".repeat(8192))), 201).await;
    check(uri(format!("/?{}", "q".repeat(8193))), 400).await;
    check(set("content-type", &"c".repeat(8192)), 201).await;
    check(set("content-type", &"c".repeat(8193)), 400).await;
    let second = |request: &mut Request<RequestBody>| {
        request
            .headers_mut()
            .append("content-type", HeaderValue::from_static("text/plain"));
    };
    check(second, 400).await;
    check(without("content-type"), 201).await;
}

/// A body with fixed-size frames and an optional length hint.
struct Frames {
    bytes: Bytes,
    frame_bytes: usize,
    hint: Option<u64>,
    error_at_end: bool,
}

impl Body for Frames {
    type Data = Bytes;
    type Error = &'static str;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.bytes.is_empty() {
            let error = std::mem::take(&mut self.error_at_end);
            return Poll::Ready(error.then_some(Err("body error")));
        }
        let length = self.frame_bytes.min(self.bytes.len());
        Poll::Ready(Some(Ok(Frame::data(self.bytes.split_to(length)))))
    }

    fn size_hint(&self) -> SizeHint {
        self.hint.map(SizeHint::with_exact).unwrap_or_default()
    }
}

fn frames(length: usize, frame_bytes: usize) -> Frames {
    Frames {
        bytes: Bytes::from(vec![b'x'; length]),
        frame_bytes,
        hint: None,
        error_at_end: false,
    }
}

/// Sends a body to a handler that returns the body's length, and checks the status.
async fn send_body(limit: usize, body: Frames, declared: Option<u64>, expected: u16) {
    let length = body.bytes.len().to_string();
    let service = marked(
        builder(TestStore::new()).max_request_bytes(limit),
        |request| async {
            let body = request.into_body().collect().await.unwrap().to_bytes();
            Response::new(Full::<Bytes>::from(body.len().to_string()))
        },
    );
    let mut request = post("/", "k", RequestBody::new(body));
    if let Some(length) = declared {
        request
            .headers_mut()
            .insert("content-length", HeaderValue::from(length));
    }
    let response = send(&service, request).await;
    assert_eq!(response.status, expected, "{response:?}");
    if expected == 200 {
        assert_eq!(response.body, length);
    }
}

#[tokio::test]
async fn request_body_limit_is_exact() {
    for (limit, length, expected) in [
        (1, 0, 200),
        (1, 1, 200),
        (1, 2, 413),
        (5000, 5000, 200),
        (5000, 5001, 413),
        (65_536, 65_536, 200),
        (65_536, 65_537, 413),
        (1 << 20, 1 << 20, 200),
        (1 << 20, (1 << 20) + 1, 413),
        (1 << 20, 3 << 20, 413),
    ] {
        for frame_bytes in [usize::MAX, 4096] {
            send_body(limit, frames(length, frame_bytes), None, expected).await;
            let known = u64::try_from(length).unwrap();
            let hinted = Frames {
                hint: Some(known),
                ..frames(length, frame_bytes)
            };
            send_body(limit, hinted, None, expected).await;
            send_body(limit, frames(length, frame_bytes), Some(known), expected).await;
        }
    }
}

#[tokio::test]
async fn the_body_must_match_its_declared_length() {
    send_body(100, frames(5, 1), Some(6), 400).await;
    send_body(100, frames(5, 1), Some(4), 400).await;
    let hinted = |hint| Frames {
        hint: Some(hint),
        ..frames(5, 2)
    };
    send_body(100, hinted(4), None, 400).await;
    send_body(100, hinted(6), None, 400).await;
    send_body(100, hinted(5), Some(6), 400).await;
    // The layer must not allocate or wait for the declared length.
    send_body(100, frames(5, 1), Some(u64::MAX), 413).await;
}

/// A proxy could interpret these values differently.
#[tokio::test]
async fn an_ambiguous_content_length_is_rejected() {
    for (lengths, expected) in [
        (&["5"][..], 201),
        (&["005"], 201),
        (&["5", "5"], 201),
        (&["5", "7"], 400),
        (&["7", "5"], 400),
        (&["5", ""], 400),
        (&["+5"], 400),
        (&["-5"], 400),
        (&["5, 5"], 400),
        (&["0x5"], 400),
        (&["5.0"], 400),
        (&["99999999999999999999"], 400),
    ] {
        let announced = |request: &mut Request<RequestBody>| {
            *request.body_mut() = RequestBody::new(frames(5, 2));
            for length in lengths {
                request
                    .headers_mut()
                    .append("content-length", HeaderValue::from_static(length));
            }
        };
        check(announced, expected).await;
    }
}

#[tokio::test]
async fn an_oversized_expect_continue_is_rejected_without_reading() {
    struct Unread;
    impl Body for Unread {
        type Data = Bytes;
        type Error = &'static str;
        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
            panic!("the body must not be polled");
        }
    }
    let expect_continue = |request: &mut Request<RequestBody>| {
        *request.body_mut() = RequestBody::new(Unread);
        set("expect", "100-Continue")(request);
        set("content-length", "65537")(request);
    };
    check(expect_continue, 413).await;
    let within = |request: &mut Request<RequestBody>| {
        *request.body_mut() = RequestBody::new(frames(5, 5));
        set("expect", "100-continue")(request);
    };
    check(within, 201).await;
}

/// Endless empty frames must not starve an outer timeout, the drain timeout or other requests.
#[test]
fn an_endless_body_does_not_block_the_thread() {
    on_one_thread(async || {
        struct Endless(Option<Bytes>);
        impl Body for Endless {
            type Data = Bytes;
            type Error = &'static str;
            fn poll_frame(
                mut self: Pin<&mut Self>,
                _: &mut Context<'_>,
            ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
                Poll::Ready(Some(Ok(Frame::data(self.0.take().unwrap_or_default()))))
            }
        }
        let (service, runs) = numbered_service(builder(TestStore::new()).max_request_bytes(10));
        let endless = post("/", "k", RequestBody::new(Endless(None)));
        let waited = tokio::time::timeout(Duration::from_millis(50), send(&service, endless)).await;
        assert!(waited.is_err());
        let too_long = post(
            "/",
            "k",
            RequestBody::new(Endless(Some(Bytes::from_static(&[0; 11])))),
        );
        let drained = tokio::spawn({
            let service = service.clone();
            async move { send(&service, too_long).await }
        });
        tokio::task::yield_now().await;
        assert_eq!(send(&service, post("/", "other", "")).await.status, 201);
        assert!(!drained.is_finished());
        assert_eq!(drained.await.unwrap().status, 413);
        assert_eq!(runs.count(), 1);
    });
}

#[tokio::test]
async fn a_body_error_gets_400() {
    let broken = Frames {
        error_at_end: true,
        ..frames(10, 3)
    };
    send_body(100, broken, None, 400).await;
}

#[tokio::test]
async fn frame_sizes_do_not_affect_the_fingerprint() {
    let (service, runs) = numbered_service(builder(TestStore::new()).max_request_bytes(1 << 20));
    for (frame_bytes, replayed) in [(1, false), (1 << 20, true), (1000, true)] {
        let body = RequestBody::new(frames(1 << 20, frame_bytes));
        let response = send(&service, post("/", "k", body)).await;
        assert_eq!((response.status, response.is_replay()), (201, replayed));
    }
    let mut other = frames(1 << 20, 1 << 20);
    let mut bytes = other.bytes.to_vec();
    bytes[(1 << 20) - 1] = b'y';
    other.bytes = bytes.into();
    let response = send(&service, post("/", "k", RequestBody::new(other))).await;
    assert_eq!((response.status, runs.count()), (409, 1));
}

#[tokio::test]
async fn the_handler_gets_the_request_with_accept_encoding_identity() {
    let service = marked(builder(TestStore::new()), |request| async move {
        assert_eq!(request.uri(), "/payments?dry=1");
        assert_eq!(request.headers()["x-user"], "ada");
        assert_eq!(request.headers()["idempotency-key"], "k");
        assert_eq!(request.headers()["accept-encoding"], "identity");
        Response::new(request.into_body())
    });
    let mut request = request("PATCH", "/payments?dry=1", "k", "bytes");
    request
        .headers_mut()
        .insert("accept-encoding", HeaderValue::from_static("gzip"));
    assert_eq!(send(&service, request).await.body, "bytes");
}
