//! The keys that a call names, as far as that shows without running it.

use sunstar_base::Slot;
use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_commands::{Command, Id};
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::{Located, Name};

use super::arguments::Args;
use super::number;

/// The lock on a key of this slot.
#[inline]
pub fn lock_of(slot: Slot, key: &[u8], mode: LockMode) -> KeyLock {
    KeyLock::of_key(Located { slot, hash: Name::of_key(key).hash() }, mode)
}

/// Adds the locks on the keys that a command or a transaction names. Returns whether it can use no others.
pub fn named_keys(call: &[u8], locks: &mut Vec<KeyLock>) -> bool {
    let Some(args) = arguments_of(call) else { return false };
    let [b"EXEC", watched, ref rest @ ..] = *unscoped(&args) else {
        return of_command(&args, locks);
    };
    let watched = number::natural(watched).and_then(|it| usize::try_from(it).ok()?.checked_mul(2));
    let Some((watched, queued)) = watched.and_then(|it| rest.split_at_checked(it)) else {
        return false;
    };
    locks.extend(
        watched
            .iter()
            .step_by(2)
            .map(|key| KeyLock::of_key(Located::of_key(key), LockMode::Exclusive)),
    );
    let mut is_complete = true;
    for call in queued {
        is_complete &= arguments_of(call).is_some_and(|args| of_command(&args, locks));
    }
    is_complete
}

pub(crate) fn of_command(mut all: &[&[u8]], locks: &mut Vec<KeyLock>) -> bool {
    loop {
        all = unscoped(all);
        let Some(command) = Command::executed_for(all).filter(|it| it.accepts(all.len())) else {
            return false;
        };
        let mode = LockMode::of(command.reads());
        locks.extend(
            Args { command, all }.keys().map(|key| KeyLock::of_key(Located::of_key(key), mode)),
        );
        match command.id {
            Id::CALL_ONCE => all = &all[4..],
            id => return id.is_keyed() && !matches!(id, Id::SORT | Id::SORT_RO),
        }
    }
}
