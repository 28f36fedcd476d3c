//! A node's disk: hard state, a log, and the newest snapshot beside it.

use sunstar_base::{Index, Term};
use sunstar_raft::{
    Configuration, Doubt, Entry, EntryKind, HardState, Message, SnapshotMeta, Stored,
};

/// The state that survives a crash.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) hard_state: HardState,
    /// The newest snapshot. It is stored beside the log, and may be ahead of the durable log.
    pub(crate) snapshot: SnapshotMeta,
    /// The place before the first entry of `log`.
    base: (Term, Index),
    pub(crate) log: Vec<Entry>,
    /// The kind of data that the disk may have lost, until the replica reports that it has recovered.
    pub(crate) doubt: Option<Doubt>,
    /// The lost entries, kept until recovery because their acknowledgements may still be counted.
    forgotten: Vec<Entry>,
    /// The last index of a lost snapshot, kept until recovery like `forgotten`.
    lost: Index,
}

/// The disk write that one Raft step requested.
pub(crate) struct Write {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) entries: Vec<Entry>,
    /// Whether the replica has recovered from possible data loss.
    pub(crate) doubt_ended: bool,
    /// A snapshot from the leader: the log begins anew after it.
    pub(crate) snapshot: Option<SnapshotMeta>,
    /// The messages to send once this write is durable.
    pub(crate) messages: Vec<Message>,
}

impl Disk {
    pub(crate) fn new(configuration: &Configuration) -> Self {
        let snapshot =
            SnapshotMeta { configuration: configuration.clone(), ..SnapshotMeta::default() };
        Self { snapshot, ..Self::default() }
    }

    /// Loses the entries after the snapshot starting at `from`. Depending on `doubt`, also loses votes or everything.
    pub(crate) fn forget(&mut self, doubt: Doubt, from: Index, first: &Configuration) {
        let whole = self.doubt.is_some_and(|known| known != Doubt::Entries);
        self.doubt = Some(if whole && doubt == Doubt::Entries { Doubt::Votes } else { doubt });
        let kept = if doubt == Doubt::Blank { 0 } else { self.position(from).unwrap_or(0) };
        self.forgotten.extend(self.log.drain(kept.min(self.log.len())..));
        if doubt != Doubt::Entries {
            self.hard_state = HardState::default();
        }
        if doubt == Doubt::Blank {
            let (doubt, forgotten) = (self.doubt, std::mem::take(&mut self.forgotten));
            let lost = self.snapshot.index;
            *self = Self { doubt, forgotten, lost, ..Self::new(first) };
        }
    }

    /// Returns the state that a replica starts from. Discards an outdated log that lacks the snapshot's last entry.
    pub(crate) fn recover(&mut self) -> Stored {
        let covered = (self.snapshot.term, self.snapshot.index);
        if !self.has(covered.0, covered.1) {
            self.log.clear();
            self.base = covered;
        }
        let entries = self.log.iter().filter(|entry| entry.index > covered.1).cloned().collect();
        let snapshot = self.snapshot.clone();
        Stored { hard_state: self.hard_state, snapshot, entries, doubt: self.doubt }
    }

    /// The last entry of the log.
    pub(crate) fn last_place(&self) -> (Term, Index) {
        self.log.last().map_or(self.base, |entry| (entry.term, entry.index))
    }

    /// Returns the highest term in the hard state, the log and the snapshot.
    pub(crate) fn term(&self) -> Term {
        self.hard_state.term.max(self.last_place().0).max(self.snapshot.term)
    }

    /// Whether the log has the entry, or begins right after it.
    pub(crate) fn has(&self, term: Term, index: Index) -> bool {
        if index == self.base.1 {
            return term == self.base.0;
        }
        self.position(index).is_some_and(|at| self.log.get(at).is_some_and(|e| e.term == term))
    }

    /// Returns whether the entry is in the log or a snapshot. A lost entry counts too, because the replica does not
    /// vote until it has the entry again.
    pub(crate) fn keeps(&self, term: Term, index: Index) -> bool {
        let forgotten = |entry: &Entry| (entry.term, entry.index) == (term, index);
        let is_covered = index <= self.snapshot.index.max(self.lost);
        is_covered || self.has(term, index) || self.forgotten.iter().any(forgotten)
    }

    /// Makes a write durable.
    pub(crate) fn complete(&mut self, write: &Write) {
        if let Some(hard_state) = write.hard_state {
            assert!(hard_state.term >= self.hard_state.term, "forgets a term");
            self.hard_state = hard_state;
        }
        if let Some(snapshot) = &write.snapshot {
            self.base = (snapshot.term, snapshot.index);
            self.log.clear();
            // The node may have taken a later one itself meanwhile.
            if snapshot.index > self.snapshot.index {
                self.snapshot = snapshot.clone();
            }
        }
        for entry in &write.entries {
            let position = self.position(entry.index).expect("after the log's begin");
            assert!(position <= self.log.len(), "a gap before {}", entry.index);
            self.log.truncate(position);
            self.log.push(entry.clone());
        }
        if write.doubt_ended {
            self.doubt = None;
            self.forgotten.clear();
            self.lost = Index::ZERO;
        }
    }

    /// The first entry of the log.
    pub(crate) fn first_index(&self) -> Index {
        self.base.1.next()
    }

    /// At most `count` entries from `from` on; none if the first is not there.
    pub(crate) fn entries_from(&self, from: Index, count: usize) -> Vec<Entry> {
        let Some(position) = self.position(from) else { return Vec::new() };
        self.log.iter().skip(position).take(count).cloned().collect()
    }

    /// Every configuration that a restart may find: that of the snapshot, and those in the log.
    pub(crate) fn configurations(&self) -> Vec<Configuration> {
        let changes = self.log.iter().filter(|entry| entry.kind == EntryKind::Configuration);
        let changes = changes.map(|entry| Configuration::decode(&entry.payload).expect("encoded"));
        std::iter::once(self.snapshot.configuration.clone()).chain(changes).collect()
    }

    fn position(&self, index: Index) -> Option<usize> {
        let offset = index.0.checked_sub(self.base.1.0)?.checked_sub(1)?;
        usize::try_from(offset).ok()
    }
}
