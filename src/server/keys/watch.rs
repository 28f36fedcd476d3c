//! `sunstar watch`: prints the keys under a prefix, and then each change to them.

use std::ffi::OsString;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, value_flag, wants_json};

use super::arguments::common_flags;
use super::connect;
use super::outcome::with_bytes;
use crate::client::ClientError;
use crate::client::blocking::Client;
use crate::client::collections::{Change, Cursor, Feed, RequestError, WatchError};

const GAP_EXIT_CODE: u8 = 5;

const AFTER_HELP: &str = "\
Each line has a cursor, an event, a key, its type, and its value if that is a string of up to 64 KiB.
In JSON, a line has the whole listing or a whole revision. The watch outlasts outages.

Exit codes: 0 the output was closed; 1 rejected; 2 invalid arguments; 3 no node answered at the start;
4 no feed covers the prefix; 5 the feed lacks the changes after the cursor.";

pub(crate) fn command() -> Command {
    let prefix = Arg::new("prefix").value_name("PREFIX").value_parser(value_parser!(OsString));
    let cursor = |text: &str| Cursor::parse(text).ok_or("copy a cursor from this command's output");
    let after =
        value_flag("after", "CURSOR", "List no keys, and print the changes after this cursor");
    Command::new("watch")
        .about("Print the keys that begin with a prefix, and then every change to them")
        .after_help(AFTER_HELP)
        .arg(
            prefix
                .required(true)
                .help("The prefix of a feed, or a longer one. It contains a {tag}"),
        )
        .arg(bool_flag("create", "Create the feed unless it exists. It stays until FEED DROP"))
        .arg(after.value_parser(cursor))
        .args(common_flags())
        .mut_arg("output", |it| it.help("Output format; json prints one object a line"))
        .mut_arg("timeout", |it| it.help("How long to wait for a node, and then for the listing"))
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    let mut client = match connect(matches) {
        Ok(client) => client,
        Err(outcome) => return outcome.report(false),
    };
    let failure = match create_and_follow(&mut client, matches) {
        // A reader such as `head` leaves on purpose.
        Ok(error) if error.kind() == ErrorKind::BrokenPipe => return ExitCode::SUCCESS,
        Ok(error) => Failure::general(format!("standard output: {error}")),
        Err(WatchError::Gap) => Failure::new(
            "the feed lacks the changes after the last cursor: start again without --after",
            GAP_EXIT_CODE,
        ),
        Err(WatchError::NoFeed) => Failure::not_found("no feed covers this prefix: add --create"),
        Err(WatchError::Request(RequestError::Client(error @ ClientError::Unknown(_)))) => {
            Failure::no_response(error)
        }
        Err(error) => Failure::general(error),
    };
    failure.report()
}

fn create_and_follow(client: &mut Client, matches: &ArgMatches) -> Result<io::Error, WatchError> {
    let feed = Feed(matches.get_one::<OsString>("prefix").expect("it is required").as_bytes());
    let refusal = match matches.get_flag("create").then(|| client.run(feed.create())) {
        // That does not matter if a feed with a shorter prefix has the keys.
        Some(Err(refusal @ RequestError::Failed(_))) => Some(refusal),
        Some(Err(error)) => return Err(error.into()),
        _ => None,
    };
    match (follow(client, feed, matches), refusal) {
        (Err(WatchError::NoFeed), Some(refusal)) => Err(refusal.into()),
        (outcome, _) => outcome,
    }
}

/// Prints the listing and the revisions until standard output fails, and returns that error.
fn follow(
    client: &mut Client,
    feed: Feed<'_>,
    matches: &ArgMatches,
) -> Result<io::Error, WatchError> {
    let as_json = wants_json(matches);
    let mut watch = if let Some(&cursor) = matches.get_one::<Cursor>("after") {
        feed.watch(cursor)
    } else {
        let listing = client.run(feed.list())?.value;
        if let Err(error) = print(listing.cursor, &listing.keys, as_json) {
            return Ok(error);
        }
        feed.watch(listing.cursor)
    };
    loop {
        let revision = client.next_revision(&mut watch)?;
        if let Err(error) = print(revision.cursor, &revision.changes, as_json) {
            return Ok(error);
        }
    }
}

fn print(cursor: Cursor, changes: &[Change], as_json: bool) -> io::Result<()> {
    let mut output = BufWriter::new(io::stdout().lock());
    if as_json {
        let events: Vec<_> = changes.iter().map(to_json).collect();
        writeln!(output, "{}", json!({ "cursor": cursor.to_string(), "events": events }))?;
    } else {
        for Change { kind, key, type_name, value, .. } in changes {
            // Escaped as by `redis-cli`, so that no key or value can forge a line or control the terminal.
            write!(output, "{cursor} {} \"{}\" {type_name}", kind.name(), key.escape_ascii())?;
            match value {
                Some(value) => writeln!(output, " \"{}\"", value.escape_ascii())?,
                None => writeln!(output)?,
            }
        }
    }
    output.flush()
}

fn to_json(change: &Change) -> Value {
    let event = json!({ "event": change.kind.name(), "type": change.type_name });
    let event = with_bytes(event, "key", &change.key);
    match &change.value {
        Some(value) => with_bytes(event, "value", value),
        None => event,
    }
}
