//! Linearizable reads: one read-index round for all reads of a group that came in one turn.
//!
//! ```text
//! read frame ─▶ gathering ──Raft::read──▶ asked ──ReadState──▶ confirmed ──applied──▶ answered
//! ```
//!
//! A round begins after its reads have arrived, and they must see all that is committed by then. A
//! read that meets a key which is due, but not yet by the log's time, waits until that time has
//! caught up (`expiring`).
//!
//! A leader skips the round trip if all reads are *provisional*: those of a rehearsal, which validates its keys later.
//!
//! Source: Ongaro's thesis, section 6.4.

use std::collections::VecDeque;

use sunstar_base::{AlignedBuf, GroupId, Index, WallTime};
use sunstar_txn::envelope::is_provisional_read;
use sunstar_wire::client::{Operation, OperationKind, Request, parse_request};
use sunstar_wire::frame;

use crate::messages::requests::Waiting;

/// The most rounds that one group may have in flight. Reads that come meanwhile gather for the next
/// one, so that rounds grow under load instead of multiplying.
const ROUNDS_MAX: usize = 2;

/// Bytes of read frames one group may hold, at most.
const BYTES_MAX: usize = 8 << 20;

/// Reads that share a round: `waiting[i]` awaits the answer to the i-th frame.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub frames: AlignedBuf,
    pub waiting: Vec<Waiting>,
    /// How many requests at the start of `waiting` are answered.
    pub answered: usize,
    /// Where the answered requests end in `frames`.
    pub answered_bytes: usize,
    /// The lane that was asked for the read index, unless it was the group's first.
    through: Option<GroupId>,
    /// The log time that the next frame has to wait for, because it met a key that is due.
    pub due: WallTime,
}

/// One group's reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    gathering: Round,
    /// Rounds that wait for their read index, each with its context, oldest first.
    asked: VecDeque<(u64, Round)>,
    /// Rounds whose index is not applied yet.
    confirmed: VecDeque<(Index, Round)>,
    /// The context of the newest round.
    context: u64,
    /// Bytes of frames in all rounds.
    bytes: usize,
}

impl Reads {
    pub(crate) fn is_full(&self, length: usize) -> bool {
        self.gathering.frames.len() + length > BYTES_MAX
    }

    /// Bytes of the frames of all unanswered reads.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, waiting: Waiting, frame: &[u8]) {
        self.bytes += frame.len();
        self.gathering.frames.extend_from_slice(frame);
        self.gathering.waiting.push(waiting);
    }

    /// The context for a new round, if one ought to begin.
    pub(crate) fn wants_round(&self) -> Option<u64> {
        let wanted = !self.gathering.waiting.is_empty() && self.asked.len() < ROUNDS_MAX;
        wanted.then_some(self.context + 1)
    }

    /// Whether all reads gathered so far may be answered from a state that is out of date.
    pub(crate) fn are_provisional(&self) -> bool {
        let is_provisional =
            |it: Operation<'_>| it.kind == OperationKind::Call && is_provisional_read(it.value);
        frame::trusted_frames(&self.gathering.frames).all(|frame| {
            matches!(parse_request(&frame), Ok(Request::Read(batch)) if batch.operations().all(is_provisional))
        })
    }

    /// Notes that the round `context` has begun, with all reads gathered so far. `through`: the
    /// lane that was asked, unless it is the group's first.
    pub(crate) fn begun(&mut self, context: u64, through: Option<GroupId>) {
        assert_eq!(context, self.context + 1, "rounds begin in order");
        self.context = context;
        let round = Round { through, ..std::mem::take(&mut self.gathering) };
        self.asked.push_back((context, round));
    }

    /// The round `context` is confirmed: its reads must see everything up to `index`.
    pub(crate) fn confirmed(&mut self, context: u64, index: Index) {
        if let Some(round) = self.remove(context) {
            self.confirmed.push_back((index, round));
        }
    }

    /// Takes out the round `context`, which Raft could not confirm.
    pub(crate) fn failed(&mut self, context: u64) -> Option<Round> {
        let round = self.remove(context)?;
        self.bytes -= round.frames.len();
        Some(round)
    }

    /// Adds a failed round's reads to the next round. That is safe, because no client has had a
    /// reply.
    pub(crate) fn ask_again(&mut self, round: Round) {
        self.bytes += round.frames.len();
        self.gathering.frames.extend_from_slice(&round.frames);
        self.gathering.waiting.extend(round.waiting);
    }

    /// Takes out a round that may be answered. `sees` tells whether the state includes a lane's log
    /// up to an index, and `clock` is the log's time in that state.
    pub(crate) fn pop_confirmed(
        &mut self,
        clock: WallTime,
        sees: impl Fn(Option<GroupId>, Index) -> bool,
    ) -> Option<Round> {
        let may =
            |(index, round): &(Index, Round)| round.due <= clock && sees(round.through, *index);
        let at = self.confirmed.iter().position(may)?;
        let (_, round) = self.confirmed.remove(at)?;
        self.bytes -= round.frames.len();
        Some(round)
    }

    /// Puts back a confirmed round that is only partly answered.
    pub(crate) fn put_back(&mut self, round: Round) {
        self.bytes += round.frames.len();
        self.confirmed.push_front((Index::ZERO, round));
    }

    /// Whether a round waits for its index to be applied.
    pub(crate) fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Whether some round can be answered, with the log applied up to `applied` and its time at
    /// `clock`.
    pub(crate) fn has_applied(&self, applied: Index, clock: WallTime) -> bool {
        self.confirmed.iter().any(|(index, round)| *index <= applied && round.due <= clock)
    }

    /// Takes out the reads that have no round yet, when there is no leader to ask.
    pub(crate) fn take_gathering(&mut self) -> Round {
        self.bytes -= self.gathering.frames.len();
        std::mem::take(&mut self.gathering)
    }

    /// Takes out all reads, to refuse them. Raft may still answer their rounds, which is harmless
    /// because no context is used twice.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Round> {
        self.bytes = 0;
        let asked = self.asked.drain(..).map(|(_, round)| round);
        let confirmed = self.confirmed.drain(..).map(|(_, round)| round);
        asked.chain(confirmed).chain([std::mem::take(&mut self.gathering)])
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Waiting> {
        let asked = self.asked.iter().map(|(_, round)| round);
        let confirmed = self.confirmed.iter().map(|(_, round)| round);
        asked.chain(confirmed).chain([&self.gathering]).flat_map(|round| &round.waiting)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.gathering.waiting.is_empty() && self.asked.is_empty() && self.confirmed.is_empty()
    }

    fn remove(&mut self, context: u64) -> Option<Round> {
        let at = self.asked.iter().position(|(asked, _)| *asked == context)?;
        self.asked.remove(at).map(|(_, round)| round)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::ConnectionId;

    use super::*;
    use crate::messages::requests::Origin;

    fn waiting(request: u64) -> Waiting {
        Waiting { origin: Origin { core: None, connection: ConnectionId(1) }, request }
    }

    /// Whoever was asked for the first round may still answer.
    #[test]
    fn an_answer_to_those_who_were_turned_away_is_none_to_others() {
        let mut reads = Reads::default();
        reads.push(waiting(1), b"first");
        let first = reads.wants_round().expect("one waits");
        reads.begun(first, None);
        assert_eq!(reads.take_all().map(|round| round.waiting.len()).sum::<usize>(), 1);
        reads.push(waiting(2), b"second");
        let second = reads.wants_round().expect("one waits");
        reads.begun(second, None);
        reads.confirmed(first, Index(7));
        assert!(!reads.has_confirmed(), "it saw what was committed before the second read came");
        reads.confirmed(second, Index(9));
        let round = reads.pop_confirmed(WallTime(0), |_, index| index <= Index(9));
        assert_eq!(round.expect("confirmed").waiting[0].request, 2);
    }
}
