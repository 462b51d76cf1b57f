//! Passes the store its inputs, and performs the reads of requests.

use idem_cluster::role::{LinkState, Overview};
use idem_protocol::Lsn;
use idem_store::Inputs;

use super::workers::read_reporting;
use super::{Process, Shutdown};
use crate::sim::env::Env;

impl Process {
    pub(super) fn advance_store(&mut self, env: &mut Env<'_>) {
        let (role, cluster) = (&self.role, self.role.cluster());
        let inputs = Inputs {
            now: env.boot_time(),
            time: role.trusted_time(self.time(env), self.engine.log_time()),
            settings: env.mix.store.settings[self.machine],
            is_paused: role.is_paused(),
            is_stopping: self.restart.is_some() || matches!(self.shutdown, Some(Shutdown::Stopping(_))),
            committed: cluster.map_or(Lsn::MAX, Overview::floor),
            is_awaited: self.role.is_awaited(),
            has_primary: role.upstream().is_some_and(|link| link.state() == LinkState::Up),
            has_replicas: role.has_incoming_links(),
            peer_needs_seal: cluster.is_some_and(Overview::peer_needs_seal),
            is_log_unused: self.log.tail.batch.history().is_empty(),
        };
        self.workers
            .advance(env, &mut self.engine, &mut self.log, &inputs);
    }

    /// A request reads after one delay, with the index of its first attempt. It runs again after a second delay.
    pub(super) fn step_loads(&mut self, env: &mut Env<'_>) {
        while let Some(due) = self.loading.iter().position(|(at, ..)| *at <= env.now) {
            let (_, index, mut request) = self.loading.remove(due);
            let Some(index) = index else {
                self.requests.push_back(request);
                continue;
            };
            let store = &mut self.workers.store;
            request
                .session
                .loads
                .read_all(|read, budget| read_reporting(store, &index, read, budget));
            env.coverage.result_reads += 1;
            self.loading.push((self.workers.delay(env), None, request));
        }
    }

    pub(super) fn read_for_move(&mut self, env: &mut Env<'_>) {
        self.engine.move_loads().read_all(|read, budget| {
            env.coverage.move_reads += 1;
            read_reporting(&mut self.workers.store, &self.workers.index, read, budget)
        });
    }
}
