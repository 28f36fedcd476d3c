//! The command lines of `put`, `append`, `get`, `delete` and `session`, and the key and value that they name.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use sunstar_cli::seconds::parse_duration;
use sunstar_cli::{bool_flag, byte_size, errln, number_flag, output_flag, ports, value_flag};

use crate::base::limits::{LONG_KEY_MAX, LONG_VALUE_MAX};
use crate::client::CommandError;

/// The default client address of `sunstar start`, and of the first node of `sunstar dev`.
const DEFAULT_TARGET: &str = "127.0.0.1:7400";

/// The clap ID of the KEY argument. The ID `key` is taken by the TLS private key flag.
const KEY_ARG: &str = "name";

const AFTER_HELP: &str = "\
Put -- before a key or value that begins with a dash, and all options before that.

Exit codes: 0 done; 1 rejected, so nothing has changed; 2 invalid arguments; 3 no node answered, or
the outcome of a write is unknown; 4 get or delete found no such key.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyCommand {
    Put,
    Append,
    Get,
    Delete,
}

const KEY_COMMANDS: [(KeyCommand, &str, &str); 4] = [
    (KeyCommand::Put, "put", "Set a key to a value"),
    (KeyCommand::Append, "append", "Add to the end of a key's value, and print its new length"),
    (KeyCommand::Get, "get", "Print a key's value; into a pipe or file its exact bytes"),
    (KeyCommand::Delete, "delete", "Remove a key"),
];

impl KeyCommand {
    const fn takes_value(self) -> bool {
        matches!(self, Self::Put | Self::Append)
    }
}

/// A parsed single-key command whose key and value are within the size limits.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) verb: KeyCommand,
    pub(super) key: Vec<u8>,
    /// The value to write. Empty for `get` and `delete`.
    pub(super) value: Vec<u8>,
    /// The session and sequence number by which the cluster recognises a repeat of this write.
    pub(super) identity: Option<(String, u64)>,
}

/// Returns the definitions of `put`, `append`, `get` and `delete`.
pub(crate) fn commands() -> impl Iterator<Item = Command> {
    // Only negative numbers may start with a dash. Otherwise a mistyped option would be written as data.
    let bytes =
        |id| Arg::new(id).value_parser(value_parser!(OsString)).allow_negative_numbers(true);
    KEY_COMMANDS.into_iter().map(move |(verb, name, about)| {
        let value = bytes("value")
            .value_name("VALUE")
            .help("The value. If it is absent or -, all of standard input; after --, a - is the value itself");
        let name_in_redis = match verb {
            KeyCommand::Put => Some("set"),
            KeyCommand::Delete => Some("del"),
            KeyCommand::Append | KeyCommand::Get => None,
        };
        Command::new(name)
            .aliases(name_in_redis)
            .about(about)
            .after_help(AFTER_HELP)
            .arg(bytes(KEY_ARG).value_name("KEY").required(true).help("The key"))
            .args(verb.takes_value().then_some(value))
            .arg(bool_flag("hex-key", "KEY is in hexadecimal, as one with a zero byte must be"))
            .args(identity_flags().into_iter().filter(|_| verb != KeyCommand::Get))
            .args(common_flags())
    })
}

pub(crate) fn session_command() -> Command {
    Command::new("session")
        .about("Print a new session, in which writes can be repeated safely for 24 hours")
        .args(common_flags())
}

fn identity_flags() -> [Arg; 2] {
    let help = "A session from `sunstar session`. A repeat with the same key, session and --sequence returns the \
                first result and changes nothing";
    [
        value_flag("session", "SESSION", help).requires("sequence"),
        number_flag("sequence", "NUMBER")
            .value_parser(value_parser!(u64).range(1..=i64::MAX.unsigned_abs()))
            .requires("session")
            .help("The number of this write in its session; count up from 1"),
    ]
}

pub(super) fn common_flags() -> [Arg; 3] {
    let long = |name| Arg::new(name).long(name);
    [
        long("target")
            .value_name("HOST:PORT,…")
            .value_delimiter(',')
            .action(ArgAction::Append)
            .value_parser(ports::parse_target)
            .default_value(DEFAULT_TARGET)
            .help("Client addresses of nodes; one that answers is enough. A port alone is on 127.0.0.1"),
        long("timeout")
            .value_name("DURATION")
            .value_parser(parse_timeout)
            .default_value("10s")
            .help("How long to wait for a node, and then for the outcome, retries included"),
        output_flag(),
    ]
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let possible = Duration::from_millis(1)..=Duration::from_hours(24);
    Some(parse_duration(text)?)
        .filter(|it| possible.contains(it))
        .ok_or_else(|| "write from 1ms to 24h".to_owned())
}

impl Request {
    /// Parses the arguments of the subcommand `name`, reading the value from standard input if necessary.
    ///
    /// # Errors
    /// If the key or the value is too long or cannot be read.
    pub(super) fn from_args(name: &str, matches: &ArgMatches) -> Result<Self, String> {
        let (verb, ..) =
            KEY_COMMANDS.into_iter().find(|it| it.1 == name).expect("one of `commands`");
        let arg_bytes = |id| matches.get_one::<OsString>(id).map(|text| text.as_bytes());
        let key = arg_bytes(KEY_ARG).expect("it is required");
        let key = if matches.get_flag("hex-key") { from_hex(key)? } else { key.to_vec() };
        if key.len() > LONG_KEY_MAX {
            return Err(CommandError::KeyTooLong(key.len()).to_string());
        }
        let value = match verb.takes_value().then(|| arg_bytes("value")) {
            None => Vec::new(),
            // After `--`, a `-` is a literal value, so that scripts can pass arbitrary data.
            Some(Some(value)) if value != b"-" || std::env::args_os().any(|word| word == "--") => {
                value.to_vec()
            }
            Some(_) => read_input().map_err(|error| format!("standard input: {error}"))?,
        };
        // `get` has no such flags.
        let session = matches.try_get_one::<String>("session").ok().flatten().cloned();
        let identity = session.map(|it| (it, *matches.get_one("sequence").expect("required")));
        Ok(Self { verb, key, value, identity })
    }
}

fn from_hex(text: &[u8]) -> Result<Vec<u8>, String> {
    sunstar_cli::decode_hex(text).ok_or_else(|| {
        "--hex-key takes two hexadecimal digits for each byte, such as 6b00ff".to_owned()
    })
}

fn read_input() -> io::Result<Vec<u8>> {
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    if input.is_terminal() {
        errln!("Type the value, and end it with Ctrl-D.");
    }
    // The remaining length is known for a file, and is 0 for a pipe.
    let left = input.metadata()?.len().saturating_sub(input.stream_position().unwrap_or(0));
    read_to_end_with_limit(input, left, LONG_VALUE_MAX as u64)
}

/// Reads all of `input`, failing if it exceeds `max` bytes. `known` is a lower bound on its length.
fn read_to_end_with_limit(input: impl Read, known: u64, max: u64) -> io::Result<Vec<u8>> {
    let mut value = Vec::new();
    if known > max || input.take(max + 1).read_to_end(&mut value)? as u64 > max {
        let max = byte_size::format(max);
        return Err(io::Error::other(format!(
            "a value has at most {max}, and this is longer: split it over several keys"
        )));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::config::layers::Layers;

    #[test]
    fn default_target_matches_default_client_address() {
        assert_eq!(Layers::new().get("network.client_addr").text, DEFAULT_TARGET);
    }

    #[test]
    fn input_is_read_up_to_the_limit_and_no_further() {
        assert_eq!(read_to_end_with_limit(&b"abcd"[..], 0, 4).unwrap(), b"abcd");
        assert!(read_to_end_with_limit(io::repeat(0), 0, 4).is_err());
        assert!(read_to_end_with_limit(io::empty(), 5, 4).is_err());
    }

    #[test]
    fn hexadecimal_keys_are_whole_bytes() {
        assert_eq!(from_hex(b"6B00ff"), Ok(b"k\0\xff".to_vec()));
        assert!([&b"6"[..], b"+1", b"0x6b"].iter().all(|text| from_hex(text).is_err()));
    }
}
