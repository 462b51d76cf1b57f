//! One user: its rules, and the check of a call against them.

use std::collections::BTreeSet;

use idem_protocol::command::{self, CommandId, Flags, Route};
use idem_protocol::resp::Args;

use super::command_set::{CommandSet, routes};
use super::denials::{Denial, Reason};
use super::passwords::{Digest, Passwords};
use super::patterns::{Access, Patterns, SYNTAX_ERROR, word};

/// The user of a connection that has not named one.
pub const DEFAULT_USER: &str = "default";

const NAME_BYTES_MAX: usize = 256;

/// Each has the password `CHANGE-NAME` there. The server may know only a digest, so it cannot look for `CHANGE-`.
const USERS_IN_GUIDES: [&str; 7] = [
    "editor",
    "gateway",
    "mail-oncall",
    "monitoring",
    "operator",
    "payments",
    "replica",
];

const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have \
                              any effect. Try 'resetkeys' to start with an empty list of patterns";

const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not \
                                  have any effect. Try 'resetchannels' to start with an empty list of channels";

/// A name with its passwords and permissions.
#[derive(Clone, Debug)]
pub struct User {
    name: String,
    is_enabled: bool,
    /// This flag concerns Redis's RESTORE and has no effect here. Files that Redis wrote contain it.
    sanitizes_payload: bool,
    passwords: Passwords,
    commands: CommandSet,
    keys: Patterns,
    channels: Patterns,
}

impl User {
    /// A disabled user without passwords and permissions.
    ///
    /// # Errors
    /// The users file could not hold the name.
    pub fn new(name: &[u8]) -> Result<User, &'static str> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || std::str::from_utf8(name).is_err() {
            return Err("Usernames must have 1 to 256 bytes of UTF-8");
        }
        let name = word(name).ok_or("Usernames can't contain spaces or null characters")?;
        Ok(User::with_everything(name, false))
    }

    /// `on nopass ~* &* +@all` if `is_granted`, otherwise the opposite.
    pub(super) fn with_everything(name: &str, is_granted: bool) -> User {
        User {
            name: name.to_owned(),
            is_enabled: is_granted,
            sanitizes_payload: true,
            passwords: Passwords::new(is_granted),
            commands: CommandSet::new(is_granted),
            keys: Patterns::new(is_granted),
            channels: Patterns::new(is_granted),
        }
    }

    /// The case-sensitive name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Applies one rule.
    ///
    /// # Errors
    /// The rule is invalid. The text does not quote it.
    pub fn apply(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        match rule {
            b"~*" => self.apply_keyword(b"allkeys"),
            b"&*" => self.apply_keyword(b"allchannels"),
            [b'>', password @ ..] => self.passwords.add(Digest::of(password)),
            [b'<', password @ ..] => self.passwords.remove(Digest::of(password)),
            [b'#', digits @ ..] => self.passwords.add(Digest::parse(digits)?),
            [b'!', digits @ ..] => self.passwords.remove(Digest::parse(digits)?),
            [b'+', target @ ..] => self.commands.apply(true, target),
            [b'-', target @ ..] => self.commands.apply(false, target),
            [b'~' | b'%', ..] if self.keys.is_full => Err(AFTER_ALL_KEYS),
            [b'~', pattern @ ..] => self.keys.add(pattern, Access::FULL),
            [b'%', rest @ ..] => {
                let tilde = rest.iter().position(|byte| *byte == b'~').ok_or(SYNTAX_ERROR)?;
                let access = Access::parse(&rest[..tilde]).ok_or(SYNTAX_ERROR)?;
                self.keys.add(&rest[tilde + 1..], access)
            }
            [b'&', ..] if self.channels.is_full => Err(AFTER_ALL_CHANNELS),
            [b'&', pattern @ ..] => self.channels.add(pattern, Access::FULL),
            [b'(', ..] => Err("Selectors are not supported. Create a second user instead"),
            _ => self.apply_keyword(&rule.to_ascii_lowercase()),
        }
    }

    fn apply_keyword(&mut self, keyword: &[u8]) -> Result<(), &'static str> {
        match keyword {
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"nopass" => self.passwords = Passwords::new(true),
            b"resetpass" => self.passwords = Passwords::new(false),
            b"allkeys" => self.keys = Patterns::new(true),
            b"resetkeys" => self.keys = Patterns::new(false),
            b"allchannels" => self.channels = Patterns::new(true),
            b"resetchannels" => self.channels = Patterns::new(false),
            b"allcommands" => self.commands = CommandSet::new(true),
            b"nocommands" => self.commands = CommandSet::new(false),
            b"sanitize-payload" => self.sanitizes_payload = true,
            b"skip-sanitize-payload" => self.sanitizes_payload = false,
            b"reset" => *self = User::with_everything(&self.name, false),
            b"clearselectors" | b"" => {}
            _ => return Err(SYNTAX_ERROR),
        }
        Ok(())
    }

    pub(super) fn accepts(&self, password: Digest) -> bool {
        self.passwords.accepts(password) && self.is_enabled
    }

    /// A user that is `off` can have no connection and no link.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Whether a login succeeds with any password.
    pub(super) fn is_open(&self) -> bool {
        self.is_enabled && self.passwords.accepts_any
    }

    /// Whether this is `default`, and a login succeeds without a password or with the empty one.
    pub(crate) fn is_unprotected_default(&self) -> bool {
        self.name == DEFAULT_USER && self.accepts(Digest::of(b""))
    }

    /// Whether a login succeeds with a password from the guides. A copied line may have a new name and the old password.
    pub(super) fn has_placeholder_password(&self) -> bool {
        let mut names = USERS_IN_GUIDES.into_iter().chain([self.name.as_str()]);
        !self.is_open() && names.any(|name| self.accepts(Digest::of(format!("CHANGE-{name}").as_bytes())))
    }

    /// If true, [`User::check`] accepts every call.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.commands.is_full() && self.keys.is_full && self.channels.is_full
    }

    /// Checks a call without allocating.
    ///
    /// # Errors
    /// The command, or else the first key or channel, that the user may not use.
    pub fn check<'a>(&self, route: Route, args: Args<'a>) -> Result<(), Denial<'a>> {
        let deny =
            |reason, object: Option<&'a [u8]>| object.map_or(Ok(()), |object| Err(Denial { reason, object }));
        // A rule for DEPLOYMENT could only keep a client from checking its server.
        let needs_no_rule =
            || route.flags().contains(Flags::NO_AUTH) || route.spec.id == CommandId::Deployment;
        if !self.commands.contains(route) && !needs_no_rule() {
            return deny(Reason::Command, Some(route.full_name().as_bytes()));
        }
        let is_pattern = match route.spec.id {
            CommandId::Subscribe => false,
            CommandId::Psubscribe => true,
            _ if self.keys.is_full => return Ok(()),
            _ => {
                let needed = Access::needed(route, args);
                let mut keys = command::keys(route.spec, args);
                return deny(Reason::Key, keys.find(|key| !self.keys.allows(key, needed)));
            }
        };
        let mut names = args.tail(1).iter();
        deny(
            Reason::Channel,
            names.find(|name| !self.may_use(is_pattern, name)),
        )
    }

    /// Whether the user's key patterns let it read `key`.
    pub(crate) fn may_read(&self, key: &[u8]) -> bool {
        self.keys.allows(key, Access::READ)
    }

    /// Whether the user may use a channel, or subscribe to a pattern.
    pub(crate) fn may_use(&self, is_pattern: bool, name: &[u8]) -> bool {
        if is_pattern {
            self.channels.contains(name)
        } else {
            self.channels.allows(name, Access::FULL)
        }
    }

    /// Whether `ACL LIST` would show the user all password digests.
    pub(crate) fn may_list_users(&self) -> bool {
        self.may_run(CommandId::Acl, Some("list"))
    }

    /// Whether the user is on, and could raise `maxclients`.
    pub(crate) fn may_configure(&self) -> bool {
        self.is_enabled && self.may_run(CommandId::Config, Some("set"))
    }

    /// Whether the user may stay connected above `maxclients`. Applications share `default`.
    pub(crate) fn is_operator(&self) -> bool {
        self.name != DEFAULT_USER && self.may_configure()
    }

    /// Whether the user is on, and has `+idemrepl`.
    pub(crate) fn may_link(&self) -> bool {
        self.is_enabled && self.may_run(CommandId::Idemrepl, None)
    }

    /// Whether the user has `+idemscan` and `+nodes`, which idemctl needs to resolve many keys.
    pub(crate) fn may_resolve_in_bulk(&self) -> bool {
        self.may_run(CommandId::Idemscan, None) && self.may_run(CommandId::Nodes, None)
    }

    /// Which of the commands that `idemctl status` suggests the user may run: those that only `read`, also those that `resolve`
    /// operations, or also those that `administer` the servers.
    pub(crate) fn tool_rights(&self) -> &'static str {
        let administration = [
            (CommandId::Config, Some("set")),
            (CommandId::Failover, None),
            (CommandId::Horizon, Some("clear")),
            (CommandId::Idemmerge, None),
            (CommandId::Nodes, Some("add")),
            (CommandId::Replicaof, None),
            (CommandId::Shards, Some("merge")),
        ];
        if !self.may_run(CommandId::Idemscan, None) || !self.may_run(CommandId::Idem, Some("complete")) {
            "read"
        } else if administration
            .iter()
            .all(|(id, subcommand)| self.may_run(*id, *subcommand))
        {
            "administer"
        } else {
            "resolve"
        }
    }

    fn may_run(&self, id: CommandId, subcommand: Option<&str>) -> bool {
        let spec = command::spec(id);
        let subcommand = subcommand.and_then(|name| spec.subcommand(name.as_bytes()));
        self.commands.contains(Route { spec, subcommand })
    }

    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static str> {
        let flags = [
            (self.is_enabled, "on"),
            (!self.is_enabled, "off"),
            (self.passwords.accepts_any, "nopass"),
            (self.sanitizes_payload, "sanitize-payload"),
            (!self.sanitizes_payload, "skip-sanitize-payload"),
        ];
        flags
            .into_iter()
            .filter_map(|(is_set, name)| is_set.then_some(name))
    }

    pub(crate) fn password_hashes(&self) -> impl Iterator<Item = String> {
        self.passwords.hashes()
    }

    /// The rules for commands, keys and channels.
    pub(crate) fn permissions(&self) -> [String; 3] {
        [
            self.commands.to_string(),
            self.keys.rules('~'),
            self.channels.rules('&'),
        ]
    }

    /// The user's rights and its number of passwords. Unlike in [`User::line`], the order of the rules does not matter.
    pub(crate) fn rights(&self) -> String {
        let routes = routes()
            .filter(|route| self.commands.contains(*route))
            .map(|route| route.full_name());
        let [_, keys, channels] = self.permissions();
        let patterns = BTreeSet::from_iter(keys.split(' ').chain(channels.split(' ')));
        let mut words: Vec<&str> = self.flags().chain(routes).collect();
        words.extend(patterns);
        format!(
            "{} {} {}",
            self.name,
            self.password_hashes().count(),
            words.join(" ")
        )
    }

    /// The user's line in `ACL LIST` and in the users file.
    pub(crate) fn line(&self) -> String {
        let [commands, keys, channels] = self.permissions();
        let mut words = vec![format!("user {}", self.name)];
        words.extend(self.flags().map(String::from));
        words.extend(self.password_hashes().map(|hash| format!("#{hash}")));
        let reset = if self.channels.is_full {
            ""
        } else {
            "resetchannels"
        };
        words.extend([keys, reset.to_owned(), channels, commands]);
        words.retain(|word| !word.is_empty());
        words.join(" ")
    }
}
