//! Telling the lives of a replica apart, for a host that has no random number to give at each start.
//!
//! A replica numbers its requests: forwarded proposals, forwarded reads and surveys. Were two lives to use the same
//! numbers, the leader would drop new proposals as copies, and a late answer to one life would fit a request of the
//! other. A replica is deterministic, so two lives that start from the same disk, seed and time can differ only if the
//! first one changes the disk before it asks anything.
//!
//! ```text
//!   start: numbers follow from the stored hard state H
//!   first request ──▶ held ──▶ a later hard state than H is durable ──▶ requests leave, from now on at once
//! ```
//!
//! - Usually the term has risen since the start, and nothing more is written.
//! - Otherwise the vote is replaced by a *life mark*: a reserved node ID that counts the lives within a term. Only a
//!   follower that knows its leader does so. That term's election is over, and a mark is a vote for nobody.
//! - The replica learns that the write is durable from a message to itself in `Output::messages_after_durable`.
//!
//! The hard state never returns to an earlier value, so no two lives that sent a request started from the same one.
//! Their numbers then coincide no more often than random ones, once in 2³².
//!
//! # A disk that lost its hard state
//! After `Doubt::Votes` or `Doubt::Blank` the count is lost too. Therefore the numbers also depend on the seed, the
//! stored log, the clock, and what the replica has heard from leaders by the time it asks: their terms, log positions
//! and read rounds. A survey is numbered anew when a leader is first heard, and a forwarded command is `Done` only if the
//! committed entry has its checksum.
//!
//! What remains is a life that repeats an earlier one in all of these, up to its request. It can take a delayed answer
//! to that life for its own: a read is then stale, or its doubt ends early. The likeliest case is a wiped replica that
//! gets the answers to the group's first start before it hears a leader. A seed or a start time that differs from those
//! of the lost disk's lives rules this out, and so does `Raft::with_life`.

use sunstar_base::{NodeId, Term, Time};

use super::forwarding::LIFE_SHIFT;
use super::planted::Bug;
use super::{HardState, Message, MessageBody, Output, Raft};

/// What sets this life of a replica apart from its earlier ones.
#[derive(Debug)]
pub(super) struct Life {
    /// A hash of what the replica started with, and of what it has heard from leaders since.
    digest: u64,
    /// Whether forwarded proposals and reads have their first number. Set at the first of them.
    numbered: bool,
    /// `None` once the disk shows that this life has been.
    unrecorded: Option<Unrecorded>,
}

/// A life that the next one could still repeat.
#[derive(Debug)]
struct Unrecorded {
    /// The hard state at the start.
    stored: HardState,
    /// The number in this life's messages to itself: the digest at the start.
    token: u64,
    /// Requests that wait for the disk, oldest first.
    held: Vec<Message>,
}

impl Life {
    /// The life of a replica that has just been made from its disk.
    pub(super) fn new(now: Time, raft: &Raft) -> Self {
        let stored = raft.hard_state;
        let digest = mix([
            raft.config.seed,
            now.0,
            stored.term.0,
            stored.vote.map_or(0, |vote| vote.0),
            raft.log.last_term().0,
            raft.log.last_index().0,
        ]);
        let unrecorded = Some(Unrecorded { stored, token: digest, held: Vec::new() });
        Self { digest, numbered: false, unrecorded }
    }

    /// Takes in what a leader's message shows of the group's progress.
    pub(super) fn hear(&mut self, now: Time, message: &Message) {
        let (commit_index, progress) = match message.body {
            MessageBody::Append { commit_index, previous_index, .. } => {
                (commit_index, previous_index.0)
            }
            MessageBody::Heartbeat { commit_index, round } => (commit_index, round),
            _ => return,
        };
        self.digest = mix([self.digest, now.0, message.term.0, commit_index.0, progress]);
    }

    /// A number for a survey; never 0.
    pub(super) fn survey_number(&self) -> u64 {
        self.digest.max(1)
    }
}

impl Raft {
    /// Chooses where the numbers of forwarded proposals and reads begin, if this is the first of them.
    pub(super) fn number_requests(&mut self, now: Time) {
        let Some(life) = self.life.as_mut().filter(|life| !life.numbered) else { return };
        life.numbered = true;
        self.read_requests = mix([life.digest, now.0]) >> u32::BITS << LIFE_SHIFT;
        self.forwarding.number_from(self.read_requests);
    }

    /// Sends a numbered request to the leader, as soon as no later life can use its number.
    pub(super) fn ask_leader(&mut self, leader: NodeId, body: MessageBody, output: &mut Output) {
        assert_eq!(self.leader(), Some(leader), "{body:?} is not for the leader");
        let Some(mut unrecorded) = self.life.as_mut().and_then(|life| life.unrecorded.take())
        else {
            return self.answer(leader, body, output);
        };
        if self.hard_state == unrecorded.stored && !self.config.has(Bug::LifeNotRecorded) {
            self.hard_state.vote = Some(next_life_mark(self.hard_state.vote));
            output.hard_state = Some(self.hard_state);
        }
        let request = self.message(leader, body);
        if self.config.has(Bug::RequestBeforeLifeIsRecorded) {
            return output.messages.push(request);
        }
        unrecorded.held.push(request);
        // One for each request: a host may send these through a transport that loses some.
        let token = MessageBody::Survey { request: unrecorded.token };
        output.messages_after_durable.push(self.message(self.config.node, token));
        self.life.as_mut().expect("it was unrecorded").unrecorded = Some(unrecorded);
    }

    /// A message of `ask_leader` to this replica itself has come back from the disk.
    pub(super) fn handle_life_token(&mut self, token: u64, output: &mut Output) {
        self.release_requests_if(|unrecorded| unrecorded.token == token, output);
    }

    /// An entry of `term` is durable, so the next life starts in that term or a later one.
    pub(super) fn note_durable_term(&mut self, term: Term, output: &mut Output) {
        self.release_requests_if(|unrecorded| term > unrecorded.stored.term, output);
    }

    fn release_requests_if(&mut self, recorded: impl Fn(&Unrecorded) -> bool, output: &mut Output) {
        let Some(life) = &mut self.life else { return };
        if let Some(unrecorded) = life.unrecorded.take_if(|unrecorded| recorded(unrecorded)) {
            output.messages.extend(unrecorded.held);
        }
    }
}

/// Whether a stored vote counts lives, and so is a vote for nobody.
pub(super) fn is_life_mark(vote: NodeId) -> bool {
    vote.0 >> u32::BITS == FIRST_LIFE_MARK.0 >> u32::BITS
}

fn next_life_mark(vote: Option<NodeId>) -> NodeId {
    let next = vote.filter(|&vote| is_life_mark(vote)).map(|mark| NodeId(mark.0 - 1));
    next.filter(|&next| is_life_mark(next)).unwrap_or(FIRST_LIFE_MARK)
}

/// Hashes words by `SplitMix64`'s output function.
fn mix<const N: usize>(words: [u64; N]) -> u64 {
    words.into_iter().fold(0, |hash, word| {
        let hash = (hash ^ word).wrapping_add(0x9E37_79B9_7F4A_7C15);
        let hash = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        hash ^ (hash >> 31)
    })
}

/// The upper half spells "LIFE", and fits a signed column. The lower half counts down, so that a host which stores
/// fewer bits does not read back a small node ID.
const FIRST_LIFE_MARK: NodeId = NodeId(0x4C49_4645_FFFF_FFFF);
