//! Command flags and ACL categories. Their names and print order match Redis.

/// Defines a set of named bits: constants, union, membership, iteration over names, `Display` as a list.
macro_rules! bit_set {
    ($(#[$doc:meta])* $name:ident($bits:ty) { $($(#[$bit_doc:meta])* $constant:ident = $bit:expr, $text:expr;)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
        pub struct $name($bits);

        impl $name {
            /// The empty set.
            pub const NONE: $name = $name(0);
            $($(#[$bit_doc])* pub const $constant: $name = $name(1 << $bit);)*

            /// Every member with its name, in the order of printing.
            pub const ALL: &'static [($name, &'static str)] = &[$(($name::$constant, $text)),*];

            /// The union of both sets.
            #[must_use]
            pub const fn with(self, other: $name) -> $name {
                $name(self.0 | other.0)
            }

            /// Whether everything in `other` is in this set.
            pub const fn contains(self, other: $name) -> bool {
                self.0 & other.0 == other.0
            }

            /// Whether anything in `other` is in this set.
            pub const fn intersects(self, other: $name) -> bool {
                self.0 & other.0 != 0
            }

            /// The names of the members, in the order of printing.
            pub fn names<'a>(self) -> impl Iterator<Item = &'a str> {
                $name::ALL.iter().filter(move |(member, _)| self.contains(*member)).map(|(_, name)| *name)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                for (index, name) in self.names().enumerate() {
                    let separator = if index == 0 { "" } else { " " };
                    write!(f, "{separator}{name}")?;
                }
                Ok(())
            }
        }
    };
}

bit_set! {
    /// Those of Redis's flags that this server or a client library acts on.
    Flags(u32) {
        /// May change data.
        WRITE = 0, "write";
        /// Only reads data.
        READONLY = 1, "readonly";
        /// Can increase memory use, so the server rejects it at the memory limit.
        DENYOOM = 2, "denyoom";
        /// Subscribes or unsubscribes. redis-py routes such a command by its channels.
        PUBSUB = 3, "pubsub";
        /// Allowed before login.
        NO_AUTH = 4, "no_auth";
    }
}

bit_set! {
    /// ACL categories. Includes Redis categories without any command here, so that a rule such as `-@geo` stays valid.
    Categories(u32) {
        /// Keys of any type.
        KEYSPACE = 0, "@keyspace";
        /// Reads data.
        READ = 1, "@read";
        /// Changes data.
        WRITE = 2, "@write";
        /// Sets.
        SET = 3, "@set";
        /// Sorted sets.
        SORTED_SET = 4, "@sortedset";
        /// Lists.
        LIST = 5, "@list";
        /// Hashes.
        HASH = 6, "@hash";
        /// Strings.
        STRING = 7, "@string";
        /// Bitmaps.
        BITMAP = 8, "@bitmap";
        /// Cardinality estimates.
        HYPERLOGLOG = 9, "@hyperloglog";
        /// Geospatial indexes.
        GEO = 10, "@geo";
        /// Streams.
        STREAM = 11, "@stream";
        /// Publish and subscribe.
        PUBSUB = 12, "@pubsub";
        /// For operators.
        ADMIN = 13, "@admin";
        /// Constant or logarithmic time.
        FAST = 14, "@fast";
        /// All commands that are not fast.
        SLOW = 15, "@slow";
        /// May wait for other clients.
        BLOCKING = 16, "@blocking";
        /// Can destroy data or reveal sensitive information.
        DANGEROUS = 17, "@dangerous";
        /// The connection itself.
        CONNECTION = 18, "@connection";
        /// Transactions.
        TRANSACTION = 19, "@transaction";
        /// Scripts.
        SCRIPTING = 20, "@scripting";
    }
}

impl Categories {
    /// Looks up a category by name, with or without `@`, ignoring case.
    pub fn by_name(name: &[u8]) -> Option<Categories> {
        let name = name.strip_prefix(b"@").unwrap_or(name);
        let same = |text: &str| {
            text.as_bytes()
                .get(1..)
                .is_some_and(|known| known.eq_ignore_ascii_case(name))
        };
        Categories::ALL
            .iter()
            .find(|(_, text)| same(text))
            .map(|(category, _)| *category)
    }
}
