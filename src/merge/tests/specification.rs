//! What the merge of some logs is, said as plainly as possible, with all of them at hand.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Bytes, GroupId, Index, WallTime};

use crate::{Content, Entry};

/// A client, and the number of its write; 0 opens a session.
pub(super) type Write = (usize, u64);

/// What the state machine of these tests is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) write: Write,
    /// The session's name; 0 where one is opened.
    pub(super) session: Index,
}

impl Command {
    pub(super) fn encode(self) -> Content {
        let Self { write: (client, number), session } = self;
        let words = [client as u64, number, session.0];
        Content::Commands(Bytes::copy_of(&words.map(u64::to_le_bytes).concat()))
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let (words, _) = bytes.as_chunks::<8>();
        let word = |at: usize| u64::from_le_bytes(words[at]);
        let client = usize::try_from(word(0)).expect("as encoded");
        Self { write: (client, word(1)), session: Index(word(2)) }
    }
}

/// What came of some logs.
#[derive(Debug, Default)]
pub(super) struct Specified {
    /// All that happened, in order.
    pub(super) order: Vec<(GroupId, Index)>,
    /// The writes of clients, in the order of their execution: each once.
    pub(super) writes: Vec<Write>,
    /// How often something happened that is worth trying.
    pub(super) tally: Tally,
}

/// What makes a merge worth looking at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    /// Writes that came a second time.
    pub(super) repeated: usize,
    /// Commands with the timestamp of another lane's entry before them.
    pub(super) ties: usize,
    /// Lanes that came.
    pub(super) came: usize,
    /// Lanes that left.
    pub(super) left: usize,
}

/// Merges whole logs, of which the first lanes took part from the beginning.
pub(super) fn specified(logs: &BTreeMap<GroupId, &[Entry]>, first: &[GroupId]) -> Specified {
    let all = logs.iter().flat_map(|(&lane, log)| log.iter().map(move |entry| (lane, entry)));
    let mut all: Vec<(GroupId, &Entry)> = all.collect();
    all.sort_by_key(|(lane, entry)| (entry.timestamp, *lane));
    let mut newest = first.iter().copied().max();
    // Since when each takes part.
    let mut lanes: BTreeMap<GroupId, WallTime> =
        first.iter().map(|&lane| (lane, WallTime(0))).collect();
    let (mut specified, mut known) = (Specified::default(), BTreeSet::new());
    let (mut tally, mut last) = (Tally::default(), WallTime(0));
    for (lane, entry) in all {
        if lanes.get(&lane).is_none_or(|&since| entry.timestamp <= since) {
            continue;
        }
        specified.order.push((lane, entry.index));
        let tied = std::mem::replace(&mut last, entry.timestamp) == entry.timestamp;
        match &entry.content {
            Content::Commands(bytes) => {
                let Command { write, .. } = Command::decode(bytes);
                tally.ties += usize::from(tied);
                // A client may open several sessions, and uses one.
                if write.1 > 0 && known.insert(write) {
                    specified.writes.push(write);
                } else {
                    tally.repeated += usize::from(write.1 > 0);
                }
            }
            Content::AddLane(new) if Some(*new) > newest => {
                newest = Some(*new);
                lanes.insert(*new, entry.timestamp);
                tally.came += 1;
            }
            Content::RemoveLane(old) if lanes.len() > 1 => {
                tally.left += usize::from(lanes.remove(old).is_some());
            }
            _ => {}
        }
    }
    Specified { tally, ..specified }
}
