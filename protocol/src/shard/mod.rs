//! The formats of sharding: the ownership record, and the messages between shards.
//!
//! * A **shard** is one node or one cluster. Its id is its cluster id.
//! * The [`Layout`] is what a shard knows about all shards. Layouts merge in any order, and none makes a shard an owner.
//! * The [`Ownership`] record holds the shard's own slots, its open move and its layout.

mod codec;
mod layout;
mod message;
mod ownership;
mod slot_set;
mod slot_table;

pub use codec::ShardError;
pub use layout::{Layout, SHARDS_MAX, ShardEntry, ShardNode, Standing};
pub use message::{FRAME_PREFIX_BYTES, Hint, ShardMessage};
pub use ownership::{Change, Move, MoveId, MoveStep, Ownership};
pub use slot_set::SlotSet;
pub use slot_table::{Assignment, SlotTable};

/// Identifies a shard.
pub type ShardId = crate::ClusterId;
