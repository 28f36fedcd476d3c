//! Lookups, keyspace events and error messages shared by the stream commands.

use std::borrow::Cow;

use sunstar_base::signal::no_consumer_group;
use sunstar_store::collection::{Collection, StreamGroup};

use crate::calls::failure::{Failure, owned_error, static_error, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome};

pub(super) const NO_KEY_ERROR: Failure = static_error("ERR no such key");

/// The limit on the bytes of an argument quoted in an error message.
const ERROR_QUOTE_BYTES_MAX: usize = 1_024;

/// Records a stream's keyspace event explicitly, for events that cannot be derived from a change of the key.
pub(super) fn emit_event(space: &mut Keyspace<'_>, key: &[u8], event: &'static str) {
    let database = space.scope.database;
    space.tables_mut().events_mut().add_key_event((b't', event), database, key);
}

/// Suppresses the command's keyspace event, for commands that changed only internal state.
pub(super) fn suppress_event(space: &mut Keyspace<'_>) {
    let recorder = space.tables_mut().events_mut();
    let touches = recorder.replace_key_changes(None);
    recorder.replace_key_changes(touches.map(|_| Vec::new()));
}

/// Looks up the consumer group named by the arguments `COMMAND key group …`.
pub(super) fn consumer_group(stream: &Collection<'_>, args: Args<'_>) -> Outcome<StreamGroup> {
    stream.group(args[2]).ok_or_else(|| no_group_error([args[1], args[2]], ""))
}

/// Looks up the consumer group named by the arguments `CONTAINER SUBCOMMAND key group …`.
pub(super) fn subcommand_group(stream: &Collection<'_>, args: Args<'_>) -> Outcome<StreamGroup> {
    stream.group(args[3]).ok_or_else(|| {
        let [key, group] = [args[2], args[3]].map(truncate_for_error);
        owned_error(no_consumer_group(format_args!(
            "No such consumer group '{group}' for key name '{key}'"
        )))
    })
}

pub(super) fn no_group_error(names: [&[u8]; 2], context: &str) -> Failure {
    let [key, group] = names.map(truncate_for_error);
    owned_error(no_consumer_group(format_args!(
        "No such key '{key}' or consumer group '{group}'{context}"
    )))
}

/// Refuses the name for a new group or consumer if it is too long.
pub(super) const fn check_name_length(name: &[u8]) -> Outcome {
    if name.len() > StreamGroup::NAME_MAX {
        return Err(static_limit_error("ERR the name of a consumer or its group exceeds 64 KiB"));
    }
    Ok(())
}

pub(super) fn bad_subcommand(args: Args<'_>) -> Failure {
    let (container, subcommand) =
        (truncate_for_error(args[0]).to_ascii_uppercase(), truncate_for_error(args[1]));
    owned_error(format!(
        "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {container} HELP."
    ))
}

pub(super) fn truncate_for_error(text: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&text[..text.len().min(ERROR_QUOTE_BYTES_MAX)])
}
