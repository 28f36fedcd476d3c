//! Error texts that many commands share, worded as in Redis.

use std::fmt::Write as _;

use super::args::Args;

/// The most bytes of an unknown command's name, and of its arguments, that its error repeats.
pub(crate) const ECHOED_BYTES_MAX: usize = 128;

pub(crate) const SYNTAX_ERROR: &str = "ERR syntax error";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// The error for a command that timed out waiting for a majority, and did not run.
pub(crate) const NO_MAJORITY: &str =
    "LOADING this node reaches no majority: connect to another node, or try again later";

/// The error during a shutdown. It begins with `LOADING`, which client libraries treat as retryable.
pub(crate) const SHUTDOWN_ERROR: &str =
    "LOADING this node is shutting down: connect to another node, or try again later";

pub(crate) const VALUE_TOO_LARGE: &str =
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

/// The error when long commands and replies have used up what the pool lends them.
pub(crate) const OOM_ERROR: &str =
    "OOM long commands and replies may take half of --memory together: try again, or raise it";

/// The error when a group has no memory for a command, in the words of Redis.
pub(crate) const MEMORY_FULL: &str = "OOM command not allowed when used memory > 'maxmemory'.";

pub(crate) const CLUSTER_DISABLED: &str = "ERR This instance has cluster support disabled";

impl Args<'_> {
    /// Fails if a subcommand has more than `count` arguments, including its two names.
    pub(crate) fn check_max_args(self, count: usize) -> Result<(), String> {
        if self.len() > count { Err(too_many_arguments(self)) } else { Ok(()) }
    }

    pub(crate) fn integer(self, position: usize) -> Result<i64, &'static str> {
        self.get(position).and_then(sunstar_base::decimal::read).ok_or(NOT_AN_INTEGER)
    }
}

pub(crate) fn unknown_command(args: Args<'_>) -> String {
    let mut arguments = String::new();
    for argument in args.iter_from(1) {
        if arguments.len() >= ECHOED_BYTES_MAX {
            break;
        }
        let text = printable_prefix(argument, ECHOED_BYTES_MAX - arguments.len());
        write!(arguments, "'{text}' ").expect("a string takes everything");
    }
    let name = printable_prefix(args.at(0), ECHOED_BYTES_MAX);
    format!("ERR unknown command '{name}', with args beginning with: {arguments}")
}

fn too_many_arguments(args: Args<'_>) -> String {
    let (container, word) = (args.text(0).to_ascii_uppercase(), args.text(1));
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{word}'. Try {container} HELP."
    )
}

pub(crate) fn wrong_arity(name: &str) -> String {
    format!("ERR {}", arity_text(name))
}

pub(crate) fn arity_text(name: &str) -> String {
    format!("wrong number of arguments for '{name}' command")
}

/// At most `length` bytes of `bytes`, up to a zero byte, as a text.
pub(crate) fn printable_prefix(bytes: &[u8], length: usize) -> String {
    let bytes = &bytes[..bytes.len().min(length)];
    let bytes = bytes.split(|&byte| byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(bytes).into_owned()
}
