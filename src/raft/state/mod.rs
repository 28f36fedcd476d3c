//! A replica's data structures. The protocol's rules, which change them, are in the other folders.

mod catch_up;
mod clock_drift;
mod data_loss;
mod forwarding;
mod liveness;
mod log;
mod membership;
mod non_members;
mod progress;
pub(crate) mod quorum;
mod reads;
mod replica;
mod request_ids;
mod role;
mod waiters;

pub(crate) use clock_drift::{ClockSample, VoterClockDriftCheck};
pub(crate) use data_loss::{CatchUpTarget, Recovery};
pub(crate) use forwarding::{ProposalForwarding, RUN_ID_SHIFT};
pub(crate) use liveness::Liveness;
pub(crate) use log::{EntryId, Log, output_for_persisting};
pub(crate) use membership::Membership;
pub(crate) use non_members::NonMemberContacts;
pub(crate) use progress::{HeartbeatAction, LogRange, Progress};
pub(crate) use quorum::VoteResult;
pub(crate) use reads::{
    ForwardedReads, LeaderLease, PendingRead, ReadHeartbeatTargets, ReadOrigin, ReadRounds,
    VotePromise,
};
pub use replica::Raft;
pub(crate) use replica::{LeaderMessageBuilder, NEVER};
pub(crate) use request_ids::{
    RequestGate, RequestIdSource, hash_u64s, is_restart_counter_vote, next_restart_counter_vote,
};
pub(crate) use role::{CandidateState, Follower, Leader, LeadershipTransfer, Role};
pub(crate) use waiters::{AppendedProposal, Waiter, Waiters};
