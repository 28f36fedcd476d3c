//! Extracts the keys that a call declares, without running the call.

use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_base::{Slot, sources};
use sunstar_commands::{Command, Id};
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::{Location, Name};
use sunstar_txn::envelope::{CallArgs, Envelope, strip_at_most_once_envelope};

use super::arguments::{Args, split_watches_and_calls};
use super::inline_args::Arguments;

/// The nesting limit for calls, so a crafted call cannot overflow the stack. Gateways never nest this deep.
const NESTING_MAX: u32 = 12;

/// Returns the lock on `key` in `slot`.
#[inline]
pub fn lock_for_key(slot: Slot, key: &[u8], mode: LockMode) -> KeyLock {
    KeyLock::of_key(Location { slot, hash: Name::of_user_key(key).hash() }, mode)
}

/// Adds the declared keys of a command or transaction to `locks`. Returns whether the call can use no other keys.
pub fn add_locks_for_declared_keys(call: &[u8], locks: &mut Vec<KeyLock>) -> bool {
    let Some(args) = arguments_of(call) else { return false };
    let [b"EXEC", rest @ ..] = unscoped(&args) else { return collect_command_locks(&args, locks) };
    let Some((watched, queued)) = split_watches_and_calls(rest) else { return false };
    let watched = watched.iter().map(|[key, _]| Location::of_key(key));
    locks.extend(watched.map(|at| KeyLock::of_key(at, LockMode::Exclusive)));
    let mut is_complete = true;
    for call in queued {
        is_complete &= arguments_of(call).is_some_and(|args| collect_command_locks(&args, locks));
    }
    is_complete
}

pub(crate) fn collect_command_locks(mut all: CallArgs<'_>, locks: &mut Vec<KeyLock>) -> bool {
    loop {
        all = unscoped(all);
        let command = Command::from_call(all).filter(|it| it.arity_ok(all.len()));
        let Some(command) = command else { return false };
        let mode = LockMode::new(command.is_read());
        let keys = Args { command, all }.keys();
        locks.extend(keys.map(|key| KeyLock::of_key(Location::of_key(key), mode)));
        match command.id {
            Id::CALL_ONCE => all = strip_at_most_once_envelope(all),
            id => return id.is_keyed() && !matches!(id, Id::SORT | Id::SORT_RO),
        }
    }
}

pub(crate) fn visit_keys(args: &[&[u8]], visit: &mut impl FnMut(&[u8])) {
    visit_nested_command_keys(args, NESTING_MAX, visit);
}

fn visit_nested_command_keys(args: &[&[u8]], depth_left: u32, visit: &mut impl FnMut(&[u8])) {
    let Some(depth_left) = depth_left.checked_sub(1) else { return };
    let all = unscoped(args);
    let calls = match (Envelope::read(all), all) {
        (Some(Envelope::MultiClientCalls(calls)), _) => calls,
        (Some(envelope), _) => {
            let wrapped = envelope.wrapped_call().unwrap_or_default();
            return visit_nested_command_keys(wrapped, depth_left, visit);
        }
        (_, []) => return,
        (_, [b"EXEC", rest @ ..]) => split_watches_and_calls(rest).unwrap_or_default().1,
        _ => {
            let command = Command::from_call(all).filter(|it| it.arity_ok(all.len()));
            let keys = command.into_iter().flat_map(|command| Args { command, all }.keys());
            return keys.for_each(visit);
        }
    };
    let mut arguments = Arguments::new();
    for call in calls {
        visit_nested_command_keys(arguments.parse(call).unwrap_or_default(), depth_left, visit);
    }
}

/// Returns the first of a call's declared keys that belongs to the given slot.
pub fn first_key_in_slot(call: &[u8], slot: Slot) -> Option<Vec<u8>> {
    let (call, mut first) = (sources::split(call).map_or(call, |(_, rest)| rest), None);
    visit_keys(&arguments_of(call)?, &mut |key| {
        if first.is_none() && Slot::of_key(key) == slot {
            first = Some(key.to_vec());
        }
    });
    first
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;

    use super::*;

    #[test]
    fn a_key_is_found_in_scripts_transactions_and_steps_of_pipelines() {
        let call = |line: &str| call_of(line.split(' ').map(str::as_bytes));
        let queued = call_of([&b"EXEC"[..], b"0", &call("GET other"), &call("INCR hot")]);
        let slot = Slot::of_key(b"hot");
        for call in [call("RUN - - - source 1 hot"), call("CROSS IN claim SET hot 1"), queued] {
            assert_eq!(first_key_in_slot(&call, slot).as_deref(), Some(&b"hot"[..]));
        }
        assert_eq!(first_key_in_slot(&call("SET other hot"), slot), None);
    }
}
