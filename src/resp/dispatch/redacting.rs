//! Decides which arguments the audit log, the slow log and `MONITOR` may show.
//!
//! Commands on data show all. Of those about connections and the server, an argument is shown only if it is known to be no
//! secret, because a list of secrets would miss the next one.

use sunstar_commands::{Command, Id};
use sunstar_wire::resp::RequestParser;

use crate::commands::is_setting;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, encode_request};

/// Settings of Redis and Valkey whose names are shown, as they do, and whose values are not.
const SECRET_SETTINGS: &str = "requirepass masterauth masteruser primaryauth primaryuser tls-key-file-pass \
    tls-client-key-file-pass";

/// Calls `show` with the arguments of `command` as logs may show them.
#[inline]
pub(super) fn with_redacted(
    command: &'static Command,
    args: Args<'_>,
    show: impl FnOnce(Args<'_>),
) {
    let may_have_secrets = matches!(command.id, Id::Connection(_) | Id::Server(_));
    let redacted = (may_have_secrets && args.len() > 1).then(|| redact(command, args)).flatten();
    show(redacted.as_ref().map_or(args, |(parser, request)| Args::new(parser, request)));
}

/// Returns the parsed request without its possible secrets, or `None` if it has none.
fn redact(command: &'static Command, args: Args<'_>) -> Option<(RequestParser, Vec<u8>)> {
    (1..args.len()).find(|&at| !is_harmless(command, args, at))?;
    let is_shown = |at| {
        at == 0
            || is_harmless(command, args, at)
                && args.at(at).len() <= IN_PLACE_PARSER_LIMITS.argument_bytes_max
    };
    let shown = (0..args.len()).map(|at| if is_shown(at) { args.at(at) } else { b"(redacted)" });
    let (mut parser, request) = (RequestParser::default(), encode_request(shown));
    parser.step(&request, &IN_PLACE_PARSER_LIMITS).expect("it was just encoded");
    Some((parser, request))
}

fn is_harmless(command: &'static Command, args: Args<'_>, at: usize) -> bool {
    let is_secret_setting = |at| SECRET_SETTINGS.split_whitespace().any(|it| args.is_word(at, it));
    match command.id {
        _ if at == 1 && command.is_subcommand() => true,
        Id::CONFIG_SET if at.is_multiple_of(2) => is_setting(args.at(at)) || is_secret_setting(at),
        Id::CONFIG_SET => is_setting(args.at(at - 1)) && !is_secret_setting(at - 1),
        Id::HELLO => is_harmless_in_hello(args, at),
        Id::COMMAND_GETKEYS | Id::COMMAND_GETKEYSANDFLAGS => false,
        Id::CONFIG_GET
        | Id::ACL_CAT
        | Id::ACL_DELUSER
        | Id::ACL_GENPASS
        | Id::ACL_GETUSER
        | Id::ACL_LOG => true,
        _ => matches!(
            command.container().id,
            Id::BGSAVE
                | Id::CLIENT
                | Id::COMMAND
                | Id::ECHO
                | Id::FLUSHALL
                | Id::FLUSHDB
                | Id::INFO
                | Id::LATENCY
                | Id::LOLWUT
                | Id::MEMORY
                | Id::PING
                | Id::REPLCONF
                | Id::SELECT
                | Id::SENTINEL
                | Id::SLOWLOG
                | Id::SWAPDB
        ),
    }
}

/// Follows the options of `HELLO` up to `at`. Behind one that is not understood, nothing is known.
fn is_harmless_in_hello(args: Args<'_>, at: usize) -> bool {
    /// The arguments of a `HELLO` with every option once.
    const ARGUMENTS_MAX: usize = 7;
    let mut option = 2;
    while (option..ARGUMENTS_MAX).contains(&at) {
        let (length, shown) = match option {
            _ if args.is_word(option, "auth") => (3, 1),
            _ if args.is_word(option, "setname") => (2, 2),
            _ => break,
        };
        if at < option + shown {
            return true;
        }
        option += length;
    }
    at == 1 && matches!(args.at(1), [b'0'..=b'9'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_known_to_be_no_secret_is_shown() {
        for line in [
            "AUTH ? ?",
            "HELLO 3 AUTH ? ? SETNAME x",
            "HELLO 3 SETNAME auth AUTH ? ?",
            "HELLO 3 ? ? ?",
            "HELLO ? ?",
            "ACL SETUSER ? ? ?",
            "CONFIG SET maxmemory 5 RequirePass ? tls-key-file-pass ? ? ? hz 9",
            "CONFIG SET requirepass ? ?",
            "COMMAND GETKEYS ? ?",
            "CONFIG GET requirepass",
            "CLIENT KILL ID 5",
            "SET auth x",
        ] {
            let (request, mut parser) =
                (line.replace('?', "s3cret") + "\n", RequestParser::default());
            parser.step(request.as_bytes(), &IN_PLACE_PARSER_LIMITS).unwrap();
            let args = Args::new(&parser, request.as_bytes());
            let command = Command::from_args(&[args.at(0), args.at(1)]).unwrap();
            let mut shown = Vec::new();
            with_redacted(command, args, |it| {
                shown = it.iter_from(0).collect::<Vec<_>>().join(&b' ');
            });
            assert_eq!(String::from_utf8(shown).unwrap(), line.replace('?', "(redacted)"));
        }
    }
}
