//! Compile-time checks that every async connection type of the `redis` crate has the commands.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use idem_client::{AsyncIdempotencyCommands, Begin, Error, RedisStore, Store};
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

fn is_store<S: Store>() {}

fn is_send(_: impl Send) {}

#[test]
fn every_connection_has_the_commands() {
    fn asynchronous<C: redis::aio::ConnectionLike + Send>(mut connection: C) {
        is_send(with_async(&mut connection));
    }
    fn pooled(mut one: Pooled<MultiplexedConnection>) {
        is_send(one.idempotency_inspect("k"));
    }
    let _ = asynchronous::<MultiplexedConnection>;
    let _ = asynchronous::<ConnectionManager>;
    let _ = asynchronous::<redis::cluster_async::ClusterConnection>;
    let _ = pooled;
    is_store::<RedisStore>();
}

#[test]
fn sentinel_connections_have_the_commands() {
    async fn asynchronous(mut client: redis::sentinel::SentinelClient) -> Result<Begin, Error> {
        with_async(&mut client.get_async_connection().await?).await
    }
    let _ = asynchronous;
}
