//! What the subcommands share in reading a command line and in printing.

pub mod access;
pub mod byte_size;
pub mod failure;
pub mod nearest;
pub mod ports;
pub mod seconds;
pub mod table;

use clap::builder::{StringValueParser, TypedValueParser};
use clap::{Arg, ArgMatches};

pub use ports::with_host;
use seconds::duration;

/// Reads the address of a node to call.
pub fn address() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| with_host(&text))
}

/// A flag that takes a whole number.
pub fn number(name: &'static str, placeholder: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(placeholder).value_parser(clap::value_parser!(u64))
}

/// A flag that takes a span of time, for [`whole_seconds`].
pub fn span(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("SECONDS").value_parser(whole_seconds)
}

/// Reads a number of seconds, or a span such as `90s` or `5m`, which it rounds up.
///
/// # Errors
/// A text that says what was expected.
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    duration(text).map(|span| span.as_secs() + u64::from(span.subsec_nanos() > 0))
}

/// Decodes pairs of hexadecimal digits in either case.
pub fn hex_bytes(text: &[u8]) -> Option<Vec<u8>> {
    base16ct::mixed::decode_vec(text).ok()
}

/// `--output`, which [`is_json`] reads.
pub fn output() -> Arg {
    Arg::new("output").long("output").value_parser(["text", "json"]).default_value("text").help(
        "Output format; json prints one object to standard output, the rest to standard \
             error",
    )
}

/// Whether a program will read the output.
pub fn is_json(matches: &ArgMatches) -> bool {
    matches.get_one::<String>("output").is_some_and(|format| format == "json")
}
