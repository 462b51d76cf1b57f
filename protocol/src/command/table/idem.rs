//! HORIZON, IDEM, IDEMMERGE, IDEMSCAN, LIMIT and ONCE.

use super::defaults::{ADMIN_BASE, ADMIN_SUBCOMMAND, BASE, SUBCOMMAND, access};
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

pub(super) const HORIZON: CommandSpec = CommandSpec {
    id: CommandId::Horizon,
    name: "horizon",
    arity: -1,
    flags: Flags::READONLY,
    categories: Categories::READ.with(Categories::FAST),
    summary: "Returns the age of the horizon in milliseconds, or null. The log may be incomplete before that time.",
    family: "idempotency",
    subcommand_at: 1,
    subcommands: &[
        HORIZON_CLEAR,
        HORIZON_DOWN_SINCE,
        HORIZON_HELP,
        HORIZON_RAISE,
        HORIZON_SET,
    ],
    ..BASE
};

/// Not in @write, because a worker that lowers the horizon could run lost operations again.
const HORIZON_CLEAR: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::HorizonClear,
    full_name: "horizon|clear",
    flags: Flags::WRITE,
    summary: "Declares that the log has lost no record.",
    ..ADMIN_SUBCOMMAND
};

const HORIZON_DOWN_SINCE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::HorizonDownSince,
    full_name: "horizon|downsince",
    arity: 3,
    summary: "Lowers the horizon of an outage that began this many milliseconds ago to a minute after that start.",
    syntax: "age-ms",
    ..HORIZON_CLEAR
};

const HORIZON_HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::HorizonHelp,
    full_name: "horizon|help",
    summary: "Prints this help.",
    ..SUBCOMMAND
};

const HORIZON_RAISE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::HorizonRaise,
    full_name: "horizon|raise",
    arity: 3,
    summary: "Raises the horizon to this time of the server's clock, unless it is later already. walctl merge sends it.",
    syntax: "unix-ms",
    ..HORIZON_CLEAR
};

const HORIZON_SET: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::HorizonSet,
    full_name: "horizon|set",
    arity: 3,
    summary: "Sets the horizon to this many milliseconds ago. BEGIN with AGE lets no older, unknown operation run unchecked.",
    syntax: "age-ms",
    ..HORIZON_CLEAR
};

/// The action is argument 2; see [`crate::command`].
pub(super) const IDEM: CommandSpec = CommandSpec {
    id: CommandId::Idem,
    name: "idem",
    arity: -3,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    keys: KeySpec::one(&["RW", "access", "update"]),
    // Neither @fast nor @slow, so that an ACL rule about speed cannot disable IDEM.
    categories: Categories::WRITE,
    summary: "Runs an operation at most once: begins, extends, completes, aborts or inspects its record.",
    family: "idempotency",
    syntax: "key <BEGIN fingerprint owner ttl-ms [HOLD hold-ms] [KEEP] [SLIDING] [AGE age-ms] [REPEAT repeat-ms] [RETRYABLE] [FENCE] [NAME name] [NOTE note] | COMPLETE fingerprint owner result | ABORT fingerprint owner | EXTEND fingerprint owner <HOLD hold-ms | TTL ttl-ms> | INSPECT>",
    joins_group: true,
    subcommand_at: 2,
    subcommands: &[ABORT, BEGIN, COMPLETE, EXTEND, HELP, INSPECT],
    ..BASE
};

const BEGIN: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::IdemBegin,
    full_name: "idem|begin",
    arity: -6,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    categories: Categories::WRITE,
    summary: "Replies acquired, pending, abandoned, completed or conflict. KEEP needs HOLD, and SLIDING, AGE and REPEAT need KEEP.",
    syntax: "fingerprint owner ttl-ms [HOLD hold-ms] [KEEP] [SLIDING] [AGE age-ms] [REPEAT repeat-ms] [RETRYABLE] [FENCE] [NAME name] [NOTE note]",
    ..SUBCOMMAND
};

const COMPLETE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::IdemComplete,
    full_name: "idem|complete",
    arity: 6,
    // No DENYOOM: the work has already run, so the server stores its result even above the memory limit.
    flags: Flags::WRITE,
    categories: Categories::WRITE,
    summary: "Stores the owner's result until the record's deadline, or after KEEP, for the TTL from now.",
    syntax: "fingerprint owner result",
    ..SUBCOMMAND
};

const ABORT: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::IdemAbort,
    full_name: "idem|abort",
    arity: 5,
    // No DENYOOM: the action frees memory.
    flags: Flags::WRITE,
    categories: Categories::WRITE,
    summary: "Removes the owner's pending record, so that another attempt can acquire the operation.",
    syntax: "fingerprint owner",
    ..SUBCOMMAND
};

const EXTEND: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::IdemExtend,
    full_name: "idem|extend",
    arity: 7,
    // No DENYOOM: the record keeps its size, and a refusal would make running work look abandoned.
    flags: Flags::WRITE,
    categories: Categories::WRITE,
    summary: "Renews the hold of the owner's pending record, or keeps that record longer. Times only grow.",
    syntax: "fingerprint owner <HOLD hold-ms | TTL ttl-ms>",
    ..SUBCOMMAND
};

const HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::IdemHelp,
    full_name: "idem|help",
    arity: 2,
    // The category of the other actions, so that a rule that allows them also allows their help.
    categories: Categories::WRITE,
    summary: "Prints this help. Send it without a key.",
    ..SUBCOMMAND
};

const INSPECT: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::IdemInspect,
    full_name: "idem|inspect",
    arity: 3,
    flags: Flags::READONLY,
    keys: KeySpec::one(access::READ),
    // Both `+@read` and `+@write` allow the action.
    categories: Categories::READ.with(Categories::WRITE),
    summary: "Shows the key's record: state, fingerprint, owner, deadline, size of the result, hold, creation time.",
    ..SUBCOMMAND
};

/// Not in @write, because a worker could store a result for an operation that it has never acquired.
pub(super) const IDEMMERGE: CommandSpec = CommandSpec {
    id: CommandId::Idemmerge,
    name: "idemmerge",
    arity: -4,
    // With DENYOOM, a merge stops where BEGIN does, and leaves the space for completions to the running operations.
    flags: Flags::WRITE.with(Flags::DENYOOM),
    keys: KeySpec::one(access::READ_UPDATE),
    summary: "Stores an IDEM record from another copy of the data, unless the server knows as much.",
    family: "idempotency",
    syntax: "key deadline-ms record [SUPERSEDE owner]",
    joins_group: true,
    ..ADMIN_BASE
};

pub(super) const IDEMSCAN: CommandSpec = CommandSpec {
    id: CommandId::Idemscan,
    name: "idemscan",
    arity: -2,
    flags: Flags::READONLY,
    categories: Categories::READ.with(Categories::SLOW),
    summary: "Iterates over the pending operations of the database whose keys the user may read.",
    family: "idempotency",
    syntax: "cursor [MATCH pattern] [NAME name] [COUNT count] [ABANDONED]",
    tips: super::generic::SCAN.tips,
    ..BASE
};

/// Joins a commit group: it writes one small record for one key.
pub(super) const LIMIT: CommandSpec = CommandSpec {
    id: CommandId::Limit,
    name: "limit",
    arity: -4,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    keys: KeySpec::one(&["RW", "access", "update"]),
    categories: Categories::WRITE.with(Categories::FAST),
    summary: "Applies a rate limit with a fixed window, a sliding window or a token bucket.",
    family: "idempotency",
    syntax: "key max window-ms [SLIDING | TOKENS | TOKENS COST cost] [WITHRETRY]",
    joins_group: true,
    ..BASE
};

/// Joins a commit group for the same reason as LIMIT.
pub(super) const ONCE: CommandSpec = CommandSpec {
    id: CommandId::Once,
    name: "once",
    arity: 3,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    keys: KeySpec::one(&["RW", "access", "update"]),
    categories: Categories::WRITE.with(Categories::FAST),
    summary: "Returns 1 to the first caller, and 0 to all later callers until the key expires.",
    family: "idempotency",
    syntax: "key ttl-ms",
    joins_group: true,
    ..BASE
};
