//! A minimal cluster client.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use idem_protocol::resp::value::Value;

use crate::nodes::{redirect, text};
use crate::process::{Client, ClientError, IdemdOptions};
use crate::wait::wait_until;

/// Sends each command to the node that has answered last, and follows its redirects.
pub struct Router {
    addresses: Vec<SocketAddr>,
    options: IdemdOptions,
    connections: BTreeMap<SocketAddr, Client>,
    current: SocketAddr,
}

impl Router {
    pub(super) fn new(addresses: Vec<SocketAddr>, options: IdemdOptions) -> Router {
        Router {
            current: addresses[0],
            addresses,
            options,
            connections: BTreeMap::new(),
        }
    }

    /// Sends one command once. `None` if the node takes no connection.
    fn send(&mut self, node: SocketAddr, args: &[&[u8]]) -> Option<Result<Value, ClientError>> {
        let mut client = self
            .connections
            .remove(&node)
            .or_else(|| self.options.connect(node).ok())?;
        Some(
            client
                .call(args)
                .inspect(|_| _ = self.connections.insert(node, client)),
        )
    }

    /// Repeats a command until the owner of its key answers. A repetition must be harmless.
    #[track_caller]
    pub fn call(&mut self, args: &[&[u8]]) -> Value {
        let mut answer = None;
        let mut tried = 0;
        wait_until("a shard answers", || {
            for _ in 0..3 {
                let next = match self.send(self.current, args) {
                    Some(Ok(Value::Error(error)))
                        if ["MOVED", "CLUSTERDOWN", "NOREPLICAS", "LOADING"]
                            .iter()
                            .any(|code| error.starts_with(code)) =>
                    {
                        redirect(&error).inspect(|next| assert_ne!(*next, self.current, "{error}"))
                    }
                    Some(Ok(reply)) => return answer.replace(reply).is_none(),
                    _ => None,
                };
                tried += usize::from(next.is_none());
                self.current = next.unwrap_or(self.addresses[tried % self.addresses.len()]);
            }
            false
        });
        answer.expect("the wait has ended")
    }

    /// Like [`Router::call`], with words and a reply as text.
    #[track_caller]
    pub fn ask(&mut self, words: &str) -> String {
        text(&self.call(&Vec::from_iter(words.split(' ').map(str::as_bytes))))
    }
}
