//! The connections of a process. Each request has its own, so a reply never waits for another reply.

use idem_cluster::role::{Access, Admission};
use idem_engine::{NoHost, Request, Retry};
use idem_protocol::resp::Args;
use idem_protocol::resp::value::ReplyDecoder;

use super::Process;
use crate::sim::clients::Reply;
use crate::sim::env::Env;
use crate::sim::rule::Rule;

impl Process {
    /// A refused request is dropped, because its error reveals nothing. So is one on a replica, which may read old data.
    pub(super) fn run_requests(&mut self, env: &mut Env<'_>) {
        while let Some(request) = self
            .requests
            .front()
            .filter(|_| !self.is_paused && !self.workers.blocks_clients)
        {
            let command = request.command.clone();
            let words = command.words();
            let words = Vec::from_iter(words.iter().map(Vec::as_slice));
            let appended = self.engine.appended();
            let mut out = Vec::new();
            let resolved =
                Request::resolve(Args::from(&words[..]), self.time(env)).expect("the command is valid");
            let access = if resolved.may_write() {
                Access::Write
            } else {
                Access::Read
            };
            match self.role.admit(access, appended) {
                Admission::Run if !self.engine.is_replica() => {}
                Admission::Run | Admission::Refuse(_) => return self.requests.clear(),
                Admission::Pause => {
                    self.is_paused = true;
                    return;
                }
            }
            if self
                .sharding
                .as_mut()
                .is_some_and(|sharding| sharding.diverts(env, &mut self.requests))
            {
                continue;
            }
            let request = self.requests.front_mut().expect("the loop has checked it");
            let depends_on = match self.engine.execute(
                &mut request.session,
                resolved,
                &mut self.log,
                &mut NoHost,
                &mut out,
            ) {
                Ok(depends_on) => depends_on,
                Err(Retry::Later) => {
                    self.workers.blocks_clients = true;
                    return;
                }
                Err(Retry::LoadFirst) => {
                    let (at, index) = (self.workers.delay(env), Some(self.workers.index.clone()));
                    self.loading
                        .extend(self.requests.pop_front().map(|request| (at, index, request)));
                    continue;
                }
            };
            // A merge reports an unreadable key as one that differs, and names no attempt.
            let is_doubt = out.starts_with(b"-IOERR") || out == b"*1\r\n$7\r\ndiffers\r\n";
            let is_refused = out.starts_with(b"-MISCONF");
            if is_doubt {
                env.coverage.doubts += 1;
                env.note_doubt(format!("{} gets IOERR", request.command.key));
            }
            if is_doubt || is_refused {
                self.requests.pop_front();
                continue;
            }
            let read_index = self.role.require_read_index(depends_on, appended);
            let confirmed = self.role.confirmed_read_index();
            assert!(
                read_index.is_none_or(|index| index > confirmed),
                "the read index was confirmed before the request"
            );
            let epoch = self.engine.epoch().number;
            let is_deposed = env.pair.is_none() && epoch < env.topology().register.epoch;
            env.coverage.deposed_requests += u64::from(is_deposed);
            env.executed.push((request.id, command));
            let mut decoder = ReplyDecoder::new();
            decoder.push(&out);
            let value = decoder.next().ok().flatten().expect("the engine has replied");
            self.waiting.push(Reply {
                value,
                request: self.requests.pop_front().expect("the loop has checked it"),
                epoch,
                appended: self.engine.appended(),
                depends_on,
                read_index: read_index.filter(|_| !env.lacks(Rule::ConfirmReads)).unwrap_or(0),
            });
        }
    }

    /// Like a real connection, this ignores the role. A reply that a former primary has not dropped leaves here.
    pub(super) fn release_replies(&mut self) {
        let (barrier, confirmed) = (self.engine.barrier(), self.role.confirmed_read_index());
        let is_released = |reply: &mut Reply| reply.depends_on <= barrier && reply.read_index <= confirmed;
        self.released.extend(self.waiting.extract_if(.., is_released));
    }
}
