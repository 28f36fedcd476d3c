//! Checks that pipelined commands on one slot ran in order.
//!
//! A list only grows, so the length in a reply orders the command among all on its key. Those orders and the orders of
//! the pipelines must have no cycle together. The check removes commands that are first in both until none is left.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{ConnectionId, Slot};

/// The answered commands on lists, in the order in which each connection sent them.
#[derive(Debug, Default)]
pub(crate) struct PipelineOrderChecker(
    BTreeMap<(ConnectionId, Slot), VecDeque<(String, CommandPosition)>>,
);

/// A command's position in the order of all commands on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommandPosition {
    /// The list's length after the command.
    pub(super) list_length: usize,
    pub(super) is_read: bool,
}

impl PipelineOrderChecker {
    pub(super) fn push(&mut self, connection: ConnectionId, key: &[u8], rank: CommandPosition) {
        let pipeline = self.0.entry((connection, Slot::of_key(key))).or_default();
        pipeline.push_back((key.escape_ascii().to_string(), rank));
    }

    /// Describes the first commands of the pipelines that form an ordering cycle, if there is one.
    pub(crate) fn find_cycle(mut self) -> Option<String> {
        // Sort each key's command positions in descending order, so that the earliest can be popped.
        let mut ranks: BTreeMap<String, Vec<CommandPosition>> = BTreeMap::new();
        for (key, rank) in self.0.values().flatten() {
            ranks.entry(key.clone()).or_default().push(*rank);
        }
        for ranks in ranks.values_mut() {
            ranks.sort_unstable_by(|one, other| other.cmp(one));
        }
        let mut take = |(key, rank): &mut (String, CommandPosition)| {
            ranks.get_mut(key).and_then(|ranks| ranks.pop_if(|first| first == rank)).is_some()
        };
        while self.0.values_mut().any(|pipeline| pipeline.pop_front_if(&mut take).is_some()) {}
        self.0.retain(|_, pipeline| !pipeline.is_empty());
        let heads = self.0.iter().map(|(id, pipeline)| {
            format!("{id:?}: {:?}", pipeline.iter().take(8).collect::<Vec<_>>())
        });
        heads.reduce(|all, head| all + "\n" + &head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks pipelines whose commands are written as `r` (read) or `w` (write), a key, and the resulting list length.
    fn is_in_order(all: &[&str]) -> bool {
        let mut pipelines = PipelineOrderChecker::default();
        for (connection, commands) in (0..).map(ConnectionId).zip(all) {
            for word in commands.split(' ').map(str::as_bytes) {
                let list_length = usize::from(word[2] - b'0');
                let rank = CommandPosition { list_length, is_read: word[0] == b'r' };
                pipelines.push(connection, &[b"{t}", &word[1..2]].concat(), rank);
            }
        }
        pipelines.find_cycle().is_none()
    }

    #[test]
    fn only_cycles_are_contradictions() {
        assert!(is_in_order(&["ra0 wa1 ra2 wa3", "wa2"]));
        assert!(is_in_order(&["ra0 rb0", "rb0 ra0"]));
        assert!(!is_in_order(&["wa1 ra0"]), "a read overtook a write");
        assert!(!is_in_order(&["ra1 wa1"]), "a write overtook a read");
        assert!(!is_in_order(&["wa1 wb1", "rb1 ra0"]), "across keys");
    }
}
