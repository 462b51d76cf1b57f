//! The search for a primary. idemctl shares this module.
//!
//! A search asks all known nodes at the same time, so that a silent node delays no other. It also asks the nodes that they
//! name, because the primary may have joined later. The caller supplies the question and judges the answers.
//! `walctl fetch` has no RESP client, and finds the primary through the refusals of the replication link.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use futures_util::future::{Join, Ready, join, ready};
use futures_util::stream::FuturesUnordered;

/// Nodes can name any number of addresses, so a search needs a bound.
const ADDRESSES_MAX: usize = 64;

/// Asks each address at most once. Dropping the search cancels its open questions.
pub struct Search<A, Ask, Question: Future> {
    ask: Ask,
    asked: Vec<A>,
    /// Each question carries the index of its address.
    open: FuturesUnordered<Join<Ready<usize>, Question>>,
    /// The answers that have overtaken an earlier address.
    early: BTreeMap<usize, Question::Output>,
}

impl<A: Clone + PartialEq, Ask: Fn(A) -> Question, Question: Future> Search<A, Ask, Question> {
    /// Begins with `seeds`.
    pub fn new(seeds: impl IntoIterator<Item = A>, ask: Ask) -> Self {
        let mut search = Search {
            ask,
            asked: Vec::new(),
            open: FuturesUnordered::new(),
            early: BTreeMap::new(),
        };
        search.add(seeds);
        search
    }

    /// Also asks the addresses that an answer has named.
    pub fn add(&mut self, addresses: impl IntoIterator<Item = A>) {
        for address in addresses {
            if self.asked.len() < ADDRESSES_MAX && !self.asked.contains(&address) {
                self.open
                    .push(join(ready(self.asked.len()), (self.ask)(address.clone())));
                self.asked.push(address);
            }
        }
    }

    /// The answer that arrives first, or `None` after the last one.
    pub async fn fastest(&mut self) -> Option<(A, Question::Output)> {
        let (index, answer) = self.open.next().await?;
        Some((self.asked[index].clone(), answer))
    }

    /// Like [`Search::fastest`], but in the order of the addresses. A search uses only one of the two methods.
    pub async fn in_order(&mut self) -> Option<(A, Question::Output)> {
        let wanted = self.asked.len() - self.open.len() - self.early.len();
        loop {
            if let Some(answer) = self.early.remove(&wanted) {
                return Some((self.asked[wanted].clone(), answer));
            }
            self.early.extend([self.open.next().await?]);
        }
    }
}

/// Whether a node with this `cluster_state` does its work. An isolated old primary keeps its role, but not its state.
pub fn is_working(cluster_state: &str) -> bool {
    matches!(cluster_state, "ok" | "damaged")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ADDRESSES_MAX, Search};

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_delays_only_a_search_in_order() {
        let ask = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
        for (is_ordered, expected) in [(false, [1, 2, 9]), (true, [9, 1, 2])] {
            let (mut search, mut answers) = (Search::new([9, 1, 9], ask), Vec::new());
            while let Some((address, ())) = match is_ordered {
                true => search.in_order().await,
                false => search.fastest().await,
            } {
                answers.push(address);
                search.add([2, 1]);
            }
            assert_eq!(answers, expected);
        }
        assert_eq!(Search::new(0..1000, ask).open.len(), ADDRESSES_MAX);
    }
}
