//! All outgoing snapshot transfers of a core.
//!
//! ```text
//!              acknowledged           sent       produced
//!   gone ──────┤ kept: on their way ──┤ to go again ┤ ─ still in the source ─▶
//!              └─────────────────── window ─────────┘
//! ```
//!
//! Chunks are kept until the follower has them, so that a transfer survives its link: chunks that were in flight when
//! the link was reset are resent. The follower's acknowledgements are authoritative. The number of transfers is
//! limited, and so are their bytes in flight and the size of their states, which bounds the memory that they
//! keep while it is overwritten. A follower beyond these limits asks again by itself.
//!
//! An event-loop turn sends a chunk or two, whatever the number of transfers. A node that does not answer is sent no
//! more than a window, because Raft's messages wait behind those chunks on the same link. The [`Window`] follows the
//! link's speed, and the size of the chunks follows the window.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::window::{Sent, Window};
use sunstar_base::{GroupId, Micros, NodeId, Term, Time};
use sunstar_kv::Machine;
use sunstar_pool::{SpoolId, SpoolResult, SpoolTask};
use sunstar_wire::peer::{ChunkAck, PeerBody, SnapshotChunk};
use sunstar_wire::retries::Repeat;

use super::source::SnapshotSource;
use super::spool::Spool;
use super::stream::{CHUNK_BYTES, SnapshotStream};
use crate::peers::Peers;
use crate::state::memory::image_cost::{CowImageMemoryCost, CowImagePurpose, IDLE_TIMEOUT};

/// The group and the follower of a snapshot transfer.
type TransferKey = (GroupId, NodeId);

const TRANSFERS_MAX: usize = 8;

/// The approximate snapshot bytes sent per event-loop turn: a fraction of a millisecond of work.
const SEND_BYTES_PER_TURN: usize = CHUNK_BYTES;

/// The narrowest window. Beyond its window, a node is sent only one chunk of each transfer.
const WINDOW_BYTES_MIN: u64 = 32 << 10;

/// The window that snapshots keep even if that delays clients, because a group lacks a replica until they end.
const FIRM_WINDOW_BYTES: u64 = (WINDOW_CHUNKS_MIN * CHUNK_BYTES) as u64;

/// The fewest chunks that fill a window, so that the link is busy while one is acknowledged.
const WINDOW_CHUNKS_MIN: usize = 4;

/// The time without an acknowledgement after which chunks are resent.
const RESEND_AFTER: Micros = Micros::from_secs(1);

/// The time without an acknowledgement after which a transfer is abandoned.
const TRANSFER_TIMEOUT: Micros = Micros::from_secs(10);

/// The state of a transfer after an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferProgress {
    Continues,
    /// The follower has the whole snapshot.
    Finished,
    Failed,
}

/// A chunk of a snapshot file that the follower is not known to have.
struct UnackedChunk {
    offset: u64,
    bytes: Vec<u8>,
    is_last: bool,
    /// The chunk's first sending.
    sent: Sent,
}

impl UnackedChunk {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }
}

/// A core's settings for the windows of its snapshots.
#[derive(Clone, Copy)]
pub(crate) struct WindowLimits {
    pub election_timeout: Micros,
    /// The limit on all windows together.
    pub bytes_max: u64,
}

/// The flow control state of the link to one node.
#[derive(Clone, Copy)]
struct LinkWindow {
    /// The bytes of all transfers that the node has not acknowledged.
    unacked_bytes: u64,
    window_bytes: u64,
    chunk_bytes_max: usize,
}

/// A snapshot on its way to one follower. Ends with the term of the leader that sends it.
struct Transfer {
    /// Identifies the transfer among all that this process makes.
    id: u64,
    /// The leader's term when the transfer began.
    term: Term,
    source: SnapshotSource,
    /// The bytes read from `source` so far, which is the next chunk's offset.
    next_chunk_offset: u64,
    is_stream_done: bool,
    /// The chunks that the follower is not known to have, in order, without gaps up to `next_chunk_offset`.
    unacked_chunks: VecDeque<UnackedChunk>,
    /// How many of `unacked_chunks`, from the first on, are in flight as far as is known.
    in_flight_count: usize,
    /// A gap that the follower reports up to this offset was resent already. Every chunk after a lost one brings the
    /// same report, and so does every chunk that a timeout has resent without need.
    last_resent_offset: Option<u64>,
    /// When the follower's last acknowledgement arrived, or else when the transfer began or last waited for its spool.
    acked_at: Time,
}

impl Transfer {
    /// The offset below which the follower has acknowledged everything. Never falls.
    fn acked_offset(&self) -> u64 {
        self.unacked_chunks.front().map_or(self.next_chunk_offset, |chunk| chunk.offset)
    }

    fn has_chunk_to_send(&self, link: LinkWindow) -> bool {
        if let Some(lost) = self.unacked_chunks.get(self.in_flight_count) {
            return lost.offset - self.acked_offset() < link.window_bytes;
        }
        let may_send = link.unacked_bytes < link.window_bytes || self.unacked_chunks.is_empty();
        !self.is_stream_done && may_send && self.source.is_ready()
    }

    fn next_chunk(
        &mut self,
        now: Time,
        link: LinkWindow,
        window: &mut Window,
    ) -> Option<&UnackedChunk> {
        if !self.has_chunk_to_send(link) {
            return None;
        }
        if self.in_flight_count == self.unacked_chunks.len() {
            let (bytes, is_last) = self.source.next_chunk_within(link.chunk_bytes_max);
            let sent = window.on_sent(now, bytes.len() as u64);
            let chunk = UnackedChunk { offset: self.next_chunk_offset, bytes, is_last, sent };
            self.next_chunk_offset = chunk.end();
            self.is_stream_done = is_last;
            self.unacked_chunks.push_back(chunk);
        } else if !self.unacked_chunks[0].is_last {
            // The few bytes of the last chunk are repeated only to ask whether the follower is still installing.
            Repeat::Snapshot.count();
        }
        self.in_flight_count += 1;
        self.unacked_chunks.get(self.in_flight_count - 1)
    }

    /// Handles the follower's acknowledgement that it has exactly the bytes below `next_offset`.
    fn handle_ack(&mut self, next_offset: u64, now: Time, window: &mut Window) -> TransferProgress {
        if next_offset == 0 && self.acked_offset() > 0 {
            // The follower has restarted and lost its chunks, and the leader has already discarded them.
            return TransferProgress::Failed;
        }
        if next_offset > self.next_chunk_offset || next_offset < self.acked_offset() {
            return TransferProgress::Continues;
        }
        self.acked_at = now;
        if next_offset == self.acked_offset() {
            self.resend_missing_chunks(next_offset);
        }
        while let Some(chunk) = self.unacked_chunks.pop_front_if(|chunk| chunk.end() <= next_offset)
        {
            // Ignore the last chunk's round trip, because its acknowledgement also waits for the follower's disk.
            if chunk.is_last {
                window.on_lost(&chunk.sent);
            } else {
                window.on_acked(now, &chunk.sent);
            }
            self.in_flight_count = self.in_flight_count.saturating_sub(1);
        }
        let finished = self.is_stream_done && self.unacked_chunks.is_empty();
        if finished { TransferProgress::Finished } else { TransferProgress::Continues }
    }

    /// Resends the chunks from `next_offset` on, once for each gap.
    fn resend_missing_chunks(&mut self, next_offset: u64) {
        if self.last_resent_offset < Some(next_offset) {
            self.last_resent_offset = Some(next_offset);
            self.in_flight_count = 0;
        }
    }
}

#[derive(Default)]
pub(crate) struct OutgoingSnapshots {
    /// The transfers by group and follower; at most `TRANSFERS_MAX`.
    in_flight: VecMap<TransferKey, Transfer>,
    /// The flow control window of each node to which a snapshot is being sent.
    link_windows: VecMap<NodeId, Window>,
    /// The limit on all of `link_windows` together, which they share equally.
    window_bytes_max: u64,
    /// When to next check for unresponsive followers; set while any snapshot transfer is active.
    timeout_check_at: Option<Time>,
    /// The transfer that sent the last chunk, for round-robin scheduling.
    last_served: Option<TransferKey>,
    /// Whether chunks remain that exceeded the limit of the last event-loop turn.
    has_unsent_chunks: bool,
    /// The sources of ended transfers, until they are freed.
    ended_sources: Vec<SnapshotSource>,
    /// The bytes that the images may retain together before they are spooled; `None` while the disk lacks the space.
    pub spool_above_bytes: Option<u64>,
    /// The transfers whose spool has failed, and that have not succeeded since. They do without one.
    failed_spools: VecSet<TransferKey>,
    /// The transfers that were aborted for using too much memory, and have not succeeded since.
    aborted_transfers: VecSet<TransferKey>,
}

/// The most bytes of state that all transfers together may hold. A single transfer may exceed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetainedBytesMax(pub u64);

impl OutgoingSnapshots {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether sending one more snapshot, of `bytes` bytes, would exceed the limit on memory or concurrent transfers.
    pub(crate) fn is_full(&self, bytes: u64, RetainedBytesMax(max): RetainedBytesMax) -> bool {
        let exceeds_limit = !self.is_empty() && self.retained_bytes_max() + bytes > max;
        exceeds_limit || self.in_flight.len() >= TRANSFERS_MAX
    }

    /// Returns an upper bound on the bytes of state that outgoing snapshots keep in memory.
    pub(super) fn retained_bytes_max(&self) -> u64 {
        self.in_flight.values().map(|it| it.source.stream.retained_bytes_max()).sum()
    }

    /// Appends to `costs` the extra memory that each outgoing copy-on-write snapshot keeps alive. Only the part of the
    /// keyspace in `pages` is measured anew. Begins to spool the images that have become costly.
    pub(super) fn measure_cow_images<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<CowImageMemoryCost>,
    ) {
        let share =
            self.spool_above_bytes.and_then(|it| it.checked_div(self.in_flight.len() as u64));
        for (key @ &(group, to), Transfer { id, source, acked_at, .. }) in &mut self.in_flight {
            if !source.holds_image() {
                continue;
            }
            let bytes = source.stream.measure_retained_bytes(state(group), pages);
            let worst_case_bytes = source.stream.retained_bytes_max();
            if share.is_some_and(|share| bytes > share) && !self.failed_spools.contains(key) {
                source
                    .spool
                    .get_or_insert_with(|| Spool::new(SpoolId::Snapshot { group, number: *id }));
            }
            let is_undroppable = share.is_some() && source.spool.is_some()
                || self.aborted_transfers.contains(key) && now.since(*acked_at) < IDLE_TIMEOUT;
            let purpose = CowImagePurpose::Member(to);
            let cost =
                CowImageMemoryCost { group, purpose, bytes, worst_case_bytes, is_undroppable };
            costs.push(cost);
        }
    }

    pub(crate) fn abort_to_free_memory(&mut self, key: TransferKey) {
        self.end_matching(|other, _| *other == key);
        self.aborted_transfers.insert(key);
    }

    pub(crate) fn contains(&self, group: GroupId, to: NodeId) -> bool {
        self.in_flight.contains_key(&(group, to))
    }

    /// Starts a transfer, whose chunks are then sent by `send`.
    pub(crate) fn start(
        &mut self,
        now: Time,
        (group, to): TransferKey,
        transfer: u64,
        term: Term,
        stream: SnapshotStream,
        limits: WindowLimits,
    ) {
        let free = self.in_flight.len() < TRANSFERS_MAX;
        assert!(free && !self.contains(group, to), "{group} to {to}: not to begin");
        let outgoing = Transfer {
            id: transfer,
            term,
            source: SnapshotSource::new(stream),
            next_chunk_offset: 0,
            is_stream_done: false,
            unacked_chunks: VecDeque::new(),
            in_flight_count: 0,
            last_resent_offset: None,
            acked_at: now,
        };
        self.in_flight.insert((group, to), outgoing);
        let window = Window::new(WINDOW_BYTES_MIN..=limits.bytes_max, limits.election_timeout);
        self.link_windows.entry(to).or_insert(window.yielding_above(FIRM_WINDOW_BYTES));
        self.window_bytes_max = limits.bytes_max;
        self.timeout_check_at.get_or_insert(now + RESEND_AFTER);
    }

    /// Sends chunks round-robin across the transfers, as far as the windows and `SEND_BYTES_PER_TURN` allow.
    pub(crate) fn send(&mut self, now: Time, peers: &mut Peers) {
        let mut left = SEND_BYTES_PER_TURN;
        self.has_unsent_chunks = false;
        while let Some(key) = self.next_to_send(peers) {
            if left == 0 {
                self.has_unsent_chunks = true;
                return;
            }
            self.last_served = Some(key);
            left = left.saturating_sub(self.send_chunk(now, key, peers));
        }
    }

    /// Moves one chunk of an image to its spool, and reads back those that are to be sent next. Call it after `send`.
    #[inline]
    pub(crate) fn serve_spools(&mut self, tasks: &mut Vec<SpoolTask>) {
        let mut may_write = self.spool_above_bytes.is_some();
        for Transfer { source, .. } in self.in_flight.values_mut() {
            if may_write && source.maybe_spool_chunk(tasks) {
                (may_write, self.has_unsent_chunks) = (false, true);
            }
            if let Some(spool) = &mut source.spool {
                spool.read_ahead(tasks);
            }
        }
    }

    /// Passes the result of an operation on a spool to its transfer. If that fails by it, returns its follower.
    pub(crate) fn handle_spool_result(
        &mut self,
        id: SpoolId,
        result: SpoolResult,
    ) -> Option<NodeId> {
        let owns =
            |transfer: &Transfer| transfer.source.spool.as_ref().is_some_and(|it| it.id == id);
        let (&key, transfer) = self.in_flight.iter_mut().find(|(_, it)| owns(it))?;
        if transfer.source.spool.as_mut()?.complete_task(result) {
            return None;
        }
        self.end_matching(|other, _| *other == key);
        self.failed_spools.insert(key);
        Some(key.1)
    }

    /// The next transfer, round robin, that has a chunk to send.
    fn next_to_send(&self, peers: &Peers) -> Option<TransferKey> {
        let if_ready = |(key, transfer): (&TransferKey, &Transfer)| {
            let is_ready = peers.is_up(key.1) && transfer.has_chunk_to_send(self.link_to(key.1));
            is_ready.then_some(*key)
        };
        let mut later =
            self.in_flight.iter().skip_while(|&(&key, _)| Some(key) <= self.last_served);
        later.find_map(if_ready).or_else(|| self.in_flight.iter().find_map(if_ready))
    }

    /// Returns the flow control state for `node`, which must have a snapshot transfer in flight.
    fn link_to(&self, node: NodeId) -> LinkWindow {
        let window = &self.link_windows[&node];
        let share = self.window_bytes_max / self.link_windows.len() as u64;
        let window_bytes = window.bytes().min(share);
        let chunk_count =
            self.in_flight.keys().filter(|it| it.1 == node).count().max(WINDOW_CHUNKS_MIN);
        // Split chunks to fit the send window, unless it is wide: on so fast a link, splitting only costs copies.
        let narrow =
            usize::try_from(window_bytes).ok().filter(|_| window_bytes < FIRM_WINDOW_BYTES);
        let chunk_bytes_max = narrow.map_or(usize::MAX, |bytes| bytes / chunk_count);
        LinkWindow { unacked_bytes: window.in_flight_bytes(), window_bytes, chunk_bytes_max }
    }

    /// Sends the next chunk of a transfer. Returns how long it was.
    fn send_chunk(&mut self, now: Time, key: TransferKey, peers: &mut Peers) -> usize {
        let (link, (group, to)) = (self.link_to(key.1), key);
        let Some(outgoing) = self.in_flight.get_mut(&key) else { return 0 };
        let (transfer, term) = (outgoing.id, outgoing.term);
        let (index, covered) =
            (outgoing.source.stream.meta.index, outgoing.source.stream.meta.term);
        let window = self.link_windows.get_mut(&to).expect("a transfer has a window");
        let Some(next) = outgoing.next_chunk(now, link, window) else { return 0 };
        let (offset, last, data) = (next.offset, next.is_last, &next.bytes[..]);
        let chunk = PeerBody::SnapshotChunk(SnapshotChunk {
            transfer_id: transfer,
            index,
            term: covered,
            offset,
            is_last: last,
            data,
        });
        peers.send_body(to, group, term, &chunk);
        // Use one frame per chunk. Chunks in one frame arrive together, which would inflate the measured round trip.
        peers.close_outgoing_frame(to, group);
        data.len()
    }

    /// Takes a follower's acknowledgement, and ends the transfer if it has finished or failed.
    pub(crate) fn handle_ack(
        &mut self,
        now: Time,
        key @ (_, from): TransferKey,
        ack: ChunkAck,
    ) -> TransferProgress {
        let transfer = self.in_flight.get_mut(&key).filter(|it| it.id == ack.transfer_id);
        let Some(transfer) = transfer else { return TransferProgress::Continues };
        let window = self.link_windows.get_mut(&from).expect("a transfer has a window");
        let progress = if ack.failed {
            TransferProgress::Failed
        } else {
            transfer.handle_ack(ack.next_offset, now, window)
        };
        if progress == TransferProgress::Finished {
            self.aborted_transfers.remove(&key);
            self.failed_spools.remove(&key);
        }
        if progress != TransferProgress::Continues {
            self.end_matching(|other, _| *other == key);
        }
        progress
    }

    /// Marks the chunks in flight to `node` for resending, after its link was reset.
    pub(crate) fn handle_link_reset(&mut self, node: NodeId) {
        for (_, transfer) in self.in_flight.iter_mut().filter(|((_, to), _)| *to == node) {
            transfer.in_flight_count = 0;
        }
    }

    /// Ends `group`'s snapshot transfers from other terms. `leads_in` is the current term if this node leads, else `None`.
    pub(crate) fn end_stale_transfers(&mut self, group: GroupId, leads_in: Option<Term>) {
        if !self.is_empty() {
            self.end_matching(|key, transfer| key.0 == group && Some(transfer.term) != leads_in);
        }
    }

    /// Ends the transfers that `ends` selects, and returns their groups and followers.
    fn end_matching(&mut self, ends: impl Fn(&TransferKey, &Transfer) -> bool) -> Vec<TransferKey> {
        let mut keys = Vec::new();
        for (key, ended) in self.in_flight.take_if(|key, transfer| ends(key, transfer)) {
            let window = self.link_windows.get_mut(&key.1).expect("a transfer has a window");
            for chunk in &ended.unacked_chunks {
                window.on_lost(&chunk.sent);
            }
            self.ended_sources.push(ended.source);
            keys.push(key);
        }
        self.link_windows.retain(|node, _| self.in_flight.keys().any(|(_, to)| to == node));
        keys
    }

    pub(super) fn take_ended_sources(&mut self) -> Vec<SnapshotSource> {
        std::mem::take(&mut self.ended_sources)
    }

    /// Resends to silent followers, and gives up on those that have been silent for long. Returns
    /// the transfers given up.
    pub(crate) fn check_timeouts(&mut self, now: Time) -> Vec<TransferKey> {
        if self.timeout_check_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        for transfer in self.in_flight.values_mut() {
            if transfer.unacked_chunks.is_empty() && !transfer.source.is_ready() {
                // The follower has nothing to answer while this node waits for its disk.
                transfer.acked_at = now;
            }
        }
        let silent = |transfer: &Transfer| now.since(transfer.acked_at);
        let lost = self.end_matching(|_, transfer| silent(transfer) >= TRANSFER_TIMEOUT);
        for ((_, to), transfer) in &mut self.in_flight {
            // Resend with exponential backoff. Otherwise a slow link would fill up with duplicates.
            if (silent(transfer).0 / RESEND_AFTER.0).is_power_of_two() {
                transfer.in_flight_count = 0;
                transfer.last_resent_offset = Some(transfer.next_chunk_offset);
                // If only the last chunk is left, the follower is writing the state to its disk, and the link is sound.
                if transfer.unacked_chunks.front().is_some_and(|chunk| !chunk.is_last) {
                    self.link_windows.get_mut(to).expect("a transfer has a window").restart(now);
                }
            }
        }
        self.timeout_check_at = (!self.is_empty()).then(|| now + RESEND_AFTER);
        lost
    }

    /// Returns when `send` or `check_timeouts` next has work to do.
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.has_unsent_chunks { Some(Time(0)) } else { self.timeout_check_at }
    }
}

#[cfg(test)]
mod tests;
