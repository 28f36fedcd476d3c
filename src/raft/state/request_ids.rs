//! The source of request IDs that differ across restarts. `recovery/request_ids.rs` has the protocol.

use sunstar_base::{NodeId, Time};

use super::Log;
use crate::types::{HardState, Message, MessageBody};

/// The state from which a replica derives request IDs that differ from those before its restart.
#[derive(Clone, Debug)]
pub(crate) struct RequestIdSource {
    /// A seed that makes request IDs differ across restarts: a hash of the startup state and leaders' messages since.
    pub(crate) id_seed: u64,
    /// Whether the first ID of forwarded proposals and reads has been chosen.
    pub(crate) has_chosen_first_id: bool,
    /// Holds back requests until a new term or vote is durable. Request IDs are seeded from the stored state, so a
    /// restart before then could reuse them.
    pub(crate) request_gate: Option<RequestGate>,
}

/// Delays requests to the leader until a new hard state is durable. Before that, a restart could reuse their IDs.
#[derive(Clone, Debug)]
pub(crate) struct RequestGate {
    pub(crate) initial_hard_state: HardState,
    /// The ID of a message that the replica sends to itself, whose arrival shows that its new hard state is on disk.
    pub(crate) durable_signal_message_id: u64,
    /// The requests to the leader that are held back until the new hard state is durable, oldest first.
    pub(crate) requests_awaiting_sync: Vec<Message>,
}

impl RequestIdSource {
    /// Creates the ID source from a starting replica's seed, start time and persistent state.
    pub(crate) fn new(now: Time, seed: u64, initial_hard_state: HardState, log: &Log) -> Self {
        let HardState { term, vote } = initial_hard_state;
        let vote = vote.map_or(0, |vote| vote.0);
        let id_seed = hash_u64s([seed, now.0, term.0, vote, log.last_term().0, log.last_index().0]);
        let gate = RequestGate {
            initial_hard_state,
            durable_signal_message_id: id_seed,
            requests_awaiting_sync: Vec::new(),
        };
        Self { id_seed, has_chosen_first_id: false, request_gate: Some(gate) }
    }

    /// Mixes the term and log position of a leader's message into `id_seed`.
    pub(crate) fn mix_message_into_seed(&mut self, now: Time, message: &Message) {
        let (commit_index, progress) = match message.body {
            MessageBody::Append { commit_index, previous_index, .. } => {
                (commit_index, previous_index.0)
            }
            MessageBody::Heartbeat { commit_index, round } => (commit_index, round),
            _ => return,
        };
        self.id_seed = hash_u64s([self.id_seed, now.0, message.term.0, commit_index.0, progress]);
    }

    /// Returns a request ID for a recovery query (`Survey`); never 0.
    pub(crate) fn recovery_query_id(&self) -> u64 {
        self.id_seed.max(1)
    }
}

/// Whether the stored `vote` is not a real node's ID, but one of the reserved values used as a restart counter.
pub(crate) fn is_restart_counter_vote(vote: NodeId) -> bool {
    vote.0 >> u32::BITS == RESTART_COUNTER_FIRST_VOTE.0 >> u32::BITS
}

pub(crate) fn next_restart_counter_vote(vote: Option<NodeId>) -> NodeId {
    let next = vote.filter(|&vote| is_restart_counter_vote(vote)).map(|mark| NodeId(mark.0 - 1));
    next.filter(|&next| is_restart_counter_vote(next)).unwrap_or(RESTART_COUNTER_FIRST_VOTE)
}

/// Hashes 64-bit integers with the `SplitMix64` mixing function.
pub(crate) fn hash_u64s<const N: usize>(words: [u64; N]) -> u64 {
    words.into_iter().fold(0, |hash, word| {
        let hash = (hash ^ word).wrapping_add(0x9E37_79B9_7F4A_7C15);
        let hash = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        hash ^ (hash >> 31)
    })
}

/// A replica counts its restarts by storing reserved node IDs as its vote; this is the first. The upper half spells
/// "LIFE" and fits a signed integer. The lower half counts down, so that a host which truncates the value does not read
/// back a small node ID.
const RESTART_COUNTER_FIRST_VOTE: NodeId = NodeId(0x4C49_4645_FFFF_FFFF);
