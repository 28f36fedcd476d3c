//! Log replication, from a proposal to its outcome (Raft, sections 5.3, 5.4 and 7). Start at `leader` and `follower`.

mod apply;
mod batching;
mod evicted_entries;
mod follower;
mod follower_commit;
mod forwarding;
mod leader;
mod sender;
mod snapshot;
mod waiters;

pub(crate) use leader::{AppendAck, AppendRejection, HeartbeatAck};
