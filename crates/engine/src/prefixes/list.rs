//! The value of the option `key-prefixes`, such as `payments:=10000,search:,*=500`.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use idem_protocol::command::args::parse_u64;

use super::trie::Trie;

/// Each prefix adds about twenty series to the metrics.
const PREFIXES_MAX: usize = 256;
/// CONFIG SET takes no longer value.
const LIST_BYTES_MAX: usize = 4096;
/// The name for the keys that have no other prefix.
const OTHER_KEYS: &str = "*";
/// A `*` would look like a pattern. The others would need escapes in INFO and in errors.
const RESERVED: &str = r#"*'"\"#;

/// One entry of [`KeyPrefixes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPrefix {
    /// Printable ASCII, or `*` for all other keys.
    pub name: String,
    /// The limit on pending operations, at least 1.
    pub pending_max: Option<u64>,
}

impl KeyPrefix {
    fn parse(entry: &str) -> Result<KeyPrefix, String> {
        let (name, pending_max) = match entry.split_once('=') {
            None => (entry, None),
            Some((name, limit)) => {
                let limit = parse_u64(limit.as_bytes()).filter(|limit| *limit > 0);
                let limit = limit.ok_or_else(|| {
                    format!("the limit in `{entry}` is not a positive integer; write the prefix alone for no limit")
                })?;
                (name, Some(limit))
            }
        };
        let is_allowed = |letter: char| letter.is_ascii_graphic() && !RESERVED.contains(letter);
        let is_literal = !name.is_empty() && name.chars().all(is_allowed);
        if !is_literal && name != OTHER_KEYS {
            return Err(format!(
                "`{name}` is not a prefix; write the first characters of the keys, in printable ASCII without spaces or any of \
                 {RESERVED}, or * alone for all other keys"
            ));
        }
        Ok(KeyPrefix {
            name: name.to_owned(),
            pending_max,
        })
    }

    /// The text that the keys begin with.
    fn beginning(&self) -> &str {
        if self.name == OTHER_KEYS { "" } else { &self.name }
    }
}

/// The listed prefixes, sorted by name. Unless the list is empty, it includes `*`. A prefix is identified by its index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPrefixes {
    list: Arc<[KeyPrefix]>,
    trie: Arc<Trie>,
}

impl KeyPrefixes {
    fn new(list: Vec<KeyPrefix>) -> KeyPrefixes {
        KeyPrefixes {
            trie: Trie::new(list.iter().map(KeyPrefix::beginning)).into(),
            list: list.into(),
        }
    }

    /// All prefixes.
    pub fn list(&self) -> &[KeyPrefix] {
        &self.list
    }

    /// Whether the lists differ at most in their limits.
    pub fn has_same_names(&self, other: &KeyPrefixes) -> bool {
        self.trie == other.trie
    }

    /// The index of the key's prefix, or `None` if the list is empty.
    #[inline]
    pub(crate) fn index_of(&self, key: &[u8]) -> Option<usize> {
        self.trie.longest_match(key)
    }
}

impl Default for KeyPrefixes {
    fn default() -> Self {
        KeyPrefixes::new(Vec::new())
    }
}

impl FromStr for KeyPrefixes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let mut list = entries.map(KeyPrefix::parse).collect::<Result<Vec<_>, _>>()?;
        if !list.is_empty() && list.iter().all(|prefix| prefix.name != OTHER_KEYS) {
            list.push(KeyPrefix::parse(OTHER_KEYS)?);
        }
        if list.len() > PREFIXES_MAX || joined(&list).len() > LIST_BYTES_MAX {
            return Err(format!(
                "the list may have at most {PREFIXES_MAX} prefixes and {LIST_BYTES_MAX} bytes, including *"
            ));
        }
        list.sort_by(|one, other| one.name.cmp(&other.name));
        if let Some(pair) = list.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(format!("`{}` is listed twice", pair[0].name));
        }
        Ok(KeyPrefixes::new(list))
    }
}

impl fmt::Display for KeyPrefixes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&joined(&self.list))
    }
}

fn joined(list: &[KeyPrefix]) -> String {
    let entries = list.iter().map(|prefix| match prefix.pending_max {
        Some(limit) => format!("{}={limit}", prefix.name),
        None => prefix.name.clone(),
    });
    entries.collect::<Vec<_>>().join(",")
}
