//! One step of IDEMSCAN, on the primary or on each shard's primary in turn.
//!
//! A replica answers IDEMSCAN too, and no node redirects it. A scan therefore begins by finding the primaries again. Otherwise a
//! process that only sweeps would never notice a switchover or a new shard.

use std::sync::PoisonError;

use redis::Cmd;

use super::RedisStore;
use super::link::Target;
use crate::commands::{reply, request};
use crate::error::Error;
use crate::routing::Routing;
use crate::scan::{ScanCursor, ScanPage};

impl RedisStore {
    pub(super) async fn scan(
        &self,
        key_prefix: &[u8],
        name: &[u8],
        cursor: ScanCursor,
    ) -> Result<ScanPage, Error> {
        if cursor == ScanCursor::default() {
            self.doubt_primaries();
        }
        let cmd = request::scan_abandoned(cursor.position, key_prefix, name);
        match &self.shared.target {
            Target::Shards(routing) => self.scan_shard(routing, cursor.slot, &cmd).await,
            _ => reply::parse_scan(self.route(&cmd).await?.into_value()?, cursor.slot),
        }
    }

    async fn scan_shard(&self, routing: &Routing, slot: u16, cmd: &Cmd) -> Result<ScanPage, Error> {
        let answer = self.send_to_shard(routing, slot, cmd).await?;
        let mut page = reply::parse_scan(answer.into_value()?, slot)?;
        if page.next.is_none() {
            page.next = routing
                .next_shard(slot)
                .map(|slot| ScanCursor { slot, position: 0 });
        }
        Ok(page)
    }

    fn doubt_primaries(&self) {
        match &self.shared.target {
            Target::Server(_) => {}
            Target::Cluster(..) => {
                let links = self.shared.links.lock().unwrap_or_else(PoisonError::into_inner);
                // A command in flight keeps its connection open until the reply.
                links.iter().for_each(|(_, link)| link.mark_lost());
            }
            Target::Shards(routing) => routing.suspect_slot(0),
        }
    }
}
