//! The application user of `docs/guides/security.md`, TLS with a private CA, and what errors reveal.

use std::convert::Infallible;
use std::time::Duration;

use idem_client::{ErrorKind, IdempotentExecutor, RedisStore};
use idem_harness::nodes::Node;
use idem_harness::site::Site;
use idem_harness::wait::TIMEOUT;
use rustix::process::Signal;

use crate::identity::assert_fails_at_once;
use crate::retries::vectors;
use crate::support::Server;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_store_follows_a_failover_over_tls() {
    use idem_client::redis::{Client, ClientTlsConfig, TlsCertificates};
    use idem_harness::cluster::{Cluster, Timeouts};

    let site = Site::create();
    // The node that the list omits must stay the primary until the kill.
    let cluster = Cluster::three(&Timeouts::PATIENT.add_to(site.options()));
    let read = |path| std::fs::read(path).unwrap();
    let certificates = TlsCertificates {
        root_cert: Some(read(&site.identity.ca)),
        client_tls: Some(ClientTlsConfig {
            client_cert: read(&site.identity.cert),
            client_key: read(&site.identity.key),
        }),
    };
    let node = |index: usize| {
        let url = format!("rediss://payments:CHANGE-payments@{}", cluster[index].address);
        Client::build_with_tls(url, certificates.clone())
            .unwrap()
            .get_connection_info()
            .clone()
    };
    let executor = |store: RedisStore| {
        IdempotentExecutor::builder(store.with_connect_timeout(TIMEOUT).unwrap(), "payments:")
            .build()
            .unwrap()
    };
    // The list omits the primary, so the settings must also apply to the address in a referral.
    let old = cluster.primary();
    let once = executor(RedisStore::open_cluster("idem", cluster.others(old).map(node)).unwrap());
    let work = || async {
        cluster[old].kill();
        Ok::<_, Infallible>(cluster.allow_failover(old))
    };
    let new = once.run_once("k", None, None, work).await.unwrap();
    let direct = executor(RedisStore::open(node(cluster.primary())).unwrap());
    assert_eq!(
        direct
            .run_once("k", None, None, || async { Ok::<_, Infallible>(old) })
            .await
            .unwrap(),
        new
    );
    assert_eq!(cluster[new].ask("ACL LOG"), "[]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_tls_failure_at_every_address_is_not_retried() {
    let site = Site::create();
    let node = Node::primary(site.options());
    for (scheme, cause) in [
        ("rediss", "the server's certificate"),
        ("redis", "this port requires TLS"),
    ] {
        let url = format!("{scheme}://{}", node.address);
        for store in [
            RedisStore::open(&url),
            RedisStore::open_cluster("idem", [&url, &url]),
            RedisStore::open_shards([&url, &url]),
        ] {
            assert_fails_at_once(store.unwrap(), cause).await;
        }
    }
}

#[tokio::test]
async fn no_error_contains_a_password() {
    let secrets: Vec<String> = vectors("/passwords/secrets");
    for url in vectors::<Vec<String>>("/passwords/urls") {
        for store in [RedisStore::open(&url), RedisStore::open_cluster("idem", [&url])] {
            let mut text = format!("{store:?}");
            let error = match store.and_then(|store| store.with_connect_timeout(Duration::from_millis(100))) {
                Ok(store) => store.inspect(b"k").await.unwrap_err(),
                Err(error) => error,
            };
            let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
            text.extend(chain.map(|error| format!("{error} {error:?}")));
            let text = text.to_lowercase();
            assert!(
                !secrets.iter().any(|secret| text.contains(&secret.to_lowercase())),
                "{url}: {text}"
            );
        }
    }
}

#[tokio::test]
async fn errors_about_connections_name_the_address() {
    let server = Server::start("addresses");
    let address = server.address().to_string();
    let check = async |store: &RedisStore, kind| {
        let error = store.inspect(b"k").await.unwrap_err();
        assert!(
            error.kind() == kind && error.to_string().contains(&address),
            "{error:?}"
        );
    };
    let (plain, login) = (
        format!("redis://{address}"),
        format!("redis://app:wrong@{address}"),
    );
    for store in [
        RedisStore::open(&login),
        RedisStore::open_cluster("idem", [&login]),
    ] {
        check(
            &store.unwrap().with_connect_timeout(TIMEOUT).unwrap(),
            ErrorKind::Denied,
        )
        .await;
    }
    let store = server
        .store()
        .with_response_timeout(Duration::from_millis(500))
        .unwrap();
    while store.inspect(b"k").await.is_err() {}
    server.node().pause();
    check(&store, ErrorKind::Timeout).await;
    let cluster = RedisStore::open_cluster("idem", [&plain]).unwrap();
    check(
        &cluster.with_connect_timeout(Duration::from_millis(50)).unwrap(),
        ErrorKind::Timeout,
    )
    .await;
    server.stop(Signal::KILL);
    check(&store, ErrorKind::Connection).await;
}
