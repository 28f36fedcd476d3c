//! A connection's command that waits for keys of several groups. `routing/waiting` takes it through its phases.

use sunstar_base::{Slot, Time, WallTime};

use super::blocked::Ending;
use crate::protocol::Failure;

#[derive(Debug, Default)]
pub(crate) struct WaitAcross {
    /// When the command began. Its timeout counts from here.
    pub(crate) began: Time,
    /// When the command's timeout ends; set once it has watchers.
    pub(crate) deadline: Time,
    pub(crate) phase: WaitPhase,
    /// The command has found all its keys empty.
    pub(crate) has_waited: bool,
    pub(crate) ending: Option<Ending>,
    /// The stream ID that each `$` stands for, once that is known.
    pub(crate) last_ids: Option<Vec<Vec<u8>>>,
    /// The prefix of the watchers' IDs, and the time that ranks the client among those who wait; set with the first watcher.
    pub(crate) name: Option<(String, WallTime)>,
    pub(crate) watchers: Vec<Watcher>,
    /// How many watchers the wait has had, which numbers their IDs.
    pub(crate) serial: u32,
    /// How many of the command's last keys have no watcher, because a group seems to be down.
    pub(crate) unwatched: usize,
    /// The client can be a guest, and can serve guests (`routing/waiting/guests.rs`); set with the first watcher.
    pub(crate) is_sociable: bool,
}

/// What a wait at the gateway has in flight, or has just got the outcome of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WaitPhase {
    #[default]
    New,
    /// The streams' last entries are read, to resolve each `$`.
    Resolving,
    /// Reads show whether any key has an element.
    Looking,
    /// The command runs without waiting, on some or on all of its keys.
    Trying {
        is_whole: bool,
    },
    /// The command runs without waiting on the key at this position and those before it, and serves that key's guests too.
    Serving(usize),
    /// The client is a guest in the line of the key at this position.
    Guest(usize),
    /// At the timeout, one read of all the command's sources shows whether any exists.
    Confirming,
    /// The command runs once more at its timeout.
    Concluding,
    Watching,
    /// The command is tried again in a moment, because a group is down or too old for watchers.
    Resting,
}

/// A blocked client's place in the waiting lines of one group.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) slot: Slot,
    pub(crate) id: String,
    /// The positions of the watched keys among the command's. Empty for the watcher of the record of `ONCE`.
    pub(crate) positions: Vec<usize>,
    /// The blocking call whose keys are watched.
    pub(crate) command: Vec<u8>,
    /// The ticket of the watcher's call, until the group has something to report or the call is to be renewed.
    pub(crate) ticket: Option<usize>,
    pub(crate) outcome: Option<Result<Vec<u8>, Failure>>,
    /// The watcher's call was sent after the timeout, so it sees every write that came before.
    pub(crate) is_last: bool,
}
