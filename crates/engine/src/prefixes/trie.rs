//! Finds the longest prefix of a key, with a Patricia trie.
//!
//! An operation needs five lookups. Each one therefore reads only the bytes at which the prefixes differ, and then compares
//! the key with the candidate that it has reached.

const ASCII_BYTES: usize = 128;
/// No edge leads to the root, so its index also means "no child".
const ROOT: u16 = 0;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Trie {
    prefixes: Vec<Prefix>,
    /// Empty without prefixes.
    branches: Vec<Branch>,
}

#[derive(Debug, PartialEq, Eq)]
struct Prefix {
    bytes: Box<[u8]>,
    /// The index of the longest other prefix that this one begins with.
    shorter: Option<usize>,
}

#[derive(Debug, PartialEq, Eq)]
struct Branch {
    /// The prefixes below this branch agree in this many bytes. The next byte selects the child.
    common_bytes: usize,
    children: [u16; ASCII_BYTES],
    /// The index of the longest prefix that ends at this branch or above it.
    candidate: Option<usize>,
}

impl Trie {
    /// `prefixes` are distinct and ASCII, and fewer than 32,768.
    pub(super) fn new<'a>(prefixes: impl Iterator<Item = &'a str>) -> Trie {
        let mut sorted: Vec<(&[u8], usize)> = prefixes.map(str::as_bytes).zip(0..).collect();
        let mut trie = Trie {
            prefixes: Vec::from_iter(sorted.iter().map(|&(bytes, _)| Prefix {
                bytes: bytes.into(),
                shorter: None,
            })),
            branches: Vec::new(),
        };
        sorted.sort_unstable();
        if !sorted.is_empty() {
            trie.add_branch(&sorted, None);
        }
        trie
    }

    /// Adds the branches for some prefixes with their indexes, and returns the index of the top one.
    fn add_branch(&mut self, mut sorted: &[(&[u8], usize)], mut candidate: Option<usize>) -> u16 {
        let (first, first_index) = sorted[0];
        let (last, _) = sorted[sorted.len() - 1];
        let common_bytes = first
            .iter()
            .zip(last)
            .take_while(|(one, other)| one == other)
            .count();
        if first.len() == common_bytes {
            self.prefixes[first_index].shorter = candidate;
            candidate = Some(first_index);
            sorted = &sorted[1..];
        }
        let at = self.branches.len();
        self.branches.push(Branch {
            common_bytes,
            children: [ROOT; ASCII_BYTES],
            candidate,
        });
        for group in sorted.chunk_by(|(one, _), (other, _)| one[common_bytes] == other[common_bytes]) {
            let (bytes, _) = group[0];
            self.branches[at].children[usize::from(bytes[common_bytes])] = self.add_branch(group, candidate);
        }
        u16::try_from(at).expect("each prefix adds at most two branches")
    }

    /// The index of the longest prefix of `key`.
    #[inline]
    pub(super) fn longest_match(&self, key: &[u8]) -> Option<usize> {
        let mut branch = self.branches.first()?;
        while let Some(&byte) = key.get(branch.common_bytes)
            && let Some(&child) = branch.children.get(usize::from(byte))
            && child != ROOT
        {
            branch = &self.branches[usize::from(child)];
        }
        // The descent has skipped bytes, so it may have gone too far.
        let mut index = branch.candidate?;
        while !key.starts_with(&self.prefixes[index].bytes) {
            index = self.prefixes[index].shorter?;
        }
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::Trie;

    #[test]
    fn every_small_list_agrees_with_a_linear_search() {
        let words = [
            "bab", "", "a", "aa", "aaa", "aab", "abb", "abba", "b", "baa", "bbbb",
        ];
        let keys = [&words[..], &["ab", "aba", "abaa", "bb", "bbb", "babb", "aé", "c"]].concat();
        for subset in 0..1 << words.len() {
            let chosen = (0..words.len()).filter(|index| subset >> index & 1 == 1);
            let list = Vec::from_iter(chosen.map(|index| words[index]));
            let trie = Trie::new(list.iter().copied());
            for key in &keys {
                let matches = (0..list.len()).filter(|&index| key.starts_with(list[index]));
                let expected = matches.max_by_key(|&index| list[index].len());
                assert_eq!(trie.longest_match(key.as_bytes()), expected, "{key} in {list:?}");
            }
        }
    }
}
