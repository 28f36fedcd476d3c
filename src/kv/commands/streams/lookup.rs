//! What commands on streams ask of the keyspace, and what they say if it is not there.

use std::borrow::Cow;

use sunstar_base::signal::no_consumer_group;
use sunstar_store::collection::{Collection, Group};

use crate::calls::failure::{Failure, fixed, fixed_limit, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::{Args, Outcome};

pub(super) const NO_KEY: Failure = fixed("ERR no such key");

/// The most bytes of an argument that an error repeats.
const SHOWN_MAX: usize = 1_024;

/// Records a keyspace event that does not follow from whether the key has changed.
pub(super) fn announce(space: &mut Keyspace<'_>, key: &[u8], event: &'static str) {
    let database = space.scope.database;
    space.tables_mut().recorder_mut().add_key((b't', event), database, key);
}

/// Suppresses the command's keyspace event, because it has changed only what no client sees.
pub(super) fn withhold_event(space: &mut Keyspace<'_>) {
    let recorder = space.tables_mut().recorder_mut();
    let touches = recorder.replace_touches(None);
    recorder.replace_touches(touches.map(|_| Vec::new()));
}

/// The group of `COMMAND key group …`.
pub(super) fn group(stream: &Collection<'_>, args: Args<'_>) -> Result<Group, Failure> {
    stream.group(args[2]).ok_or_else(|| no_group([args[1], args[2]], ""))
}

/// The group of `CONTAINER SUBCOMMAND key group …`.
pub(super) fn group_of_subcommand(
    stream: &Collection<'_>,
    args: Args<'_>,
) -> Result<Group, Failure> {
    stream.group(args[3]).ok_or_else(|| {
        let [key, group] = [args[2], args[3]].map(shown);
        worded(no_consumer_group(format_args!(
            "No such consumer group '{group}' for key name '{key}'"
        )))
    })
}

pub(super) fn no_group(names: [&[u8]; 2], context: &str) -> Failure {
    let [key, group] = names.map(shown);
    worded(no_consumer_group(format_args!(
        "No such key '{key}' or consumer group '{group}'{context}"
    )))
}

/// Refuses the name for a new group or consumer if it is too long.
pub(super) const fn check_name(name: &[u8]) -> Outcome {
    if name.len() > Group::NAME_MAX {
        return Err(fixed_limit("ERR the name of a consumer or its group exceeds 64 KiB"));
    }
    Ok(())
}

pub(super) fn bad_subcommand(args: Args<'_>) -> Failure {
    let (container, own) = (shown(args[0]).to_ascii_uppercase(), shown(args[1]));
    worded(format!(
        "ERR unknown subcommand or wrong number of arguments for '{own}'. Try {container} HELP."
    ))
}

pub(super) fn shown(text: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_MAX)])
}
