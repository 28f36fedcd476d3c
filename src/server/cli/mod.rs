//! What the subcommands share in reading a command line and in printing.

pub(crate) mod byte_size;
pub(crate) mod nearest;
pub(crate) mod table;

use clap::{Arg, ArgMatches};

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
