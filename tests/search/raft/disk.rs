//! What a node has stored, and what a restart makes of it.

use std::fmt::{self, Debug, Formatter};

use sunstar_base::{Index, NodeId};
use sunstar_raft::{Configuration, Doubt, Entry, EntryKind, HardState, SnapshotMeta, Stored};

use super::Group;
use super::events::describe;

/// Entries whose `Debug` text has their whole payloads.
#[derive(Clone, Default)]
pub(super) struct Entries(pub(super) Vec<Entry>);

#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub(super) hard_state: HardState,
    pub(super) snapshot: SnapshotMeta,
    /// What a restart finds, from index 1. The entries up to the snapshot's last stand for its content.
    pub(super) log: Entries,
    /// The stored log, while it does not continue the snapshot. A restart discards it.
    pub(super) outdated: Option<Entries>,
    pub(super) doubt: Option<Doubt>,
    /// The configuration with which the log ends.
    pub(super) members: Configuration,
}

impl Debug for Entries {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(&self.0))
    }
}

impl Disk {
    pub(super) fn new(group: &Group, node: NodeId, doubt: Option<Doubt>) -> Self {
        let founders = Some(&group.founders).filter(|it| it.is_member(node));
        let members = founders.cloned().unwrap_or_default();
        let snapshot = SnapshotMeta { configuration: members.clone(), ..SnapshotMeta::default() };
        Self {
            hard_state: HardState::default(),
            snapshot,
            log: Entries::default(),
            outdated: None,
            doubt,
            members,
        }
    }

    pub(super) fn stored(&self) -> Stored {
        let entries = self.log.0[position(self.snapshot.index)..].to_vec();
        Stored {
            hard_state: self.hard_state,
            snapshot: self.snapshot.clone(),
            entries,
            doubt: self.doubt,
        }
    }

    /// Stores a snapshot of `entries`. The log after it stays only if it continues them.
    pub(super) fn save_snapshot(&mut self, meta: SnapshotMeta, entries: &[Entry]) {
        let stored = self.outdated.take().unwrap_or_else(|| self.log.clone());
        self.snapshot = meta;
        self.set_log(stored, entries);
    }

    /// Drops all entries. The log goes on after `index`, which the snapshot covers.
    pub(super) fn reset(&mut self, index: Index) {
        self.set_log(Entries(self.log.0[..position(index)].to_vec()), &self.covered());
    }

    /// Stores entries, in place of those from `first` on.
    pub(super) fn append(&mut self, first: Index, entries: Vec<Entry>) {
        let mut stored = self.outdated.take().unwrap_or_else(|| self.log.clone());
        assert!(position(first) <= stored.0.len() + 1, "{first} is stored after {stored:?}");
        stored.0.truncate(position(first) - 1);
        stored.0.extend(entries);
        self.set_log(stored, &self.covered());
    }

    /// Returns the entries that the snapshot stands for.
    pub(super) fn covered(&self) -> Vec<Entry> {
        self.log.0[..position(self.snapshot.index)].to_vec()
    }

    fn set_log(&mut self, stored: Entries, covered: &[Entry]) {
        (self.log, self.outdated) = if stored.0.starts_with(covered) {
            (stored, None)
        } else {
            (Entries(covered.to_vec()), Some(stored))
        };
    }

    /// Returns the configuration at the end of `log`. It does not trust the one that a replica has put into a snapshot.
    pub(super) fn members_after(&self, group: &Group, log: &[Entry]) -> Configuration {
        let last = log.iter().rfind(|it| it.kind == EntryKind::Configuration);
        let decode =
            |it: &Entry| Configuration::decode(&it.payload).expect("a leader has encoded it");
        let has_snapshot = self.snapshot.index > Index::ZERO;
        let first = if has_snapshot { &group.founders } else { &self.snapshot.configuration };
        last.map_or_else(|| first.clone(), decode)
    }
}

/// Returns how many entries a log has up to `index`.
pub(super) fn position(index: Index) -> usize {
    usize::try_from(index.0).expect("logs are short")
}
