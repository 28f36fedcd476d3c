//! A replica's data structures. The protocol's rules, which change them, are in the other folders.

mod contacts;
mod doubt;
mod drift;
mod forwarding;
mod liveness;
mod log;
mod membership;
mod progress;
pub(crate) mod quorum;
mod reads;
mod replica;
mod role;
mod run_identity;
mod waiters;

pub(crate) use contacts::NonMemberContacts;
pub(crate) use doubt::{CatchUpTarget, Recovery};
pub(crate) use drift::{ClockSample, DriftCheck};
pub(crate) use forwarding::{Forwarding, RUN_ID_SHIFT};
pub(crate) use liveness::Liveness;
pub(crate) use log::{EntryId, Log, persist_entry};
pub(crate) use membership::Membership;
pub(crate) use progress::{HeartbeatAction, LogRange, Progress};
pub(crate) use quorum::Tally;
pub(crate) use reads::{
    ForwardedReads, LeaderLease, PendingRead, ReadOrigin, ReadRounds, ReadTargets, VotePromise,
};
pub use replica::Raft;
pub(crate) use replica::{LeaderSender, NEVER};
pub(crate) use role::{Candidacy, Follower, Leader, Role, Transfer};
pub(crate) use run_identity::{
    RequestGate, RequestIdSource, hash_words, is_restart_marker, next_restart_marker,
};
pub(crate) use waiters::{AppendedProposal, Waiter, Waiters};
