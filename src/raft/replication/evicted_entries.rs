//! Replicates entries that have been evicted from memory to lagging followers.
//!
//! ```text
//!            on the host's disk                 in memory
//!   ────────┤──────────────────────────────┤──────────────────┤
//!           stored_from                    base               last
//!                  ▲ next_index: entries wanted ─▶ host reads ─▶ appends
//! ```
//!
//! A host may evict applied entries long before a snapshot covers them ([`Input::Evicted`]). When a follower needs
//! them, the leader requests them in `Output::entries_wanted`, receives [`Input::EntriesRead`], and sends them
//! within the usual window. Each follower has at most one read pending. If the disk no longer has the entries, the
//! follower needs a snapshot.
//!
//! An append carries the term of its previous entry. The leader caches that term from the last read, so that each
//! entry is read once. Without a cached term, it reads the previous entry too.
//!
//! Evicted entries are committed and never change, so a read stays valid across any delay or leader change.
//!
//! [`Input::Evicted`]: super::super::Input::Evicted
//! [`Input::EntriesRead`]: super::super::Input::EntriesRead

use sunstar_base::{Index, NodeId, Term, Time};

use crate::state::{LeaderMessageBuilder, Progress, Raft};
use crate::types::{EntriesRequest, Entry, Output};

impl Raft {
    /// Limits the bytes in flight to `follower` for as long as it is catching up. A host with many groups calls this to
    /// share its memory among them.
    #[doc(hidden)]
    pub fn limit_catching_up(&mut self, follower: NodeId, bytes_max: u64) {
        let peer = self.as_leader().and_then(|(leader, _)| leader.peer_mut(follower));
        if let Some(catch_up) = peer.and_then(|peer| peer.catch_up.as_mut()) {
            catch_up.bytes_max = bytes_max;
        }
    }

    /// Drops the entries before `keep_from` from memory. The disk has the entries from `stored_from` on.
    ///
    /// # Panics
    /// If a dropped entry is not applied yet.
    pub(crate) fn handle_evicted(&mut self, keep_from: Index, stored_from: Index) {
        self.log.evict_entries_before(keep_from, stored_from);
        self.membership.discard_before(self.log.base_index());
    }

    /// Sends a follower the entries that the host read from disk. `entries` is empty if the disk no longer has them.
    ///
    /// # Panics
    /// If the entries do not follow each other from `from` on, or their terms cannot be this log's.
    pub(crate) fn handle_entries_read(
        &mut self,
        now: Time,
        to: NodeId,
        from: Index,
        mut entries: Vec<Entry>,
        output: &mut Output,
    ) {
        let consecutive = (from.0..).zip(&entries).all(|(index, entry)| entry.index.0 == index);
        assert!(consecutive, "entries read are not those from {from} on");
        if entries.is_empty() {
            self.log.mark_disk_trimmed_before(from.next());
        }
        let Some((leader, sender)) = self.as_leader() else { return };
        let Some(peer) = leader.peer_mut(to) else { return };
        let pending = &mut peer.disk_fetch.pending_first_index;
        if pending.take_if(|first| *first == from).is_none() {
            return;
        }
        // Drop the entries read from disk that are also in memory: the log may have replaced them since the read.
        let log = sender.log;
        let is_old = |entry: &&Entry| entry.index <= log.base_index();
        let is_unloaded = |it: &Entry| log.is_unloaded(it.index) && log.matches(it.index, it.term);
        entries.truncate(entries.iter().take_while(|it| is_old(it) || is_unloaded(it)).count());
        if let Some(Entry { index, term, .. }) = entries.iter().rfind(is_old) {
            let base = sender.log.base_term();
            assert!(*term <= base, "read {index} of term {term}, but the log goes on in {base}");
        }
        if !sender.send_fetched_entries(peer, &entries, now, output) || peer.has_room_to_catch_up()
        {
            sender.send_appends(peer, now, output);
        }
    }
}

impl LeaderMessageBuilder<'_> {
    /// Asks the host to read a follower's next entries from disk, or to send a snapshot if the disk lacks them.
    pub(crate) fn fetch_from_disk(&self, peer: &mut Progress, now: Time, output: &mut Output) {
        if peer.disk_fetch.pending_first_index.is_some() {
            return;
        }
        let previous = peer.next_index.previous();
        let snapshot = self.log.snapshot();
        if previous == snapshot.index {
            peer.disk_fetch.last_read_entry = Some((previous, snapshot.term));
        }
        let has_term = self.term_if_loaded(peer, previous).is_some();
        let from = if has_term { peer.next_index } else { previous };
        if !self.log.is_only_on_disk(from) && !self.log.is_unloaded(from) {
            return Self::request_snapshot(peer, now, output);
        }
        peer.disk_fetch.pending_first_index = Some(from);
        let bytes_max = self.config.message_bytes_max;
        output.entries_wanted.push(EntriesRequest { to: peer.node, from, bytes_max });
    }

    /// The term of the entry at `index`, if it is in memory or was read for this follower.
    pub(crate) fn term_if_loaded(&self, peer: &Progress, index: Index) -> Option<Term> {
        self.log.term_at(index).or_else(|| peer.disk_fetch.term_at(index))
    }

    /// Sends entries read from disk, from the follower's next index on, while its window allows. Returns whether
    /// any were sent.
    fn send_fetched_entries(
        &self,
        peer: &mut Progress,
        read: &[Entry],
        now: Time,
        output: &mut Output,
    ) -> bool {
        let mut sent = false;
        let at = |index: Index| read.iter().find(|entry| entry.index == index);
        if let Some(before) = at(peer.next_index.previous()) {
            peer.disk_fetch.last_read_entry = Some((before.index, before.term));
        }
        while peer.may_send(self.config) {
            let previous_index = peer.next_index.previous();
            let Some(previous_term) = self.term_if_loaded(peer, previous_index) else { break };
            let rest = read.partition_point(|entry| entry.index < peer.next_index);
            let entries = self.entries_that_fit(&read[rest..]);
            let last = entries.last().filter(|_| entries[0].index == peer.next_index);
            let Some(last) = last else { break };
            peer.disk_fetch.last_read_entry = Some((last.index, last.term));
            peer.record_sent_append(now, last.index, entries.iter().map(Entry::cost).sum());
            peer.update_catch_up(now, self.log.last_index(), self.config);
            let append = self.build_append(previous_index, previous_term, entries.to_vec());
            output.messages.push(self.build_message(peer.node, append));
            sent = true;
        }
        sent
    }

    /// Returns the longest prefix of `entries` that fits in one append, but at least one entry if there is any.
    fn entries_that_fit<'a>(&self, entries: &'a [Entry]) -> &'a [Entry] {
        let (bytes_max, entries_max) =
            (self.config.message_bytes_max, self.config.message_entries_max);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.cost();
            bytes <= bytes_max
        };
        let count = entries.iter().take_while(fits).count().min(entries_max).max(1);
        &entries[..count.min(entries.len())]
    }
}
