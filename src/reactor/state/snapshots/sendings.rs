//! Snapshots on their way to followers, all of a core's.
//!
//! ```text
//!              acknowledged           sent       produced
//!   gone ──────┤ kept: on their way ──┤ to go again ┤ ─ still in the stream ─▶
//!              └─────────────────── window ─────────┘
//! ```
//!
//! Pieces are kept until the follower has them, so that a transfer survives its link: pieces that
//! were in flight when the link was reset go again. The follower's word on what it has is final.
//! The number of transfers is limited, which bounds the bytes in flight, and so is the size of
//! their states, which bounds the memory that they keep while it is overwritten. A follower beyond
//! these limits asks again by itself.
//!
//! A turn sends a piece or two, whatever the number of transfers. A node that does not answer is
//! sent no more than a window, because Raft's messages wait behind those pieces on the same link. The
//! [`Window`] follows the link's speed, and the size of the pieces follows the window.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{GroupId, Micros, NodeId, Term, Time};
use sunstar_kv::Machine;
use sunstar_raft::hosting::Window;
use sunstar_wire::peer::PeerBody;

use super::stream::{PIECE_BYTES, SnapshotStream};
use crate::messages::chunk::ChunkAck;
use crate::peers::Peers;
use crate::state::memory::cost::{Cost, Holder, READ_WITHIN};

/// Transfers of one core at once, at most.
const SENDINGS_MAX: usize = 8;

/// Bytes that one turn sends, about. Making and sending them takes a fraction of a millisecond.
const TURN_BYTES: usize = PIECE_BYTES;

/// How many bytes one node may leave unacknowledged. Beyond that it is sent only one piece of each
/// transfer.
const WINDOW_BYTES: RangeInclusive<u64> = 32 << 10..=4 * PIECE_BYTES as u64;

/// The fewest pieces that fill a window, so that the link is busy while one is acknowledged.
const WINDOW_PIECES_MIN: usize = 4;

/// The silence after which pieces are sent again: the follower has lost them, or the link its
/// answer.
const RESEND_AFTER: Micros = Micros::from_secs(1);

/// The silence after which a transfer is given up, because the follower has lost it.
const SILENCE_MAX: Micros = Micros::from_secs(10);

/// The state of a transfer after an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The transfer goes on.
    Continues,
    /// The follower has the whole snapshot.
    Finished,
    /// The transfer is given up.
    Failed,
}

/// A piece of a snapshot file that the follower is not known to have.
struct Piece {
    offset: u64,
    bytes: Vec<u8>,
    last: bool,
    /// When the piece first left, and the bytes then in flight to its node, its own included.
    sent_at: Time,
    in_flight: u64,
}

impl Piece {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }
}

/// What the link to one node can take now.
#[derive(Clone, Copy)]
struct Link {
    /// Bytes of all transfers that the node has not acknowledged.
    unacknowledged: u64,
    window_bytes: u64,
    piece_bytes_max: usize,
}

/// A snapshot on its way to one follower. Ends with the term of the leader that sends it.
struct Sending {
    /// Identifies the transfer among all that this process makes.
    transfer: u64,
    /// The leader's term when the transfer began.
    term: Term,
    stream: SnapshotStream,
    /// Where the next piece of the stream goes: the bytes taken out of it so far.
    produced: u64,
    /// Whether the stream's last piece was taken out.
    ended: bool,
    /// The pieces that the follower is not known to have, in order, without gaps up to `produced`.
    pieces: VecDeque<Piece>,
    /// How many of `pieces`, from the first on, are in flight as far as is known.
    sent: usize,
    /// The offset of the last gap that the follower reported and that was resent. Every piece after
    /// a lost one brings the same report, so it is resent only once.
    lacking: Option<u64>,
    /// When the follower was last heard, or the transfer began.
    heard_at: Time,
}

impl Sending {
    /// The offset below which the follower has acknowledged everything. Never falls.
    fn acknowledged(&self) -> u64 {
        self.pieces.front().map_or(self.produced, |piece| piece.offset)
    }

    /// Bytes that were taken out of the stream and that the follower is not known to have.
    fn unacknowledged(&self) -> u64 {
        self.produced - self.acknowledged()
    }

    /// Whether there is a piece to send now.
    fn has_piece(&self, link: Link) -> bool {
        let may = link.unacknowledged < link.window_bytes || self.pieces.is_empty();
        self.sent < self.pieces.len() || !self.ended && may
    }

    /// The next piece to send, if there is one.
    fn next_piece(&mut self, now: Time, link: Link) -> Option<&Piece> {
        if !self.has_piece(link) {
            return None;
        }
        if self.sent == self.pieces.len() {
            let (bytes, last) = self.stream.next_piece_within(link.piece_bytes_max);
            let in_flight = link.unacknowledged + bytes.len() as u64;
            let piece = Piece { offset: self.produced, bytes, last, sent_at: now, in_flight };
            self.produced = piece.end();
            self.ended = last;
            self.pieces.push_back(piece);
        }
        self.sent += 1;
        self.pieces.get(self.sent - 1)
    }

    /// Takes the follower's word that it has everything below `next_offset`, and nothing after it.
    fn heard(&mut self, next_offset: u64, now: Time, window: &mut Window) -> Progress {
        if next_offset == 0 && self.acknowledged() > 0 {
            // The follower has restarted: the pieces that it had are gone on both sides.
            return Progress::Failed;
        }
        if next_offset > self.produced || next_offset < self.acknowledged() {
            return Progress::Continues;
        }
        self.heard_at = now;
        if next_offset == self.acknowledged() {
            self.resend_lacking(next_offset);
        }
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.end() <= next_offset) {
            // The answer to the last piece has waited for the follower's disk, and says nothing of the link.
            if !piece.last {
                window.acknowledged(now, piece.sent_at, piece.in_flight);
            }
            self.sent = self.sent.saturating_sub(1);
        }
        let finished = self.ended && self.pieces.is_empty();
        if finished { Progress::Finished } else { Progress::Continues }
    }

    /// Resends the pieces from `next_offset` on, once for each gap.
    fn resend_lacking(&mut self, next_offset: u64) {
        if self.lacking != Some(next_offset) {
            self.lacking = Some(next_offset);
            self.sent = 0;
        }
    }
}

/// All transfers of a core's replicas to their followers.
#[derive(Default)]
pub(crate) struct Sendings {
    /// The transfers by group and follower; at most `SENDINGS_MAX`.
    in_flight: VecMap<(GroupId, NodeId), Sending>,
    /// The window of each node that has a transfer in flight.
    windows: VecMap<NodeId, Window>,
    /// When silent followers are looked for next; set while there are transfers.
    check_at: Option<Time>,
    /// The transfer that sent the last piece. The others have their turn before it.
    served: Option<(GroupId, NodeId)>,
    /// Whether there is more to send than the last turn could.
    more: bool,
    /// The streams of ended transfers, until they are freed.
    ended: Vec<SnapshotStream>,
    /// Transfers that were dropped for their cost, and have not succeeded since.
    dropped: VecSet<(GroupId, NodeId)>,
}

/// The most bytes of state that all transfers together may hold. A single transfer may exceed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrozenMax(pub u64);

impl Sendings {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether the limits forbid another transfer, of a state of `bytes` bytes.
    pub(crate) fn is_full(&self, bytes: u64, FrozenMax(max): FrozenMax) -> bool {
        let too_much = !self.is_empty() && self.frozen_bytes() + bytes > max;
        too_much || self.in_flight.len() >= SENDINGS_MAX
    }

    /// Bytes of state that the transfers hold on to, at most.
    pub(super) fn frozen_bytes(&self) -> u64 {
        self.in_flight.values().map(|sending| sending.stream.frozen_bytes()).sum()
    }

    /// Measures these `pages` of the transfers' states, and adds what each costs to `costs`.
    pub(super) fn measure<'a>(
        &mut self,
        now: Time,
        state: &impl Fn(GroupId) -> Option<&'a Machine>,
        pages: &Range<usize>,
        costs: &mut Vec<Cost>,
    ) {
        for (key @ &(group, to), Sending { stream, heard_at, .. }) in &mut self.in_flight {
            let (bytes, bytes_max) = (stream.measure(state(group), pages), stream.frozen_bytes());
            let is_kept = self.dropped.contains(key) && now.since(*heard_at) < READ_WITHIN;
            costs.push(Cost { group, holder: Holder::Member(to), bytes, bytes_max, is_kept });
        }
    }

    /// Ends a transfer that holds too much memory.
    pub(crate) fn drop_costly(&mut self, key: (GroupId, NodeId)) {
        self.end(|its, _| *its == key);
        self.dropped.insert(key);
    }

    pub(crate) fn contains(&self, group: GroupId, to: NodeId) -> bool {
        self.in_flight.contains_key(&(group, to))
    }

    /// Begins a transfer; its pieces leave with `send`.
    pub(crate) fn begin(
        &mut self,
        now: Time,
        (group, to): (GroupId, NodeId),
        transfer: u64,
        term: Term,
        stream: SnapshotStream,
        election_timeout: Micros,
    ) {
        let free = self.in_flight.len() < SENDINGS_MAX;
        assert!(free && !self.contains(group, to), "{group} to {to}: not to begin");
        let sending = Sending {
            transfer,
            term,
            stream,
            produced: 0,
            ended: false,
            pieces: VecDeque::new(),
            sent: 0,
            lacking: None,
            heard_at: now,
        };
        self.in_flight.insert((group, to), sending);
        self.windows.entry(to).or_insert(Window::new(WINDOW_BYTES, election_timeout));
        self.check_at.get_or_insert(now + RESEND_AFTER);
    }

    /// Sends as many pieces as the windows and one turn allow, of each transfer in turn.
    pub(super) fn send(&mut self, now: Time, peers: &mut Peers) {
        let mut left = TURN_BYTES;
        self.more = false;
        while let Some(key) = self.next_to_send(peers) {
            if left == 0 {
                self.more = true;
                return;
            }
            self.served = Some(key);
            left = left.saturating_sub(self.send_piece(now, key, peers));
        }
    }

    /// The next transfer, round robin, that has a piece to send.
    fn next_to_send(&self, peers: &Peers) -> Option<(GroupId, NodeId)> {
        let may = |(key, sending): (&(GroupId, NodeId), &Sending)| {
            let goes = peers.is_up(key.1) && sending.has_piece(self.link_to(key.1));
            goes.then_some(*key)
        };
        let mut later = self.in_flight.iter().skip_while(|&(&key, _)| Some(key) <= self.served);
        later.find_map(may).or_else(|| self.in_flight.iter().find_map(may))
    }

    /// The link to a node that has a transfer in flight.
    fn link_to(&self, node: NodeId) -> Link {
        let to_it = || self.in_flight.iter().filter(|((_, to), _)| *to == node);
        let unacknowledged = to_it().map(|(_, sending)| sending.unacknowledged()).sum();
        let window_bytes = self.windows[&node].bytes();
        let pieces = to_it().count().max(WINDOW_PIECES_MIN);
        // A fast link takes pieces whole, which saves copying them.
        let narrow =
            usize::try_from(window_bytes).ok().filter(|_| window_bytes < *WINDOW_BYTES.end());
        let piece_bytes_max = narrow.map_or(usize::MAX, |bytes| bytes / pieces);
        Link { unacknowledged, window_bytes, piece_bytes_max }
    }

    /// Sends the next piece of a transfer. Returns how long it was.
    fn send_piece(&mut self, now: Time, key: (GroupId, NodeId), peers: &mut Peers) -> usize {
        let (link, (group, to)) = (self.link_to(key.1), key);
        let Some(sending) = self.in_flight.get_mut(&key) else { return 0 };
        let (transfer, term) = (sending.transfer, sending.term);
        let (index, covered) = (sending.stream.meta.index, sending.stream.meta.term);
        let Some(Piece { offset, bytes, last, .. }) = sending.next_piece(now, link) else {
            return 0;
        };
        let (offset, last, data) = (*offset, *last, &bytes[..]);
        let chunk = PeerBody::SnapshotChunk { transfer, index, term: covered, offset, last, data };
        peers.send_body(to, group, term, &chunk);
        // Pieces of one frame arrive together, and the first would make the link seem long.
        peers.end_frame(to, group);
        data.len()
    }

    /// Takes a follower's acknowledgement, and ends the transfer if it has finished or failed.
    pub(crate) fn acknowledged(
        &mut self,
        now: Time,
        (group, from): (GroupId, NodeId),
        ack: ChunkAck,
    ) -> Progress {
        let Some(sending) = self.in_flight.get_mut(&(group, from)) else {
            return Progress::Continues;
        };
        if sending.transfer != ack.transfer {
            return Progress::Continues;
        }
        let window = self.windows.get_mut(&from).expect("a transfer has a window");
        let progress =
            if ack.failed { Progress::Failed } else { sending.heard(ack.next_offset, now, window) };
        if progress == Progress::Finished {
            self.dropped.remove(&(group, from));
        }
        if progress != Progress::Continues {
            self.end(|key, _| *key == (group, from));
        }
        progress
    }

    /// Marks the pieces in flight to `node` for resending, after its link was reset.
    pub(super) fn reset(&mut self, node: NodeId) {
        for (_, sending) in self.in_flight.iter_mut().filter(|((_, to), _)| *to == node) {
            sending.sent = 0;
        }
    }

    /// Ends the transfers of `group`, except those begun in the term that its replica here
    /// `leads_in`.
    pub(crate) fn end_but_of(&mut self, group: GroupId, leads_in: Option<Term>) {
        if !self.is_empty() {
            self.end(|key, sending| key.0 == group && Some(sending.term) != leads_in);
        }
    }

    /// Ends the transfers that `ends` selects, and returns their groups and followers.
    fn end(
        &mut self,
        ends: impl Fn(&(GroupId, NodeId), &Sending) -> bool,
    ) -> Vec<(GroupId, NodeId)> {
        let ended = self.in_flight.take_if(|key, sending| ends(key, sending)).into_iter();
        let (keys, streams): (_, Vec<_>) = ended.map(|(key, ended)| (key, ended.stream)).unzip();
        self.ended.extend(streams);
        self.windows.retain(|node, _| self.in_flight.keys().any(|(_, to)| to == node));
        keys
    }

    /// Takes out the streams of ended transfers, to be freed.
    pub(super) fn take_ended(&mut self) -> Vec<SnapshotStream> {
        std::mem::take(&mut self.ended)
    }

    /// Resends to silent followers, and gives up on those that have been silent for long. Returns
    /// the transfers given up.
    pub(super) fn check(&mut self, now: Time) -> Vec<(GroupId, NodeId)> {
        if self.check_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let silent = |sending: &Sending| now.since(sending.heard_at);
        let lost = self.end(|_, sending| silent(sending) >= SILENCE_MAX);
        for sending in self.in_flight.values_mut() {
            // The pauses double, or a slow link would fill up with copies.
            if (silent(sending).0 / RESEND_AFTER.0).is_power_of_two() {
                sending.sent = 0;
            }
        }
        self.check_at = (!self.is_empty()).then(|| now + RESEND_AFTER);
        lost
    }

    /// When `send` or `check` has something to do.
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.more { Some(Time(0)) } else { self.check_at }
    }
}

#[cfg(test)]
mod tests;
