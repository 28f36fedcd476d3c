//! Linearizable reads: one read-index round for all reads of a group that came in one turn.
//!
//! ```text
//! read frame ─▶ gathering ──Raft::read──▶ asked ──ReadState──▶ confirmed ──applied──▶ answered
//! ```
//!
//! A round begins after its reads have arrived: what is committed by then is what they must see. One that meets a key
//! that is due, but not by the log yet, waits until the log's time has come so far (`expiring`).
//!
//! Source: Ongaro's thesis, section 6.4.

use std::collections::VecDeque;

use sunstar_base::{AlignedBuf, GroupId, Index, WallTime};

use crate::messages::requests::Waiting;

/// Rounds one group may have under way. Reads that come meanwhile gather for the next one, so that
/// rounds grow under load instead of multiplying.
const ROUNDS_MAX: usize = 2;

/// Bytes of read frames one group may hold, at most.
const BYTES_MAX: usize = 8 << 20;

/// Reads that share a round: `waiting[i]` awaits the answer to the i-th frame.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub frames: AlignedBuf,
    pub waiting: Vec<Waiting>,
    /// How many of `waiting` were answered, the first ones.
    pub answered: usize,
    /// Where in `frames` theirs end.
    pub answered_bytes: usize,
    /// The lane that was asked, unless it was the group's own.
    through: Option<GroupId>,
    /// The next one is to be answered once the log's time is so late.
    pub due: WallTime,
}

/// One group's reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    gathering: Round,
    /// Rounds under way, by context, oldest first.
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

    /// Bytes of all frames held.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, waiting: Waiting, frame: &[u8]) {
        self.bytes += frame.len();
        self.gathering.frames.extend_from_slice(frame);
        self.gathering.waiting.push(waiting);
    }

    /// Whether a round ought to begin: its context, if so.
    pub(crate) fn wants_round(&self) -> Option<u64> {
        let wanted = !self.gathering.waiting.is_empty() && self.asked.len() < ROUNDS_MAX;
        wanted.then_some(self.context + 1)
    }

    /// The round `context` has begun with all reads gathered so far; `through`: another lane than the group's own.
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

    /// The round `context` failed: its reads.
    pub(crate) fn failed(&mut self, context: u64) -> Option<Round> {
        let round = self.remove(context)?;
        self.bytes -= round.frames.len();
        Some(round)
    }

    /// A failed round's reads wait for the next: nobody was told anything of them.
    pub(crate) fn ask_again(&mut self, round: Round) {
        self.bytes += round.frames.len();
        self.gathering.frames.extend_from_slice(&round.frames);
        self.gathering.waiting.extend(round.waiting);
    }

    /// A round that may be answered, if there is one; `sees`: whether all up to an index of the lane that was asked
    /// is part of the state. `clock`: the log's time in that state.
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

    /// A round whose index is applied was not answered to its end.
    pub(crate) fn put_back(&mut self, round: Round) {
        self.bytes += round.frames.len();
        self.confirmed.push_front((Index::ZERO, round));
    }

    /// Whether a round waits for its index to be applied.
    pub(crate) fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Whether a round may be answered whose index is applied.
    pub(crate) fn has_applied(&self, applied: Index, clock: WallTime) -> bool {
        self.confirmed.iter().any(|(index, round)| *index <= applied && round.due <= clock)
    }

    /// All reads not yet asked for: there is no one to ask.
    pub(crate) fn take_gathering(&mut self) -> Round {
        self.bytes -= self.gathering.frames.len();
        std::mem::take(&mut self.gathering)
    }

    /// All reads there are: nothing will come of them. Answers to their rounds may come yet: no later one has the
    /// number of one of them.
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
