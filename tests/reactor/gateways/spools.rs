//! The disk that keeps the commands behind blocked ones. A transfer takes one round.

use std::collections::{BTreeMap, VecDeque};

use sunstar::base::ConnectionId;

#[derive(Default)]
pub(crate) struct Spools {
    chunks: BTreeMap<ConnectionId, VecDeque<Vec<u8>>>,
    /// The results that the first gateway gets in the next round.
    results: Vec<(ConnectionId, Option<Vec<u8>>)>,
    pub(crate) is_full: bool,
    pub(crate) is_stalled: bool,
    /// How many chunks went to the back of a spool, and to the front of one that was not empty.
    pub(crate) pushes: [usize; 2],
}

impl Spools {
    pub(crate) fn bytes(&self, client: ConnectionId) -> usize {
        self.chunks.get(&client).map_or(0, |chunks| chunks.iter().map(Vec::len).sum())
    }

    pub(super) fn take_results(&mut self) -> Vec<(ConnectionId, Option<Vec<u8>>)> {
        if self.is_stalled { Vec::new() } else { std::mem::take(&mut self.results) }
    }

    pub(super) fn push(&mut self, client: ConnectionId, bytes: Vec<u8>, is_first: bool) {
        let chunks = self.chunks.entry(client).or_default();
        self.pushes[usize::from(is_first)] += usize::from(!chunks.is_empty());
        chunks.insert(if is_first { 0 } else { chunks.len() }, bytes);
        self.results.push((client, (!self.is_full).then(Vec::new)));
    }

    pub(super) fn pop(&mut self, client: ConnectionId) {
        let chunk = self.chunks.get_mut(&client).and_then(VecDeque::pop_front);
        self.results.push((client, Some(chunk.expect("only stored chunks are asked for"))));
    }
}
