//! A connection's command that waits for keys of several groups. `routing/waiting` takes it through its phases.

use sunstar_base::{Slot, Time, WallTime};

use super::blocked::Ending;
use crate::protocol::Failure;

#[derive(Debug, Default)]
pub(crate) struct WaitAcross {
    /// Its timeout counts from here.
    pub(crate) began: Time,
    /// When that ends, once it has watchers.
    pub(crate) deadline: Time,
    pub(crate) phase: WaitPhase,
    /// It has found all its keys empty.
    pub(crate) has_waited: bool,
    pub(crate) ending: Option<Ending>,
    /// What each `$` means, once that is known.
    pub(crate) last_ids: Option<Vec<Vec<u8>>>,
    /// From its first watchers on: what their IDs begin with, and its age among those who wait.
    pub(crate) name: Option<(String, WallTime)>,
    pub(crate) watchers: Vec<Watcher>,
    /// How many watchers it has had, which numbers their IDs.
    pub(crate) serial: u32,
    /// So many of its last keys have no watcher, because a group seems to be down.
    pub(crate) unwatched: usize,
}

/// What is in flight, or has just ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WaitPhase {
    #[default]
    New,
    /// The streams' last entries are read.
    Resolving,
    /// Reads show whether a key is there.
    Looking,
    /// The command runs without waiting, on some or on all of its keys.
    Trying {
        is_whole: bool,
    },
    /// At its timeout, one read of all its lists shows whether any is there.
    Confirming,
    /// The command runs once more at its timeout.
    Concluding,
    Watching,
    /// A group is down, or knows no watchers.
    Resting,
}

/// What stands for the client in one group.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) slot: Slot,
    pub(crate) id: String,
    /// Of its keys among the command's. None for the one that watches the record of `ONCE`.
    pub(crate) positions: Vec<usize>,
    /// What it waits for.
    pub(crate) command: Vec<u8>,
    /// That of its call, until the group has something to tell or it is to be renewed.
    pub(crate) ticket: Option<usize>,
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// That call was sent after the timeout, so it sees every write that came before.
    pub(crate) is_last: bool,
}
