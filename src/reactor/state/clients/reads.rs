//! Linearizable reads: one read-index round for all reads of a group that arrived in one event-loop turn.
//!
//! ```text
//! read frame ─▶ gathering ──Raft::read──▶ asked ──ReadState──▶ confirmed ──applied──▶ answered
//! ```
//!
//! A round begins after its reads have arrived, and they must see all that is committed by then. A read that finds a
//! key that has expired by the clock, but not yet by the last applied entry, waits until the log has caught up
//! (`expiring`).
//!
//! A leader skips the round trip if all reads may be stale: those of a rehearsal at the gateway, which validates
//! its keys later. A frame with a follower's voucher is confirmed on arrival (`clients/vouchers`).
//!
//! Source: Ongaro's thesis, section 6.4.

use std::collections::VecDeque;

use sunstar_base::{AlignedBuf, GroupId, Index, WallTime};
use sunstar_txn::envelope::allows_stale_read;
use sunstar_wire::client::{
    Operation, OperationKind, Request, parse_request, peek_first_read_call,
};
use sunstar_wire::frame;
use sunstar_wire::retries::Repeat;

use super::pieces::WantedReply;
use crate::messages::requests::Waiter;

/// The maximum read-index rounds in flight per group. Later reads are batched for the next round, so that rounds grow
/// under load instead of multiplying.
const READ_ROUNDS_IN_FLIGHT_MAX: usize = 2;

/// The maximum bytes of read frames that one group queues for its next read-index round.
const QUEUED_BYTES_MAX: usize = 8 << 20;

/// The reads that share one read-index round: `waiters[i]` awaits the answer to the i-th frame.
#[derive(Debug, Default)]
pub(crate) struct ReadRound {
    pub request_frames: AlignedBuf,
    pub waiters: Vec<Waiter>,
    /// How many requests at the start of `waiters` are answered.
    pub answered_count: usize,
    /// The number of bytes at the start of `request_frames` whose read requests have been answered.
    pub answered_requests_end_offset: usize,
    /// Which of a multi-leader group's Raft logs was asked for the read index; `None` for the group's main log.
    read_index_lane: Option<GroupId>,
    /// The log time that the next frame must wait for, because it read a key whose expiry is not applied yet.
    pub awaited_log_time: WallTime,
    /// Set if the round has no read index, because it only asks for a piece of this reply.
    pub wanted_reply: Option<Box<WantedReply>>,
    /// The highest read index of the confirmed frames that joined this round while it was in flight.
    read_index_min: Index,
}

impl ReadRound {
    fn push(&mut self, waiting: Waiter, frame: &[u8]) {
        self.request_frames.extend_from_slice(frame);
        self.waiters.push(waiting);
    }
}

/// The pending reads of one group, batched into read-index rounds.
#[derive(Debug, Default)]
pub(crate) struct PendingReads {
    next_round: ReadRound,
    /// The batches of reads that wait for their read index, each with its ID, oldest first.
    in_flight: VecDeque<(u64, ReadRound)>,
    /// The confirmed read rounds whose read index is not applied yet.
    confirmed: VecDeque<(Index, ReadRound)>,
    /// The ID, passed to Raft as the read context, of the newest round.
    last_round_id: u64,
    /// The bytes of frames in all rounds.
    frame_bytes: usize,
}

impl PendingReads {
    pub(crate) fn is_full(&self, length: usize) -> bool {
        self.next_round.request_frames.len() + length > QUEUED_BYTES_MAX
    }

    /// The bytes of the frames of all unanswered reads.
    pub(crate) fn frame_bytes(&self) -> usize {
        self.frame_bytes
    }

    pub(crate) fn push(&mut self, waiting: Waiter, frame: &[u8]) {
        self.frame_bytes += frame.len();
        self.next_round.push(waiting, frame);
    }

    /// Adds a frame whose read index in the group's main log is known. If an earlier frame of its connection is not
    /// confirmed yet, it joins that frame's round. Otherwise a pipeline's later reads could see older data.
    pub(crate) fn push_confirmed(&mut self, waiting: Waiter, frame: &[u8], index: Index) {
        self.frame_bytes += frame.len();
        let precedes =
            |round: &ReadRound| round.waiters.iter().any(|it| it.origin == waiting.origin);
        match self.in_flight.iter_mut().map(|(_, round)| round).rfind(|round| precedes(round)) {
            _ if precedes(&self.next_round) => self.next_round.push(waiting, frame),
            Some(round) if round.read_index_lane.is_some() => self.next_round.push(waiting, frame),
            Some(round) => {
                round.read_index_min = round.read_index_min.max(index);
                round.push(waiting, frame);
            }
            None => {
                let mut round = ReadRound::default();
                round.push(waiting, frame);
                self.confirmed.push_back((index, round));
            }
        }
    }

    /// Queues a request for a piece of a long reply, to be answered without a read index.
    #[cold]
    pub(crate) fn push_piece(&mut self, waiting: Waiter, frame: &[u8], reply: WantedReply) {
        self.frame_bytes += frame.len();
        let round = ReadRound {
            request_frames: AlignedBuf::copy_of(frame),
            waiters: vec![waiting],
            wanted_reply: Some(Box::new(reply)),
            ..ReadRound::default()
        };
        self.confirmed.push_back((Index::ZERO, round));
    }

    /// Returns the ID for a new read-index round, if one should start.
    pub(crate) fn due_round_id(&self) -> Option<u64> {
        let wanted =
            !self.next_round.waiters.is_empty() && self.in_flight.len() < READ_ROUNDS_IN_FLIGHT_MAX;
        wanted.then_some(self.last_round_id + 1)
    }

    /// Whether all reads queued for the next read-index round tolerate stale data.
    pub(crate) fn tolerates_stale_state(&self) -> bool {
        let may_be_stale =
            |it: Operation<'_>| it.kind == OperationKind::Call && allows_stale_read(it.value);
        frame::trusted_frames(&self.next_round.request_frames).all(|frame| {
            peek_first_read_call(&frame).is_some_and(allows_stale_read)
                && matches!(parse_request(&frame), Ok(Request::Read(batch)) if batch.operations().all(may_be_stale))
        })
    }

    /// Starts one Raft read-index request, with ID `context`, for all queued reads. A multi-leader group has several
    /// Raft logs: `lane` is the one that is asked, and `None` means the group's main log.
    pub(crate) fn start_round(&mut self, context: u64, lane: Option<GroupId>) {
        assert_eq!(context, self.last_round_id + 1, "rounds begin in order");
        self.last_round_id = context;
        let round = std::mem::take(&mut self.next_round);
        self.in_flight.push_back((context, ReadRound { read_index_lane: lane, ..round }));
    }

    pub(crate) fn confirm(&mut self, context: u64, index: Index) {
        if let Some(round) = self.remove(context) {
            self.confirmed.push_back((index.max(round.read_index_min), round));
        }
    }

    /// Removes and returns the round `context`, which Raft could not confirm.
    pub(crate) fn take_unconfirmed_round(&mut self, context: u64) -> Option<ReadRound> {
        let round = self.remove(context)?;
        self.frame_bytes -= round.request_frames.len();
        Some(round)
    }

    /// Adds a failed round's reads to the next round. That is safe, because no client has had a
    /// reply.
    pub(crate) fn retry(&mut self, round: ReadRound) {
        Repeat::Request.count();
        self.add_to_next_round(round);
    }

    /// Makes the reads of `round` wait for the next read index.
    pub(crate) fn add_to_next_round(&mut self, round: ReadRound) {
        self.frame_bytes += round.request_frames.len();
        self.next_round.request_frames.extend_from_slice(&round.request_frames);
        self.next_round.waiters.extend(round.waiters);
    }

    /// Removes and returns a confirmed batch of reads that can be answered now. `is_applied` returns whether a lane's log is
    /// applied up to an index, and `clock` is the applied log time.
    pub(crate) fn pop_confirmed(
        &mut self,
        clock: WallTime,
        is_applied: impl Fn(Option<GroupId>, Index) -> bool,
    ) -> Option<ReadRound> {
        let is_ready = |(index, round): &(Index, ReadRound)| {
            round.awaited_log_time <= clock && is_applied(round.read_index_lane, *index)
        };
        let at = self.confirmed.iter().position(is_ready)?;
        let (_, round) = self.confirmed.remove(at)?;
        self.frame_bytes -= round.request_frames.len();
        Some(round)
    }

    /// Puts back a confirmed round that is only partly answered.
    pub(crate) fn put_back(&mut self, round: ReadRound) {
        self.frame_bytes += round.request_frames.len();
        self.confirmed.push_front((Index::ZERO, round));
    }

    /// Whether any batch of reads has its read index, and waits for that index to be applied.
    pub(crate) fn has_confirmed_round(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Whether any batch of reads can be answered, given the state machine's `applied` index and its time, `clock`.
    pub(crate) fn has_answerable_round(&self, applied: Index, clock: WallTime) -> bool {
        let mut rounds = self.confirmed.iter();
        rounds.any(|(index, round)| *index <= applied && round.awaited_log_time <= clock)
    }

    /// Removes and returns the reads that have no round yet, when there is no leader to ask.
    pub(crate) fn take_next_round(&mut self) -> ReadRound {
        self.frame_bytes -= self.next_round.request_frames.len();
        std::mem::take(&mut self.next_round)
    }

    /// Removes all reads, and returns the unanswered ones for the caller to reject. A late read-index response for them
    /// is harmless, because request IDs are never reused.
    pub(crate) fn take_all(&mut self) -> Vec<Waiter> {
        let unanswered = self.waiters().copied().collect();
        *self = Self { last_round_id: self.last_round_id, ..Self::default() };
        unanswered
    }

    pub(super) fn waiters(&self) -> impl Iterator<Item = &Waiter> {
        let asked = self.in_flight.iter().map(|(_, round)| round);
        let confirmed = self.confirmed.iter().map(|(_, round)| round);
        let rounds = asked.chain(confirmed).chain([&self.next_round]);
        rounds.flat_map(|round| &round.waiters[round.answered_count..])
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.next_round.waiters.is_empty() && self.in_flight.is_empty() && self.confirmed.is_empty()
    }

    fn remove(&mut self, context: u64) -> Option<ReadRound> {
        let at = self.in_flight.iter().position(|(asked, _)| *asked == context)?;
        self.in_flight.remove(at).map(|(_, round)| round)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::state::fixtures::pending_request;

    #[test]
    fn taking_all_pending_reads_skips_those_already_answered() {
        let (mut reads, waiters) = (PendingReads::default(), [1, 2].map(pending_request).to_vec());
        reads.put_back(ReadRound { waiters, answered_count: 1, ..ReadRound::default() });
        assert!(matches!(reads.take_all()[..], [Waiter { request_id: 2, .. }]));
    }

    #[test]
    fn a_confirmed_frame_stays_behind_its_connection_and_keeps_its_index() {
        let mut reads = PendingReads::default();
        reads.push(pending_request(1), b"first");
        reads.push_confirmed(pending_request(2), b"second", Index(7));
        reads.start_round(1, None);
        reads.push_confirmed(pending_request(3), b"third", Index(9));
        assert!(!reads.has_confirmed_round());
        reads.confirm(1, Index(7));
        assert!(!reads.has_answerable_round(Index(8), WallTime(0)));
        let round = reads.pop_confirmed(WallTime(0), |_, index| index <= Index(9));
        assert!(round.expect("confirmed").waiters.iter().map(|it| it.request_id).eq(1..=3));
        assert_eq!(reads.frame_bytes(), 0);
    }

    /// Raft may still confirm a round after its reads were rejected.
    #[test]
    fn a_late_confirmation_does_not_apply_to_a_newer_round() {
        let mut reads = PendingReads::default();
        reads.push(pending_request(1), b"first");
        let first = reads.due_round_id().expect("one waits");
        reads.start_round(first, None);
        assert_eq!(reads.take_all().len(), 1);
        reads.push(pending_request(2), b"second");
        let second = reads.due_round_id().expect("one waits");
        reads.start_round(second, None);
        reads.confirm(first, Index(7));
        let is_confirmed = reads.has_confirmed_round();
        assert!(!is_confirmed, "it saw what was committed before the second read came");
        reads.confirm(second, Index(9));
        let round = reads.pop_confirmed(WallTime(0), |_, index| index <= Index(9));
        assert_eq!(round.expect("confirmed").waiters[0].request_id, 2);
    }
}
