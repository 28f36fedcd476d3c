//! Argument parsing and output helpers shared by the subcommands.

pub mod access;
pub mod byte_size;
pub mod failure;
pub mod nearest;
pub mod ports;
pub mod seconds;
pub mod table;

use clap::builder::{StringValueParser, TypedValueParser};
use clap::{Arg, ArgMatches};

pub use ports::with_default_host;
use seconds::parse_duration;

/// Returns the parser for a node address, which puts a bare port on 127.0.0.1.
pub fn address_parser() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| with_default_host(&text))
}

/// A flag that takes a whole number.
pub fn number_flag(name: &'static str, placeholder: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(placeholder).value_parser(clap::value_parser!(u64))
}

/// Defines a flag that takes a duration, parsed by [`whole_seconds`].
pub fn duration_flag(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("SECONDS").value_parser(whole_seconds)
}

/// Reads a number of seconds, or a duration such as `90s` or `5m`, which it rounds up.
///
/// # Errors
/// If `text` is malformed. The message describes the expected format.
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    parse_duration(text).map(|span| span.as_secs() + u64::from(span.subsec_nanos() > 0))
}

/// Decodes pairs of hexadecimal digits in either case.
pub fn hex_bytes(text: &[u8]) -> Option<Vec<u8>> {
    base16ct::mixed::decode_vec(text).ok()
}

/// Defines the `--output` flag, which [`is_json`] reads.
pub fn output_flag() -> Arg {
    Arg::new("output").long("output").value_parser(["text", "json"]).default_value("text").help(
        "Output format; json prints one object to standard output, the rest to standard \
             error",
    )
}

/// Returns whether `--output json` was given.
pub fn is_json(matches: &ArgMatches) -> bool {
    matches.get_one::<String>("output").is_some_and(|format| format == "json")
}
