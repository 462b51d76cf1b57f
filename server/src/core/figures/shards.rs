//! The section `Cluster`. As in Redis, it is about shards.

use idem_engine::Node;

use crate::core::State;
use crate::stats::Page;

pub(super) fn cluster(page: &mut Page, state: &State, node: &Node) {
    page.field("cluster_enabled", u8::from(state.config.options().shard));
    let Some(shard) = state.sharding.as_ref().map(|sharding| &sharding.shard) else {
        return;
    };
    let rows = shard.rows();
    let down = rows.iter().filter(|row| !row.nodes[0].is_serving);
    let open = shard.machine().record().and_then(|record| record.open.as_ref());
    page.field("shard_id", shard.hint().shard);
    page.field("shard_slots", shard.owned_slots())
        .gauge("idem_shard_slots", "Slots that this shard owns.");
    page.field("shard_slots_down", down.map(|row| row.slots.len()).sum::<usize>())
        .gauge(
            "idem_shard_slots_down",
            "Slots of all shards whose primary this node does not see serving.",
        );
    page.field("shard_foreign_keys", node.keyspace().foreign_len())
        .gauge(
            "idem_shard_foreign_keys",
            "Keys of slots that this shard does not own.",
        );
    page.field("shard_move", open.map_or("none", |open| open.step.name()));
    page.value(open.is_some())
        .gauge("idem_shard_moving", "1 while this shard takes part in a move.");
    if page.is_info() {
        page.field("shard_disk_room_bytes", state.store.room_bytes());
        if let Some(bytes) = node.import_room_bytes() {
            page.field("shard_memory_room_bytes", bytes);
        }
    }
}
