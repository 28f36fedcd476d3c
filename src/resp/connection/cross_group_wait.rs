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
    pub(crate) has_blocked: bool,
    pub(crate) cancel_reason: Option<CancelReason>,
    /// The stream ID that each `$` stands for, once that is known.
    pub(crate) last_stream_ids: Option<Vec<Vec<u8>>>,
    /// The blocked client registers a watcher in each group that has one of its keys. This is their common ID prefix,
    /// and the time that orders the client among other blocked ones. Set with the first watcher.
    pub(crate) id_and_start_time: Option<(String, WallTime)>,
    pub(crate) key_watchers: Vec<KeyWatcher>,
    /// The number of per-group key watchers created for this blocked command, used to give each a unique ID.
    pub(crate) created_watcher_count: u32,
    /// The number of trailing keys whose wait queues the client has not joined, because a group seems down.
    pub(crate) unwatched_key_count: usize,
    /// Whether other blocked clients may pop on this client's behalf, and vice versa (`routing/waiting/shared_pops.rs`).
    pub(crate) may_share_pops: bool,
}

/// The phase of a blocking command on keys of several groups: which request is in flight or has just completed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WaitPhase {
    #[default]
    NotStarted,
    /// The streams' last entries are read, to resolve each `$`.
    ResolvingStreamIds,
    /// The keys are being read, to find one with an element.
    CheckingKeys,
    /// The blocking command is being tried once without blocking, on some or all of its keys.
    Executing {
        has_all_keys: bool,
    },
    /// A non-blocking attempt is running on the command's keys up to this index. It also pops elements for the other
    /// clients that are blocked on the key at that index.
    SharedPop(usize),
    /// The client waits in the group's own queue for the key at this position.
    InKeyQueue(usize),
    /// The blocking command has timed out, and one last atomic read checks that all the keys it pops from are empty.
    ConfirmingEmpty,
    /// The command runs once more at its timeout.
    FinalAttempt,
    WatchingKeys,
    /// The command is retried shortly, because a group is down, or its version cannot queue cross-group waiters.
    BackingOff,
}

/// A blocked client's registration in the wait queues of one group.
#[derive(Debug)]
pub(crate) struct KeyWatcher {
    pub(crate) slot: Slot,
    pub(crate) id: String,
    /// Which of the command's keys are watched, by index. Empty while waiting for the stored reply of a command that is
    /// wrapped in the at-most-once command `ONCE`.
    pub(crate) key_positions: Vec<usize>,
    /// The encoded blocking command, such as `BLPOP`, that names the keys to wait for.
    pub(crate) command: Vec<u8>,
    /// The ID of the pending request to the group, which is answered when a key is ready or the wait must be renewed.
    pub(crate) request_ticket: Option<usize>,
    /// The token by which the group wakes this watcher, if its last answer was to go on waiting.
    pub(crate) wakeup_token: Option<u64>,
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// Whether this call was sent after the blocking command's timeout, and so sees every earlier write.
    pub(crate) was_sent_after_timeout: bool,
}
