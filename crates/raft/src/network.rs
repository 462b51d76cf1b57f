//! Carries openraft's requests over the links.

use std::io::{self, ErrorKind};
use std::time::Duration;

use idem_protocol::NodeId;
use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetwork, RaftNetworkFactory, Snapshot, Vote};
use tokio::sync::oneshot;

use crate::convert::{Raft, Types, append_reply};
use crate::log::Endpoint;
use crate::message::{AppendReply, AppendRequest, Reply, Request};
use crate::peers::Peers;
use crate::store::Store;

const RETRY_AFTER: Duration = Duration::from_millis(50);

type Called<T> = Result<T, RPCError<NodeId, Endpoint, RaftError<NodeId>>>;

/// Passes another node's request to Raft.
pub(crate) async fn answer(raft: Raft, request: Request) -> Option<Reply> {
    match request {
        Request::Append(request) => {
            let reply = raft.append_entries(request.into()).await.ok()?;
            append_reply(reply).map(Reply::Append)
        }
        Request::Vote(request) => Some(Reply::Vote(raft.vote(request.into()).await.ok()?.into())),
        Request::Snapshot(vote, state) => {
            let reply = raft.install_full_snapshot(vote.into(), state.into()).await;
            reply.ok().map(|reply| Reply::Snapshot(reply.vote.into()))
        }
        Request::Invite(_) | Request::Propose(..) | Request::Change(..) => None,
    }
}

#[derive(Clone)]
pub(crate) struct Network {
    pub peers: Peers,
    pub store: Store,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, _: &Endpoint) -> Client {
        Client {
            network: self.clone(),
            target,
        }
    }
}

pub(crate) struct Client {
    network: Network,
    target: NodeId,
}

impl Client {
    async fn call(&self, vote: Vote<NodeId>, request: Request) -> Option<Reply> {
        // The replication tasks of a deposed leader keep running, and could read the entries of its successor.
        if vote.leader_id < self.network.store.raft().vote.into() {
            return None;
        }
        let (sender, reply) = oneshot::channel();
        self.network.peers.forward(self.target, request, sender);
        reply.await.ok()
    }

    /// A higher vote ends openraft's replication task. The Raft core fails if it then gives that task a snapshot, because
    /// of an older event in its queue. The queue is empty once the core has run without waiting for a write.
    async fn await_idle_core(&self) {
        loop {
            self.network.store.flush().await;
            tokio::task::yield_now().await;
            if self.network.store.is_durable() {
                return;
            }
        }
    }
}

/// openraft retries every other kind of error without a delay.
fn unreachable() -> Unreachable {
    Unreachable::new(&io::Error::from(ErrorKind::NotConnected))
}

impl RaftNetwork<Types> for Client {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Called<AppendEntriesResponse<NodeId>> {
        let request = AppendRequest::from(request);
        let (vote, prev_log_id) = (request.vote, request.prev_log_id);
        let reply = match self.call(vote.into(), Request::Append(request)).await {
            Some(Reply::Append(reply)) if reply.is_valid(vote, prev_log_id) => reply,
            _ => return Err(unreachable().into()),
        };
        if matches!(reply, AppendReply::HigherVote(_)) {
            self.await_idle_core().await;
        }
        Ok(reply.into())
    }

    async fn vote(&mut self, request: VoteRequest<NodeId>, _: RPCOption) -> Called<VoteResponse<NodeId>> {
        match self.call(request.vote, Request::Vote(request.into())).await {
            Some(Reply::Vote(reply)) => Ok(reply.into()),
            _ => Err(unreachable().into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<NodeId>,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<NodeId>, StreamingError<Types, Fatal<NodeId>>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            reply = self.call(vote, Request::Snapshot(vote.into(), *snapshot.snapshot)) => match reply {
                Some(Reply::Snapshot(vote)) => Ok(SnapshotResponse::new(vote.into())),
                _ => Err(unreachable().into()),
            },
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_AFTER))
    }
}
