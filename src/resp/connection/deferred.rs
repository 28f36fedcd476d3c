//! The commands of a burst that are not sent at once, because they have an order to keep between slots (`routing/sequencer`).

use std::ops::Range;

use sunstar_base::Slot;
use sunstar_kv::{KeyLock, LockMode, lock_of, named_keys};

use super::pending::Pending;
use crate::plan::Way;

/// A command with more keys locks its whole slot.
const KEYS_MAX: usize = 1_024;

/// Such commands, in the order sent.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    pub(crate) commands: Vec<DeferredCommand>,
    /// Their calls, one behind the other.
    pub(crate) calls: Vec<u8>,
    /// What they lock. Reads lock like writes, because a key may be due by the time that it is read.
    pub(crate) keys: Vec<KeyLock>,
}

#[derive(Debug)]
pub(crate) struct DeferredCommand {
    pub(crate) pending: Pending,
    pub(crate) slot: Slot,
    pub(crate) keys: Range<usize>,
    pub(crate) call: Range<usize>,
    /// False of a read that is to stay out of the log.
    pub(crate) may_log: bool,
}

impl Deferred {
    /// `key`: the command's only one, if that is known.
    pub(super) fn push(
        &mut self,
        pending: Pending,
        (slot, key): (Slot, Option<&[u8]>),
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.calls.len();
        write(&mut self.calls);
        let first = self.keys.len();
        if let Some(key) = key {
            self.keys.push(lock_of(slot, key, LockMode::Exclusive));
        } else if named_keys(&self.calls[start..], &mut self.keys)
            && (1..=KEYS_MAX).contains(&(self.keys.len() - first))
        {
            self.keys[first..].iter_mut().for_each(|key| *key = key.exclusive());
        } else {
            self.keys.splice(first.., [KeyLock::of_slot(slot, LockMode::Exclusive)]);
        }
        self.commands.push(DeferredCommand {
            pending,
            slot,
            keys: first..self.keys.len(),
            call: start..self.calls.len(),
            may_log: true,
        });
    }

    /// The last one is such a read.
    pub(crate) fn keep_out_of_log(&mut self) {
        self.commands.last_mut().expect("one was pushed").may_log = false;
    }
}

impl DeferredCommand {
    pub(crate) fn reads(&self) -> bool {
        self.pending.reach.way == Way::Read
    }
}
