//! The types of the command table's rows.

use super::flags::{Categories, Flags};
use crate::resp::Args;

/// Identifies a command. The variants are in table order. Their values are not persisted and may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
#[expect(missing_docs, reason = "the table documents each command")]
pub enum CommandId {
    Horizon,
    Idem,
    Idemmerge,
    Idemscan,
    Limit,
    Once,
    Decr,
    Decrby,
    Get,
    Incr,
    Incrby,
    Mget,
    Psetex,
    Set,
    Setex,
    Setnx,
    Strlen,
    Del,
    Exists,
    Expire,
    Expireat,
    Expiretime,
    Keys,
    Persist,
    Pexpire,
    Pexpireat,
    Pexpiretime,
    Pttl,
    Scan,
    Ttl,
    Type,
    Unlink,
    Hget,
    Hgetall,
    Hset,
    Auth,
    Client,
    Deployment,
    Echo,
    Hello,
    Ping,
    Quit,
    Reset,
    Select,
    Asking,
    Cluster,
    Readonly,
    Readwrite,
    Psubscribe,
    Punsubscribe,
    Subscribe,
    Unsubscribe,
    Acl,
    Bgsave,
    Command,
    Compact,
    Config,
    Dbsize,
    Debug,
    Flushall,
    Flushdb,
    Info,
    Lastsave,
    Role,
    Save,
    Shutdown,
    Time,
    Idemrepl,
    Replicaof,
    Replicas,
    Slaveof,
    Failover,
    Nodes,
    Sentinel,
    Shards,
    Discard,
    Exec,
    Multi,
    Unwatch,
    Watch,
}

/// One subcommand or action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the table documents each subcommand")]
pub enum SubcommandId {
    HorizonClear,
    HorizonDownSince,
    HorizonHelp,
    HorizonRaise,
    HorizonSet,
    IdemBegin,
    IdemComplete,
    IdemAbort,
    IdemExtend,
    IdemHelp,
    IdemInspect,
    ClientGetname,
    ClientHelp,
    ClientId,
    ClientInfo,
    ClientKill,
    ClientList,
    ClientPause,
    ClientSetinfo,
    ClientSetname,
    ClientUnpause,
    ClusterCountkeysinslot,
    ClusterHelp,
    ClusterInfo,
    ClusterKeyslot,
    ClusterMyid,
    ClusterMyshardid,
    ClusterNodes,
    ClusterShards,
    ClusterSlots,
    AclCat,
    AclDeluser,
    AclDryrun,
    AclGetuser,
    AclHelp,
    AclList,
    AclLoad,
    AclLog,
    AclSave,
    AclSetuser,
    AclUsers,
    AclWhoami,
    CommandCount,
    CommandDocs,
    CommandGetkeys,
    CommandHelp,
    CommandInfo,
    ConfigGet,
    ConfigHelp,
    ConfigResetstat,
    ConfigSet,
    NodesAdd,
    NodesHelp,
    NodesRemove,
    SentinelGetMasterAddrByName,
    SentinelHelp,
    SentinelMaster,
    SentinelMasters,
    SentinelReplicas,
    SentinelSentinels,
    SentinelSlaves,
    ShardsAdopt,
    ShardsCreate,
    ShardsHelp,
    ShardsMerge,
    ShardsMove,
    ShardsState,
}

/// The positions of a command's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeySpec {
    /// The argument with the first key (the name is argument 0); 0 when the command has none.
    pub first: u16,
    /// The argument with the last key; negative counts from the end, -1 is the last argument.
    pub last: i16,
    /// The access flags that `COMMAND` reports: `RO`, `RW`, `OW` or `RM`, then details.
    pub access: &'static [&'static str],
}

impl KeySpec {
    /// No keys.
    pub const NONE: KeySpec = KeySpec {
        first: 0,
        last: 0,
        access: &[],
    };

    /// One key, argument 1.
    pub const fn one(access: &'static [&'static str]) -> KeySpec {
        KeySpec {
            first: 1,
            last: 1,
            access,
        }
    }

    /// Every argument is a key.
    pub const fn all(access: &'static [&'static str]) -> KeySpec {
        KeySpec {
            first: 1,
            last: -1,
            access,
        }
    }
}

/// The metadata of one command.
#[derive(Debug)]
pub struct CommandSpec {
    /// The command's id.
    pub id: CommandId,
    /// Lower case, as Redis prints names.
    pub name: &'static str,
    /// The argument count including the name; a negative number is a minimum.
    pub arity: i16,
    /// See [`Flags`].
    pub flags: Flags,
    /// See [`KeySpec`].
    pub keys: KeySpec,
    /// See [`Categories`].
    pub categories: Categories,
    /// A one-line description.
    pub summary: &'static str,
    /// The command family, such as `string`. COMMAND DOCS reports it as `group`.
    pub family: &'static str,
    /// The arguments, for help texts: `[a]` is optional, and `<a | b>` is a choice.
    pub syntax: &'static str,
    /// Redis's tips for routing the command among shards.
    pub tips: &'static [&'static str],
    /// Whether the command may join an open commit group. Every other command closes the group first.
    ///
    /// A command qualifies if it is frequent, touches one key, and does bounded work apart from copying its arguments
    /// and reply. The write flag does not decide this. A `GET` that closed the group would cause extra syncs, and a
    /// `FLUSHALL` that joined would delay the whole group.
    pub joins_group: bool,
    /// The index of the subcommand argument: 1 for ordinary containers, 2 for IDEM, 0 without subcommands.
    pub subcommand_at: u8,
    /// Subcommands or actions, by name.
    pub subcommands: &'static [SubcommandSpec],
}

/// The metadata of one subcommand. Other properties come from the container.
#[derive(Debug)]
pub struct SubcommandSpec {
    /// The subcommand's id.
    pub id: SubcommandId,
    /// `container|name` in lower case, as listings, error texts and ACL rules spell it.
    pub full_name: &'static str,
    /// The argument count of the whole command including its name; a negative number is a minimum.
    pub arity: i16,
    /// See [`Flags`].
    pub flags: Flags,
    /// The access flags of the container's keys. [`KeySpec::NONE`] inherits the container's flags.
    pub keys: KeySpec,
    /// See [`Categories`].
    pub categories: Categories,
    /// A one-line description.
    pub summary: &'static str,
    /// The arguments after the subcommand's name.
    pub syntax: &'static str,
    /// As in [`CommandSpec`].
    pub tips: &'static [&'static str],
}

impl CommandSpec {
    /// Whether `count` arguments, including the name, satisfy the arity.
    pub fn arity_ok(&self, count: usize) -> bool {
        arity_ok(self.arity, count)
    }

    /// Whether the command sends one reply per channel or pattern.
    pub fn has_many_replies(&self) -> bool {
        matches!(
            self.id,
            CommandId::Subscribe | CommandId::Unsubscribe | CommandId::Psubscribe | CommandId::Punsubscribe
        )
    }

    /// Whether this is a container of subcommands or actions.
    pub fn is_container(&self) -> bool {
        !self.subcommands.is_empty()
    }

    /// Looks up a subcommand by name, ignoring case.
    #[inline(always)]
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static SubcommandSpec> {
        // The container's length gives the offset, so that IDEM's path needs no search for the bar.
        let start = self.name.len() + 1;
        self.subcommands
            .iter()
            .find(|sub| is_named(&sub.full_name[start..], name))
    }

    /// The key positions of this command, or of its subcommand `sub`.
    pub fn keys_of(&self, sub: Option<&'static SubcommandSpec>) -> &KeySpec {
        match sub {
            Some(sub) if sub.keys.first != 0 => &sub.keys,
            _ => &self.keys,
        }
    }

    /// The subcommand argument of `args`, if this is a container and the argument exists.
    #[inline(always)]
    pub fn subcommand_word<'a>(&self, args: Args<'a>) -> Option<&'a [u8]> {
        if self.is_container() {
            // `IDEM HELP` has no key before its action.
            let help = || args.get(1).filter(|word| is_named("help", word));
            args.get(usize::from(self.subcommand_at)).or_else(help)
        } else {
            None
        }
    }
}

/// Compares a name of the table, which is in lower case, with a client's word in any case.
#[inline]
pub(super) fn is_named(name: &str, word: &[u8]) -> bool {
    name.len() == word.len() && name.bytes().zip(word).all(|(a, b)| a == b.to_ascii_lowercase())
}

impl SubcommandSpec {
    /// The name without the container.
    pub fn name(&self) -> &'static str {
        self.full_name.split_once('|').map_or("", |(_, name)| name)
    }

    /// Whether `count` arguments, including the command's name, satisfy the arity.
    pub fn arity_ok(&self, count: usize) -> bool {
        arity_ok(self.arity, count)
    }
}

fn arity_ok(arity: i16, count: usize) -> bool {
    let bound = usize::from(arity.unsigned_abs());
    if arity < 0 { count >= bound } else { count == bound }
}
