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
    /// The ID prefix of the client's per-group key watchers, and the start time that orders it among blocked clients.
    /// Both are set when the first watcher is created.
    pub(crate) id_and_start_time: Option<(String, WallTime)>,
    pub(crate) watchers: Vec<KeyWatcher>,
    /// The number of per-group key watchers created for this blocked command, used to give each a unique ID.
    pub(crate) watchers_created: u32,
    /// The number of trailing keys whose wait queues the client has not joined, because a group seems down.
    pub(crate) unwatched_keys: usize,
    /// Whether other blocked clients may pop on this client's behalf, and vice versa (`routing/waiting/shared_pops.rs`).
    pub(crate) may_share_pops: bool,
}

/// The phase of a blocking command on keys of several groups: which request is in flight or has just completed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WaitPhase {
    #[default]
    New,
    /// The streams' last entries are read, to resolve each `$`.
    ResolvingStreamIds,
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
    /// The command has timed out, and one atomic read checks whether any of its source keys exists.
    ConfirmingEmpty,
    /// The command runs once more at its timeout.
    FinalAttempt,
    Watching,
    /// The command is tried again in a moment, because a group is down or too old for watchers.
    BackingOff,
}

/// A blocked client's registration in the wait queues of one group.
#[derive(Debug)]
pub(crate) struct KeyWatcher {
    pub(crate) slot: Slot,
    pub(crate) id: String,
    /// The indexes of the awaited keys among the command's keys. Empty if it awaits the reply stored by `ONCE`.
    pub(crate) key_positions: Vec<usize>,
    /// The encoded blocking command, for whose keys this watcher waits.
    pub(crate) command: Vec<u8>,
    /// The ticket of the watcher's request in flight, which is answered on a wakeup or when it must be renewed.
    pub(crate) ticket: Option<usize>,
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// Whether this call was sent after the blocking command's timeout, and so sees every earlier write.
    pub(crate) is_final_call: bool,
}
