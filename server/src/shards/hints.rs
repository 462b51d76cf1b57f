//! Sends this node's hints to its subscribers, and subscribes to other nodes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use idem_protocol::shard::{Hint, ShardId, ShardMessage};
use idem_shard::Peer;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::link::{Connector, Link};

const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The delay before a new link. It doubles after each attempt that gets no hint.
const RETRY_MIN: Duration = Duration::from_millis(25);
const RETRY_MAX: Duration = Duration::from_millis(400);

/// This node's newest hint, while its log is open. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Publisher {
    hint: watch::Sender<Option<Hint>>,
    /// The shards that subscribers expect here. An entry counts while its link lasts.
    expected: Arc<Mutex<Vec<Weak<ShardId>>>>,
}

impl Publisher {
    pub(crate) fn subscribers(&self) -> usize {
        self.hint.receiver_count()
    }

    fn expected(&self) -> MutexGuard<'_, Vec<Weak<ShardId>>> {
        let mut expected = self.expected.lock().unwrap_or_else(PoisonError::into_inner);
        expected.retain(|id| id.strong_count() > 0);
        expected
    }

    /// Serves one subscriber while `is_trusted`. A slow one skips hints.
    pub(crate) async fn serve(
        &self,
        mut link: Link,
        expected: Option<ShardId>,
        is_trusted: impl Fn() -> bool,
    ) -> io::Result<()> {
        let mut hints = self.hint.subscribe();
        let expected = expected.map(Arc::new);
        self.expected().extend(expected.as_ref().map(Arc::downgrade));
        hints.mark_changed();
        while is_trusted() {
            let message = match timeout(HEARTBEAT_EVERY, hints.changed()).await {
                Ok(_) => hints.borrow_and_update().clone().map(ShardMessage::Hint),
                Err(_) => Some(ShardMessage::Heartbeat),
            };
            let Some(message) = message else {
                let reason = "the node is loading, or runs without the option shard".to_owned();
                return link.send(&ShardMessage::Refused(reason), SILENCE_MAX).await;
            };
            link.send(&message, SILENCE_MAX).await?;
        }
        Ok(())
    }
}

type Report = Arc<dyn Fn(Peer, Result<Hint, String>) + Send + Sync>;

/// One run's part in the exchange of hints. Dropping it closes all links for hints.
pub(crate) struct Subscriptions {
    publisher: Publisher,
    connector: Connector,
    runtime: Handle,
    report: Report,
    tasks: BTreeMap<Peer, AbortHandle>,
}

impl Subscriptions {
    /// `report` gets each hint, and the reason for each link that has failed.
    pub(crate) fn new(
        publisher: Publisher,
        connector: Connector,
        runtime: Handle,
        report: Report,
    ) -> Subscriptions {
        Subscriptions {
            publisher,
            connector,
            runtime,
            report,
            tasks: BTreeMap::new(),
        }
    }

    pub(crate) fn publish(&self, hint: Hint) {
        self.publisher.hint.send_replace(Some(hint));
    }

    /// The shard that other shards expect at this node's address. Another id than this shard's takes precedence.
    pub(crate) fn expected_shard(&self) -> Option<ShardId> {
        let own = self.own_shard()?;
        self.publisher
            .expected()
            .iter()
            .filter_map(|id| Some(*id.upgrade()?))
            .max_by_key(|id| *id != own)
    }

    fn own_shard(&self) -> Option<ShardId> {
        self.publisher.hint.borrow().as_ref().map(|hint| hint.shard)
    }

    /// Subscribes to exactly `peers`.
    pub(crate) fn set(&mut self, peers: Vec<Peer>, own: ShardId) {
        let unwanted = self.tasks.extract_if(.., |peer, _| !peers.contains(peer));
        unwanted.for_each(|(_, task)| task.abort());
        for peer in peers {
            self.tasks.entry(peer).or_insert_with_key(|peer| {
                // The id of a node's own shard changes while its cluster forms.
                let expected = Some(peer.shard).filter(|shard| *shard != own);
                let task = subscribe(
                    self.connector.clone(),
                    peer.clone(),
                    expected,
                    Arc::clone(&self.report),
                );
                self.runtime.spawn(task).abort_handle()
            });
        }
    }

    /// Opens every link again, so that each node proves a present secret.
    pub(crate) fn reconnect(&mut self) {
        let peers = self.tasks.keys().cloned().collect();
        let own = self.own_shard().unwrap_or_default();
        self.set(Vec::new(), own);
        self.set(peers, own);
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.tasks.values().for_each(AbortHandle::abort);
        self.publisher.hint.send_replace(None);
    }
}

async fn subscribe(connector: Connector, peer: Peer, expected: Option<ShardId>, report: Report) {
    let mut delay = RETRY_MIN;
    loop {
        let listen = async {
            let mut link = connector.open(&peer).await?;
            link.send(&ShardMessage::Subscribe(expected), SILENCE_MAX).await?;
            loop {
                if let ShardMessage::Hint(hint) = link.receive(SILENCE_MAX).await? {
                    delay = RETRY_MIN;
                    report(peer.clone(), Ok(hint));
                }
            }
        };
        let Err::<Infallible, io::Error>(error) = listen.await;
        report(peer.clone(), Err(error.to_string()));
        sleep(delay).await;
        delay = RETRY_MAX.min(2 * delay);
    }
}
