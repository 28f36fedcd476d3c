//! Argument parsing and output helpers shared by the subcommands.

pub mod access;
pub mod byte_size;
pub mod failure;
pub mod output;
pub mod pace;
pub mod ports;
pub mod seconds;
pub mod suggestions;
pub mod table;
pub mod text_file;

use clap::builder::{StringValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Command};

pub use ports::with_default_host;
use seconds::parse_duration;

/// Returns the parser for a node address, which puts a bare port on 127.0.0.1.
pub fn address_parser() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| with_default_host(&text))
}

/// Defines a command that requires a subcommand, and prints its help if none is given.
pub fn command_with_subcommands(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).subcommand_required(true).arg_required_else_help(true)
}

/// Defines a required positional argument.
pub fn required_arg(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    Arg::new(name).value_name(placeholder).required(true).help(help)
}

/// Defines a flag that takes no value.
pub fn bool_flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// Defines a flag that takes a value, which the help shows as `placeholder`.
pub fn value_flag(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(placeholder).help(help)
}

/// A flag that takes a whole number.
pub fn number_flag(name: &'static str, placeholder: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(placeholder).value_parser(clap::value_parser!(u64))
}

/// Defines a flag that takes a duration, parsed by [`parse_whole_seconds`].
pub fn duration_flag(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("SECONDS").value_parser(parse_whole_seconds)
}

/// Reads a number of seconds, or a duration such as `90s` or `5m`, which it rounds up.
///
/// # Errors
/// If `text` is malformed. The message describes the expected format.
pub fn parse_whole_seconds(text: &str) -> Result<u64, String> {
    parse_duration(text).map(|span| span.as_secs() + u64::from(span.subsec_nanos() > 0))
}

/// Decodes pairs of hexadecimal digits in either case.
pub fn decode_hex(text: &[u8]) -> Option<Vec<u8>> {
    base16ct::mixed::decode_vec(text).ok()
}

/// Defines the `--output` flag, which [`wants_json`] reads.
pub fn output_flag() -> Arg {
    let help =
        "Output format; json prints one object to standard output, the rest to standard error";
    let flag = Arg::new("output").long("output").help(help);
    flag.value_parser(["text", "json"]).default_value("text")
}

/// Returns whether `--output json` was given.
pub fn wants_json(matches: &ArgMatches) -> bool {
    matches.get_one::<String>("output").is_some_and(|format| format == "json")
}
