//! Per-command size limits. Short commands never reach them.

use std::borrow::Cow;

use sunstar_base::eviction::maxmemory;
use sunstar_base::limits::{LONG_KEY_MAX, VALUE_MAX};
use sunstar_commands::{Command, Flags, Id};

use crate::context::Context;
use crate::protocol::{Args, KeyError, ONCE_COMMAND_ARG_INDEX, keys};

/// The size limit in bytes of commands that carry no user data, as their handlers may copy and keep arguments.
const NON_DATA_COMMAND_MAX: usize = 8 << 20;

const NON_DATA_COMMAND_TOO_LARGE: &str =
    "ERR the arguments are too long for this command: 1 MiB each, and 8 MiB together";
const SCRIPT_TOO_LARGE: &str = "ERR the script is too long: 1 MiB at most";
const COMMAND_OVER_MAXMEMORY_ERROR: &str = "OOM command not allowed when used memory > 'maxmemory'. The command alone is larger than that.";

/// Checks a command's key and argument sizes. Its arity must be checked already.
#[inline]
pub(super) fn check_sizes(
    cx: &Context,
    command: &'static Command,
    args: Args<'_>,
) -> Result<(), Cow<'static, str>> {
    if args.is_long_command() { check_all_sizes(cx, command, args) } else { Ok(()) }
}

#[cold]
fn check_all_sizes(
    cx: &Context,
    command: &'static Command,
    args: Args<'_>,
) -> Result<(), Cow<'static, str>> {
    if !keys::takes_data_as_keys(command)
        && let Some(key) = keys::command_keys(command, args).find(|it| it.len() > LONG_KEY_MAX)
    {
        return Err(KeyError::TooLong(key.len()).text());
    }
    // Reject a command above `maxmemory` here: each group sees only its part, and would evict the whole cache for it.
    let exceeds = |limit| args.encoded_size() as u64 > limit;
    if command.has(Flags::DENYOOM) && maxmemory(&cx.cluster_settings).is_some_and(exceeds) {
        return Err(COMMAND_OVER_MAXMEMORY_ERROR.into());
    }
    let is_short = || {
        args.encoded_size() <= NON_DATA_COMMAND_MAX
            && args.iter_from(0).all(|it| it.len() <= VALUE_MAX)
    };
    match command.id {
        Id::ONCE => {
            let inner_args = args.skip(ONCE_COMMAND_ARG_INDEX);
            let container = Command::for_client(inner_args.at(0));
            match container.map(|it| it.resolve_subcommand(inner_args.get(1))) {
                Some(inner) if inner.id != Id::ONCE && inner.arity_ok(inner_args.len()) => {
                    check_all_sizes(cx, inner, inner_args)
                }
                _ => Ok(()),
            }
        }
        Id::ECHO | Id::PING | Id::WATCH => Ok(()),
        _ if command.runs_script() && args.at(1).len() > VALUE_MAX => Err(SCRIPT_TOO_LARGE.into()),
        id if id.is_keyed() || command.runs_script() || command.publishes() || is_short() => Ok(()),
        _ => Err(NON_DATA_COMMAND_TOO_LARGE.into()),
    }
}
