//! Foundational types for all other crates: IDs, integer time, aligned bytes, deterministic maps and limits.
//!
//! Nothing here depends on Raft, logs, sockets or clocks.

#[cfg_attr(not(clippy), doc(hidden))]
pub mod backoff;
pub mod bytes;
pub mod call;
mod change;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod checksum;
mod cluster_version;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod collections;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod decimal;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod eviction;
#[doc(hidden)]
pub mod float;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod glob;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod hex_dump;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod histogram;
pub mod ids;
mod incarnation;
pub mod limits;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod locked_key;
mod majority;
mod replay;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod resp;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod restore;
mod round_trip;
mod rules;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod runs;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod scope;
mod session_owner;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod settings;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod signal;
pub mod slot;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod slot_runs;
pub mod slot_set;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod sources;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod stage;
pub mod time;
mod unreachable;
mod user_table;
#[cfg_attr(not(clippy), doc(hidden))]
pub mod window;

pub use bytes::{AlignedBuf, Bytes};
pub use change::Change;
pub use cluster_version::ClusterVersion;
pub use ids::{
    ClusterId, ConnectionId, CoreId, GroupId, Index, NodeId, PeerCore, Sequence, SessionId, Term,
};
pub use incarnation::{Incarnation, NotAnIncarnation};
#[doc(hidden)]
pub use majority::{is_majority, majority_size};
#[doc(hidden)]
pub use replay::ReplayRules;
#[doc(hidden)]
pub use round_trip::RoundTrip;
#[doc(hidden)]
pub use rules::Rules;
#[doc(hidden)]
pub use session_owner::SessionOwner;
pub use slot::{SLOT_COUNT, Slot};
pub use slot_set::SlotSet;
pub use time::{Micros, Time, WallTime};
pub use unreachable::Unreachable;
pub use user_table::{Freshness, UserTable};
