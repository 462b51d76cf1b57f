//! The two sources of the principal, and the scope.

use crate::backend::{Scripted, response};
use crate::support::{Gateway, store};
use idem_harness::http::Message;

#[test]
fn the_header_of_a_proxy_must_be_there_exactly_once() {
    let (backend, store) = (Scripted::start(), store());
    let flags = "--principal header=X-User --trusted-proxies 127.0.0.1 --scope fixed=acme";
    let gateway = Gateway::start(&store, backend.address, flags);
    let ada = Message::post("/", "k", "").set("x-user", "ada");
    backend.exchange(&gateway, &ada, &response(201, "", "for ada"));
    for anonymous in [
        ada.clone().without("x-user"),
        ada.clone().set("x-user", ""),
        ada.clone().append("x-user", "ada"),
        ada.clone().set("connection", "X-User"),
    ] {
        gateway
            .call(&anonymous)
            .assert_problem(401, "no authenticated subject");
    }
    let bob = ada.clone().set("x-user", "bob");
    assert_eq!(
        backend
            .exchange(&gateway, &bob, &response(201, "", "for bob"))
            .1
            .body,
        "for bob"
    );
    assert_eq!(gateway.call(&ada.set("host", "other.example")).body, "for ada");
}

#[test]
fn only_a_trusted_proxy_names_the_principal_and_the_client() {
    let (backend, store) = (Scripted::start(), store());
    let start = |proxies| {
        Gateway::start(
            &store,
            backend.address,
            &format!("--principal header=X-User --trusted-proxies {proxies}"),
        )
    };
    let (trusting, distrusting) = (start("10.0.0.1,127.0.0.0/8"), start("10.0.0.0/8,::1"));
    let request = Message::post("/", "k", "")
        .set("x-user", "ada")
        .set("x-forwarded-for", "192.0.2.1");
    let request = request
        .set("x-forwarded-proto", "https")
        .set("x_forwarded_for", "a")
        .set("forwarded", "for=a");
    let forwarded = |gateway, request| {
        let (seen, _) = backend.exchange(gateway, request, &response(201, "", ""));
        [
            "x-forwarded-for",
            "x-forwarded-proto",
            "x-forwarded-host",
            "x_forwarded_for",
            "forwarded",
        ]
        .map(|name| seen.header(name).unwrap_or_default())
    };
    assert_eq!(
        forwarded(&trusting, &request),
        ["192.0.2.1, 127.0.0.1", "https", "shop.example", "", "for=a"]
    );
    let get = request.clone().method("GET");
    assert_eq!(
        forwarded(&distrusting, &get),
        ["127.0.0.1", "http", "shop.example", "", ""]
    );
    assert!(trusting.call(&request).is_replay());
    assert_eq!(distrusting.call(&request).status(), 401);
    assert_eq!(
        trusting.call(&request.clone().append("x-user", "bob")).status(),
        401
    );
}

#[test]
fn the_auth_url_sees_the_request_and_decides_before_every_replay() {
    let (backend, auth, store) = (Scripted::start(), Scripted::start(), store());
    let flags = format!(
        "--principal auth-url=http://{}/who?v=1 --principal-header X-User --scope header=X-Tenant",
        auth.address
    );
    let gateway = Gateway::start(&store, backend.address, &flags);
    let forged = [
        "x-user",
        "x_user",
        "x-tenant",
        "x-original-uri",
        "x_original_method",
        "if-none-match",
    ];
    let request = forged.iter().fold(
        Message::post("/pay?a=1", "k", "body").method("PUT"),
        |request, name| request.set(name, "forged"),
    );
    let accepted =
        |user: &str, tenant: &str| response(200, &format!("x-user: {user}\r\nx-tenant: {tenant}\r\n"), "");
    for (user, tenant) in [("ada", "acme"), ("ada", "other"), ("bob", "acme")] {
        let mut client = gateway.connect();
        client.write(request.encode()).unwrap();
        let question = auth.answer(&accepted(user, tenant));
        assert_eq!(
            (question.start.as_str(), question.body.as_str()),
            ("GET /who?v=1 HTTP/1.1", "")
        );
        let seen = ["authorization", "host", "x-original-method", "x-original-uri"]
            .map(|name| question.header(name).unwrap());
        assert_eq!(seen, ["Bearer ada", "shop.example", "PUT", "/pay?a=1"]);
        assert!(!question.head().contains("forged"), "{question:?}");
        backend.answer(&response(201, "", &format!("{user} {tenant}")));
        assert!(!client.read().unwrap().is_replay());
    }
    let ask = |answer: &str| auth.exchange(&gateway, &request, answer).1;
    assert_eq!(ask(&accepted("ada", "acme")).body, "ada acme");
    let refused = ask(&response(401, "www-authenticate: Bearer\r\n", "log in"));
    assert_eq!(
        (
            refused.status(),
            refused.header("www-authenticate").unwrap(),
            refused.body
        ),
        (401, "Bearer".into(), "log in".into())
    );
    for (answer, status) in [
        (response(403, "x-user: ada\r\nx-tenant: acme\r\n", ""), 403),
        (response(302, "x-user: ada\r\nx-tenant: acme\r\n", ""), 503),
        (response(500, "", ""), 503),
        (String::new(), 503),
        (accepted("", "acme"), 401),
        (accepted("ada\r\nx-user: ada", "acme"), 401),
        (accepted("ada", ""), 500),
    ] {
        assert_eq!(ask(&answer).status(), status, "{answer}");
    }
    backend.assert_idle();
}

/// Another virtual host of the auth server may have a user with the same name.
/// A client keeps the last cookie of a name, and the backend has answered after the auth-url.
#[test]
fn each_response_has_the_cookies_of_the_auth_url_before_those_of_the_backend() {
    let (backend, auth, store) = (Scripted::start(), Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--principal auth-url=http://{}/", auth.address),
    );
    let renewed = |session: u32| {
        response(
            200,
            &format!("x-principal: ada\r\nset-cookie: s={session}\r\n"),
            "",
        )
    };
    let request = Message::post("/", "k", "body");
    let mut client = gateway.connect();
    client.write(request.encode()).unwrap();
    auth.answer(&renewed(1));
    backend.answer(&response(201, "set-cookie: s=2\r\n", ""));
    assert_eq!(client.read().unwrap().header("set-cookie").unwrap(), "s=1|s=2");
    for (request, status) in [(request, 201), (Message::post("/", "k", "other"), 409)] {
        let (_, reply) = auth.exchange(&gateway, &request, &renewed(3));
        assert_eq!(
            (reply.status(), reply.header("set-cookie").unwrap()),
            (status, "s=3".to_owned())
        );
    }
}

#[test]
fn a_client_selects_the_host_of_the_auth_url_only_together_with_its_scope() {
    let (backend, auth, store) = (Scripted::start(), Scripted::start(), store());
    let request = Message::post("/", "k", "")
        .set("host", "Shop.example.:81")
        .set("x-forwarded-host", "other.example");
    for (scope, host, forwarded) in [
        ("host", "shop.example".to_owned(), Some("shop.example")),
        (
            "header=X-Tenant",
            "Shop.example.:81".to_owned(),
            Some("other.example"),
        ),
        ("fixed=shop", auth.address.to_string(), None),
    ] {
        let flags = format!(
            "--principal auth-url=http://{} --scope {scope} --trusted-proxies 127.0.0.1",
            auth.address
        );
        let (question, _) = auth.exchange(&Gateway::start(&store, backend.address, &flags), &request, "");
        assert_eq!(
            (
                question.header("host").unwrap(),
                question.header("x-forwarded-host").as_deref()
            ),
            (host, forwarded)
        );
    }
}
