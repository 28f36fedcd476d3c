//! Tracks the accepted incarnation (data directory) of each other node. A node that returns with an empty disk is not
//! the node that voted, and must not be mistaken for it.
//!
//! The first incarnation seen is accepted. Any other is rejected until an administrator admits it, either here or, with
//! a higher generation, at another node. The caller must store a change durably before relying on it. The file has one
//! line per node, such as `n2 00c0ffee00c0ffee 0`: the incarnation, and its generation, which is 0 for the first one
//! seen.
//!
//! A generation is the Unix time in seconds of the admission, and exceeds the previous one. A plain counter would not
//! do: a node could admit one incarnation, fail before announcing it, and return with the same number under which the
//! others have admitted a later one. If a clock is wrong, admitting the node again repairs that, and votes count by the
//! Raft configuration alone.

use std::fmt;

use sunstar_base::collections::VecMap;
use sunstar_base::{Incarnation, Micros, NodeId, Time};
use sunstar_wire::handshake::Replaced;

/// The accepted and the recently rejected incarnations of other nodes.
#[derive(Clone, Debug, Default)]
pub struct PeerIncarnationTable {
    /// The accepted incarnation of each node. Generations only increase.
    known: VecMap<NodeId, IncarnationRecord>,
    /// The recently rejected incarnations, each with the time of its last attempt. Not persisted.
    recent_refusals: VecMap<(NodeId, Incarnation), Time>,
}

/// A node's accepted incarnation (data directory ID), with a generation number that orders disk replacements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncarnationRecord {
    /// The ID of the node's data directory.
    pub incarnation: Incarnation,
    /// When this incarnation replaced the previous one, in Unix seconds; 0 for the first one seen.
    pub generation: u64,
}

/// A known node presented a different incarnation than the accepted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node} was known as incarnation {known} and now claims {claimed}: its data directory was \
     formatted anew. If the old one is lost, let the new one in with `sunstar ctl member replace \
     {node}`; else start the node on the old one"
)]
pub struct IncarnationMismatch {
    /// The rejected node.
    pub node: NodeId,
    /// The incarnation (data directory ID) that is on record for the node.
    pub known: Incarnation,
    /// The incarnation (data directory ID) that the node sent in its handshake.
    pub claimed: Incarnation,
}

/// How long a rejected incarnation stays listed after its last connection attempt. It retries every second.
pub const REFUSED_INCARNATION_TTL: Micros = Micros::from_secs(5);

/// The maximum number of rejected incarnations that are remembered.
pub const REFUSED_INCARNATIONS_MAX: usize = 64;

impl PeerIncarnationTable {
    /// Parses the stored file; `None` if it is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let known = text.lines().map(parse_line).collect::<Option<_>>()?;
        Some(Self { known, recent_refusals: VecMap::new() })
    }

    /// Checks that `incarnation` is the accepted one of `node`. Returns the record to store if the node is new.
    ///
    /// # Errors
    /// If another incarnation is accepted.
    pub fn admit(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Result<Option<IncarnationRecord>, IncarnationMismatch> {
        match self.known.get(&node) {
            Some(known) if known.incarnation == incarnation => Ok(None),
            Some(&IncarnationRecord { incarnation: known, .. }) => {
                self.record_refusal(now, node, incarnation);
                Err(IncarnationMismatch { node, known, claimed: incarnation })
            }
            None => Ok(Some(IncarnationRecord { incarnation, generation: 0 })),
        }
    }

    /// Returns the accepted incarnation of `node`, if there is one.
    pub fn known(&self, node: NodeId) -> Option<IncarnationRecord> {
        self.known.get(&node).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether `node` still has its first known incarnation (data directory ID), with no replacement on record.
    pub fn is_unreplaced(&self, node: NodeId) -> bool {
        self.known(node).is_none_or(|known| known.generation == 0)
    }

    /// Returns the incarnations that were rejected recently.
    pub fn refused(&self, now: Time) -> impl Iterator<Item = (NodeId, Incarnation)> + '_ {
        let is_recent = move |at: Time| now.since(at) <= REFUSED_INCARNATION_TTL;
        self.recent_refusals.iter().filter(move |&(_, &at)| is_recent(at)).map(|(&key, _)| key)
    }

    /// Returns the record that accepts `incarnation` as the new data directory ID of `node`; `None` if that replacement
    /// is already recorded. `second` is the current Unix time.
    pub fn replacement_record(
        &self,
        second: u64,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Option<IncarnationRecord> {
        let known = self.known(node);
        if known.is_some_and(|known| known.incarnation == incarnation && known.generation > 0) {
            return None;
        }
        let generation = second.max(known.map_or(0, |known| known.generation).saturating_add(1));
        Some(IncarnationRecord { incarnation, generation })
    }

    /// Checks a peer's report that a node's data directory was replaced. Returns `None` unless the report is newer than
    /// what is known, breaking ties by directory ID so that all nodes agree. Otherwise returns the record to store, and
    /// whether it changes the accepted directory or stops it from counting as the node's original one.
    pub fn replacement_if_newer(&self, reported: &Replaced) -> Option<(IncarnationRecord, bool)> {
        let sort_key = |known: IncarnationRecord| (known.generation, known.incarnation);
        let known = self.known(reported.node);
        let newer =
            known.map(sort_key).is_none_or(|it| it < (reported.generation, reported.incarnation));
        let (incarnation, generation) = (reported.incarnation, reported.generation);
        let other =
            |known: IncarnationRecord| known.incarnation != incarnation || known.generation == 0;
        (newer && generation > 0)
            .then(|| (IncarnationRecord { incarnation, generation }, known.is_none_or(other)))
    }

    /// Makes `known` the accepted incarnation of `node`. It must be stored durably before it is relied on.
    pub fn accept(&mut self, node: NodeId, known: IncarnationRecord) {
        self.known.insert(node, known);
        self.recent_refusals.remove(&(node, known.incarnation));
    }

    /// Returns every node whose data directory was replaced, with its new incarnation, for announcing to other nodes.
    pub fn replacements(&self) -> Vec<Replaced> {
        let replaced = self.known.iter().filter(|(_, known)| known.generation > 0);
        let replacements = replaced.map(|(&node, known)| {
            let IncarnationRecord { incarnation, generation } = *known;
            Replaced { node, incarnation, generation }
        });
        replacements.collect()
    }

    fn record_refusal(&mut self, now: Time, node: NodeId, incarnation: Incarnation) {
        let fresh = self.recent_refusals.insert((node, incarnation), now).is_none();
        if fresh && self.recent_refusals.len() > REFUSED_INCARNATIONS_MAX {
            self.recent_refusals.retain(|_, &mut at| now.since(at) <= REFUSED_INCARNATION_TTL);
        }
        while self.recent_refusals.len() > REFUSED_INCARNATIONS_MAX {
            self.recent_refusals.pop_first();
        }
    }
}

/// Formats the accepted incarnations as they are stored on disk.
impl fmt::Display for PeerIncarnationTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.known.iter().try_for_each(|(node, IncarnationRecord { incarnation, generation })| {
            writeln!(f, "{node} {incarnation} {generation}")
        })
    }
}

fn parse_line(line: &str) -> Option<(NodeId, IncarnationRecord)> {
    let mut words = line.split(' ');
    let (node, incarnation) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let generation = words.next()?.parse().ok()?;
    words.next().is_none().then_some((node, IncarnationRecord { incarnation, generation }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const N2: NodeId = NodeId(2);

    #[test]
    fn the_stored_format_round_trips() {
        let mut incarnations = PeerIncarnationTable::default();
        incarnations.accept(N2, IncarnationRecord { incarnation: Incarnation(0xA), generation: 0 });
        incarnations
            .accept(NodeId(3), IncarnationRecord { incarnation: Incarnation(0xB), generation: 7 });
        let read =
            PeerIncarnationTable::parse(&incarnations.to_string()).expect("what was written");
        assert_eq!(read.known, incarnations.known);
        for bad in ["n2 zzz 0\n", "n2 00c0ffee00c0ffee\n", "n2 00c0ffee00c0ffee 0 0\n"] {
            assert!(PeerIncarnationTable::parse(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn the_first_incarnation_is_accepted_until_it_is_replaced() {
        let mut incarnations = PeerIncarnationTable::default();
        let (a, b) = (Incarnation(0xA), Incarnation(0xB));
        let first = incarnations.admit(Time(0), N2, a).expect("nobody was met");
        incarnations.accept(N2, first.expect("to be noted"));
        assert_eq!(incarnations.admit(Time(0), N2, a), Ok(None));
        assert!(incarnations.admit(Time(0), N2, b).is_err() && incarnations.is_unreplaced(N2));
        let known = incarnations.replacement_record(9, N2, b).expect("another one counts");
        incarnations.accept(N2, known);
        assert!(incarnations.admit(Time(0), N2, a).is_err() && !incarnations.is_unreplaced(N2));
        assert_eq!(incarnations.replacement_record(10, N2, b), None);
        let reported = Replaced { node: N2, incarnation: b, generation: 9 };
        assert_eq!(incarnations.replacement_if_newer(&reported), None);
        assert_eq!(incarnations.replacements(), [reported]);
    }
}
