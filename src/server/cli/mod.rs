//! What the subcommands share in reading a command line and in printing.

pub(crate) mod byte_size;
pub(crate) mod nearest;
pub(crate) mod seconds;
pub(crate) mod table;

use std::num::NonZeroU16;

use clap::builder::{StringValueParser, TypedValueParser};
use clap::{Arg, ArgMatches};

/// Puts a port without a host on loopback, like the defaults: a short form must not open a node to the network.
/// Port 0 stays as it is, since users of Redis mean "off" by it.
pub(crate) fn with_host(address: &str) -> String {
    let port = address.parse::<NonZeroU16>();
    port.map_or_else(|_| address.to_owned(), |port| format!("127.0.0.1:{port}"))
}

/// Reads the address of a node to call.
pub(crate) fn address() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| with_host(&text))
}

/// A flag that takes a whole number.
pub(crate) fn number(name: &'static str, placeholder: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(placeholder).value_parser(clap::value_parser!(u64))
}

/// `--output`, which [`is_json`] reads.
pub(crate) fn output() -> Arg {
    Arg::new("output").long("output").value_parser(["text", "json"]).default_value("text").help(
        "Output format; json prints one object to standard output, the rest to standard \
             error",
    )
}

/// Whether a program will read the output.
pub(crate) fn is_json(matches: &ArgMatches) -> bool {
    matches.get_one::<String>("output").is_some_and(|format| format == "json")
}
