//! The names that one crate writes, and other crates must recognize.

/// The file in which a cluster node keeps its votes.
pub const RAFT_NAME: &str = "raft";
/// That file while it is being replaced.
pub const RAFT_TEMPORARY: &str = "raft.tmp";
/// The directory in which a replica or a backup builds a full copy.
pub const NEXT_NAME: &str = "next";

/// The name of idemctl's connections. The server logs each of their IDEM writes.
pub const TOOL_NAME: &str = "idemctl";
