//! Finds the longest prefix of a key. A lookup takes one step per matching byte, however many prefixes exist.

const ASCII_BYTES: usize = 128;
/// No edge leads to the root, so its index also means "no child".
const ROOT: u16 = 0;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Trie {
    nodes: Vec<TrieNode>,
}

#[derive(Debug, PartialEq, Eq)]
struct TrieNode {
    children: [u16; ASCII_BYTES],
    /// The index of the prefix that ends here.
    prefix: Option<usize>,
}

const LEAF: TrieNode = TrieNode {
    children: [ROOT; ASCII_BYTES],
    prefix: None,
};

impl Trie {
    /// `prefixes` are ASCII, and have less than 64 KiB together.
    pub(super) fn new<'a>(prefixes: impl Iterator<Item = &'a str>) -> Trie {
        let mut nodes = vec![LEAF];
        for (index, prefix) in prefixes.enumerate() {
            let mut at = usize::from(ROOT);
            for byte in prefix.bytes().map(usize::from) {
                if nodes[at].children[byte] == ROOT {
                    nodes[at].children[byte] = u16::try_from(nodes.len()).expect("the list is short");
                    nodes.push(LEAF);
                }
                at = nodes[at].children[byte].into();
            }
            nodes[at].prefix = Some(index);
        }
        Trie { nodes }
    }

    /// The index of the longest prefix of `key`.
    #[inline]
    pub(super) fn longest_match(&self, key: &[u8]) -> Option<usize> {
        let mut node = &self.nodes[usize::from(ROOT)];
        let mut longest = node.prefix;
        for byte in key {
            match node.children.get(usize::from(*byte)) {
                None | Some(&ROOT) => break,
                Some(child) => node = &self.nodes[usize::from(*child)],
            }
            longest = node.prefix.or(longest);
        }
        longest
    }
}
