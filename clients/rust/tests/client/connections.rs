//! Compile-time checks that every connection type of the `redis` crate has the commands.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use idem_client::{
    AsyncIdempotencyCommands, Begin, Error, IdempotencyCommands, LazyConnection, RedisStore, Store,
};
use redis::aio::{ConnectionManager, MultiplexedConnection};

/// Imitates the guard type of a connection pool.
struct Pooled<C>(C);

impl<C> Deref for Pooled<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.0
    }
}

impl<C> DerefMut for Pooled<C> {
    fn deref_mut(&mut self) -> &mut C {
        &mut self.0
    }
}

const TTL: Duration = Duration::from_secs(60);

async fn with_async(connection: &mut (impl AsyncIdempotencyCommands + ?Sized)) -> Result<Begin, Error> {
    connection.idempotency_begin("k", "f", "o", TTL, None).await
}

fn with_blocking(connection: &mut (impl IdempotencyCommands + ?Sized)) -> Result<Begin, Error> {
    connection.idempotency_begin("k", "f", "o", TTL, None)
}

fn is_store<S: Store>() {}

fn is_send(_: impl Send) {}

#[test]
fn every_connection_has_the_commands() {
    fn asynchronous<C: redis::aio::ConnectionLike + Send>(mut connection: C) {
        is_send(with_async(&mut connection));
    }
    fn blocking<C: redis::ConnectionLike>(mut connection: C) {
        let _ = with_blocking(&mut connection);
    }
    fn pooled(mut one: Pooled<MultiplexedConnection>, mut other: Pooled<redis::Connection>) {
        is_send(one.idempotency_inspect("k"));
        let _ = other.once("k", TTL);
    }
    let _ = asynchronous::<MultiplexedConnection>;
    let _ = asynchronous::<ConnectionManager>;
    let _ = asynchronous::<redis::cluster_async::ClusterConnection>;
    let _ = asynchronous::<LazyConnection>;
    let _ = blocking::<redis::Connection>;
    let _ = blocking::<redis::Client>;
    let _ = blocking::<redis::cluster::ClusterConnection>;
    let _ = pooled;
    is_store::<RedisStore>();
}

#[test]
fn sentinel_connections_have_the_commands() {
    async fn asynchronous(mut client: redis::sentinel::SentinelClient) -> Result<Begin, Error> {
        with_async(&mut client.get_async_connection().await?).await
    }
    fn blocking(mut client: redis::sentinel::SentinelClient) -> Result<Begin, Error> {
        with_blocking(&mut client.get_connection()?)
    }
    let _ = (asynchronous, blocking);
}
