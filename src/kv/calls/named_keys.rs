//! The keys that a call names, as far as that shows without running it.

use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_base::{Slot, sources};
use sunstar_commands::{Command, Id};
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::{Located, Name};
use sunstar_txn::envelope::{Envelope, Words, without_once};

use super::arguments::{Args, split_exec};
use super::words::Arguments;

/// How deep calls within calls are followed. No gateway nests them so deep, and a made-up call must not exhaust the stack.
const NESTING_MAX: u32 = 12;

/// The lock on a key of this slot.
#[inline]
pub fn lock_of(slot: Slot, key: &[u8], mode: LockMode) -> KeyLock {
    KeyLock::of_key(Located { slot, hash: Name::of_key(key).hash() }, mode)
}

/// Adds to `locks` the keys that a command or a transaction names. Returns whether it can use no others.
pub fn named_keys(call: &[u8], locks: &mut Vec<KeyLock>) -> bool {
    let Some(args) = arguments_of(call) else { return false };
    let [b"EXEC", rest @ ..] = unscoped(&args) else {
        return of_command(&args, locks);
    };
    let Some((watched, queued)) = split_exec(rest) else { return false };
    let watched = watched.iter().map(|[key, _]| Located::of_key(key));
    locks.extend(watched.map(|at| KeyLock::of_key(at, LockMode::Exclusive)));
    let mut is_complete = true;
    for call in queued {
        is_complete &= arguments_of(call).is_some_and(|args| of_command(&args, locks));
    }
    is_complete
}

pub(crate) fn of_command(mut all: Words<'_>, locks: &mut Vec<KeyLock>) -> bool {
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
            Id::CALL_ONCE => all = without_once(all),
            id => return id.is_keyed() && !matches!(id, Id::SORT | Id::SORT_RO),
        }
    }
}

/// Calls `visit` for each key of the commands in a call.
pub(crate) fn visit_keys(args: &[&[u8]], visit: &mut impl FnMut(&[u8])) {
    visit_nested(args, NESTING_MAX, visit);
}

fn visit_nested(args: &[&[u8]], depth_left: u32, visit: &mut impl FnMut(&[u8])) {
    let Some(depth_left) = depth_left.checked_sub(1) else { return };
    let all = unscoped(args);
    let calls = match (Envelope::read(all), all) {
        (Some(Envelope::Each(calls)), _) => calls,
        (Some(envelope), _) => {
            return visit_nested(envelope.wrapped_call().unwrap_or_default(), depth_left, visit);
        }
        (_, []) => return,
        (_, [b"EXEC", rest @ ..]) => split_exec(rest).unwrap_or_default().1,
        _ => {
            let command = Command::executed_for(all).filter(|it| it.accepts(all.len()));
            return command
                .into_iter()
                .flat_map(|command| Args { command, all }.keys())
                .for_each(visit);
        }
    };
    let mut arguments = Arguments::new();
    for call in calls {
        visit_nested(arguments.read(call).unwrap_or_default(), depth_left, visit);
    }
}

/// The first key of a slot that a call names.
pub fn first_key(call: &[u8], slot: Slot) -> Option<Vec<u8>> {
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
            assert_eq!(first_key(&call, slot).as_deref(), Some(&b"hot"[..]));
        }
        assert_eq!(first_key(&call("SET other hot"), slot), None);
    }
}
