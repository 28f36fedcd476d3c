//! A connection's command that waits for keys of several groups. `routing/waiting` takes it through its phases.

use sunstar_base::{Slot, Time, WallTime};

use super::blocked::CancelReason;
use crate::protocol::Failure;

#[derive(Debug, Default)]
pub(crate) struct CrossGroupWait {
    /// When the command began. Its timeout counts from here.
    pub(crate) started_at: Time,
    /// When the command times out; set once it is registered in the groups' wait queues.
    pub(crate) deadline: Time,
    pub(crate) phase: WaitPhase,
    /// The command has found all its keys empty.
    pub(crate) has_waited: bool,
    pub(crate) cancel_reason: Option<CancelReason>,
    /// The stream ID that each `$` stands for, once that is known.
    pub(crate) last_stream_ids: Option<Vec<Vec<u8>>>,
    /// The prefix of the watchers' IDs, and the time that ranks the client among waiters; set with the first watcher.
    pub(crate) id_and_rank: Option<(String, WallTime)>,
    pub(crate) watchers: Vec<Watcher>,
    /// How many watchers the wait has had, which numbers their IDs.
    pub(crate) watchers_created: u32,
    /// The number of trailing keys whose wait queues the client has not joined, because a group seems down.
    pub(crate) unwatched_keys: usize,
    /// Whether other blocked clients may pop on this client's behalf, and vice versa (`routing/waiting/shared_pops.rs`).
    pub(crate) may_share_pops: bool,
}

/// The step of a cross-group wait that is in flight or has just completed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WaitPhase {
    #[default]
    New,
    /// The streams' last entries are read, to resolve each `$`.
    ResolvingIds,
    /// The keys are being read, to find one with an element.
    CheckingKeys,
    /// The command runs without waiting, on some or on all of its keys.
    Executing {
        has_all_keys: bool,
    },
    /// The command runs without blocking on the keys up to this position, and also pops for the clients queued on that key.
    SharedPop(usize),
    /// The client waits in the group's own queue for the key at this position.
    InKeyQueue(usize),
    /// At the timeout, one read of all the command's sources shows whether any exists.
    ConfirmingEmpty,
    /// The command runs once more at its timeout.
    FinalAttempt,
    Watching,
    /// The command is tried again in a moment, because a group is down or too old for watchers.
    BackingOff,
}

/// A blocked client's registration in the wait queues of one group.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) slot: Slot,
    pub(crate) id: String,
    /// The indexes of the watched keys in the command's key list. Empty if the stored result of `ONCE` is watched.
    pub(crate) key_positions: Vec<usize>,
    /// The blocking call whose keys are watched.
    pub(crate) command: Vec<u8>,
    /// The ticket of the watcher's call, until the group has something to report or the call is to be renewed.
    pub(crate) ticket: Option<usize>,
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// Whether this call was sent after the blocking command's timeout, and so sees every earlier write.
    pub(crate) is_final_call: bool,
}
