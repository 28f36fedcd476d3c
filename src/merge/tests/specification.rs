//! A reference implementation of merging the lanes' logs into one order, which simply sorts the complete logs.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Bytes, GroupId, Index, WallTime};

use crate::{Content, Entry};

/// A client ID and the sequence number of one of its writes. Number 0 opens a session.
pub(super) type WriteId = (usize, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) write_id: WriteId,
    /// The session's id, or 0 in the command that opens a session.
    pub(super) session: Index,
}

impl Command {
    pub(super) fn encode(self) -> Content {
        let Self { write_id: (client, number), session } = self;
        let words = [client as u64, number, session.0];
        Content::Commands(Bytes::copy_of(&words.map(u64::to_le_bytes).concat()))
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let (words, _) = bytes.as_chunks::<8>();
        let word = |at: usize| u64::from_le_bytes(words[at]);
        let client = usize::try_from(word(0)).expect("as encoded");
        Self { write_id: (client, word(1)), session: Index(word(2)) }
    }
}

#[derive(Debug, Default)]
pub(super) struct ExpectedMerge {
    /// The merged sequence of entries, each as the ID of its Raft log (lane) and its index in that log.
    pub(super) order: Vec<(GroupId, Index)>,
    /// The writes of clients, in the order of their execution: each once.
    pub(super) writes: Vec<WriteId>,
    pub(super) coverage_counts: CoverageCounts,
}

/// Counts of the edge cases that the test must cover: retried writes, equal timestamps, added and removed lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CoverageCounts {
    pub(super) retried_writes: usize,
    /// How often a command entry has the same timestamp as the entry merged before it, from another Raft log.
    pub(super) timestamp_ties: usize,
    pub(super) lanes_added: usize,
    pub(super) lanes_removed: usize,
}

/// Computes the expected order of the lanes' complete logs. `first` lists the lanes active from the start.
pub(super) fn reference_merge(
    logs: &BTreeMap<GroupId, &[Entry]>,
    first: &[GroupId],
) -> ExpectedMerge {
    let all = logs.iter().flat_map(|(&lane, log)| log.iter().map(move |entry| (lane, entry)));
    let mut all: Vec<(GroupId, &Entry)> = all.collect();
    all.sort_by_key(|(lane, entry)| (entry.timestamp, *lane));
    let mut newest = first.iter().copied().max();
    // Maps each active lane to the timestamp at which it joined.
    let mut lanes: BTreeMap<GroupId, WallTime> =
        first.iter().map(|&lane| (lane, WallTime(0))).collect();
    let (mut specified, mut known) = (ExpectedMerge::default(), BTreeSet::new());
    let (mut coverage_counts, mut last) = (CoverageCounts::default(), WallTime(0));
    for (lane, entry) in all {
        if lanes.get(&lane).is_none_or(|&since| entry.timestamp <= since) {
            continue;
        }
        specified.order.push((lane, entry.index));
        let tied = std::mem::replace(&mut last, entry.timestamp) == entry.timestamp;
        match &entry.content {
            Content::Commands(bytes) => {
                let Command { write_id, .. } = Command::decode(bytes);
                coverage_counts.timestamp_ties += usize::from(tied);
                // A client's write number 0 only opens a session, and may run more than once, so leave it out.
                if write_id.1 > 0 && known.insert(write_id) {
                    specified.writes.push(write_id);
                } else {
                    coverage_counts.retried_writes += usize::from(write_id.1 > 0);
                }
            }
            Content::AddLane(new) if Some(*new) > newest => {
                newest = Some(*new);
                lanes.insert(*new, entry.timestamp);
                coverage_counts.lanes_added += 1;
            }
            Content::RemoveLane(old) if lanes.len() > 1 => {
                coverage_counts.lanes_removed += usize::from(lanes.remove(old).is_some());
            }
            _ => {}
        }
    }
    ExpectedMerge { coverage_counts, ..specified }
}
