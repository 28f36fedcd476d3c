//! Which arguments of a command are keys.

use std::borrow::Cow;

use sunstar_base::Slot;
use sunstar_base::limits::LONG_KEY_MAX;
use sunstar_commands::Command;

use super::args::Args;

pub(crate) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// The keys of a command whose arity is checked.
pub(crate) fn command_keys<'a>(
    command: &Command,
    args: Args<'a>,
) -> impl Iterator<Item = &'a [u8]> + Clone {
    let positions =
        command.keys.iter().flat_map(move |keys| keys.positions(args.len(), |at| args.at(at)));
    positions.map(move |at| args.at(at))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyError {
    CrossSlot,
    /// A key has this many bytes, which is over the limit.
    TooLong(usize),
}

impl KeyError {
    pub(crate) fn text(self) -> Cow<'static, str> {
        match self {
            Self::CrossSlot => CROSS_SLOT.into(),
            Self::TooLong(length) => {
                format!("ERR the key has {length} bytes: {LONG_KEY_MAX} at most").into()
            }
        }
    }
}

/// Like [`first_key_and_slot`], for the keys of a command whose arity is checked.
///
/// # Errors
/// As for [`first_key_and_slot`].
#[inline]
pub(crate) fn command_key_and_slot<'a>(
    command: &Command,
    args: Args<'a>,
) -> Result<Option<(&'a [u8], Slot)>, KeyError> {
    match command.single_key_position().and_then(|at| args.get(at)) {
        Some(key) => Ok(Some((key, checked_slot(key)?))),
        None => first_key_and_slot(command_keys(command, args)),
    }
}

/// The first key and the slot of all keys; `None` if there is no key.
///
/// # Errors
/// If the keys are in different slots, or one is too long.
#[inline(never)]
pub(crate) fn first_key_and_slot<'a>(
    keys: impl Iterator<Item = &'a [u8]>,
) -> Result<Option<(&'a [u8], Slot)>, KeyError> {
    let (mut found, mut crosses): (Option<(&[u8], Slot)>, _) = (None, false);
    for key in keys {
        let slot = checked_slot(key)?;
        crosses |= found.get_or_insert((key, slot)).1 != slot;
    }
    if crosses { Err(KeyError::CrossSlot) } else { Ok(found) }
}

/// Appends the slot of each key of `command` to `slots`.
///
/// # Errors
/// If a key is too long.
pub(crate) fn list_slots<'a>(
    command: &Command,
    keys: impl Iterator<Item = &'a [u8]>,
    slots: &mut Vec<Slot>,
) -> Result<(), KeyError> {
    let takes_data = takes_data_as_keys(command);
    for key in keys {
        slots.push(if takes_data { Slot::of_key(key) } else { checked_slot(key)? });
    }
    Ok(())
}

/// Whether the command's keys may have any length, because it is a script, which need not use them as keys.
pub(crate) const fn takes_data_as_keys(command: &Command) -> bool {
    command.runs_script()
}

#[inline]
pub(crate) fn checked_slot(key: &[u8]) -> Result<Slot, KeyError> {
    if key.len() > LONG_KEY_MAX { Err(KeyError::TooLong(key.len())) } else { Ok(Slot::of_key(key)) }
}

/// Returns a script's `KEYS`, except empty ones, which client libraries pass as placeholders for unused keys.
pub(crate) fn declared_script_keys<'a>(
    command: &Command,
    args: Args<'a>,
) -> impl Iterator<Item = &'a [u8]> + Clone {
    command_keys(command, args).filter(|key| !key.is_empty())
}
