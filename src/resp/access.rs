//! `ACL`: there is one user, who needs no password and may do everything.

use std::fmt::Write as _;

use sunstar_wire::resp::Writer;

use super::burst::too_many;
use super::connection::Connection;
use super::data::{NOT_AN_INTEGER, integer};
use super::gateway::Gateway;
use super::table::{Args, COMMANDS, Called, Verdict, Word, find};

/// The user.
pub(super) const USER: &str = "default";

const PLAIN: &str = "noscript loading stale";
const ADMIN: &str = "admin noscript loading stale";

pub(super) static ACL: &[Word] = &[
    Word::new(
        "cat",
        -2,
        PLAIN,
        "6.0.0",
        "Lists the ACL categories, or the commands inside a category.",
        categories,
    ),
    Word::new(
        "dryrun",
        -4,
        ADMIN,
        "7.0.0",
        "Simulates the execution of a command by a user, without executing the command.",
        dry_run,
    ),
    Word::new(
        "genpass",
        -2,
        PLAIN,
        "6.0.0",
        "Generates a pseudorandom, secure password that can be used to identify ACL users.",
        password,
    ),
    Word::new("getuser", 3, ADMIN, "6.0.0", "Lists the ACL rules of a user.", user),
    Word::new("list", 2, ADMIN, "6.0.0", "Dumps the effective rules in ACL file format.", rules),
    Word::new(
        "log",
        -2,
        ADMIN,
        "6.0.0",
        "Lists recent security events generated due to ACL rules.",
        log,
    ),
    Word::new("users", 2, ADMIN, "6.0.0", "Lists all ACL users.", users),
    Word::new(
        "whoami",
        2,
        PLAIN,
        "6.0.0",
        "Returns the authenticated username of the current connection.",
        who_am_i,
    ),
    Word::help("6.0.0"),
];

/// All there are in Redis, also those of which no command is served.
const CATEGORIES: &str = "keyspace read write set sortedset list hash string bitmap hyperloglog geo stream pubsub admin \
                          fast slow blocking dangerous connection transaction scripting";

/// Bits of a password that is asked for without saying how many.
const PASSWORD_BITS: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4_096;

fn who_am_i(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.text(USER));
    Verdict::Done
}

fn users(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| {
        writer.array(1);
        writer.text(USER);
    });
    Verdict::Done
}

fn rules(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| {
        writer.array(1);
        writer.text("user default on nopass sanitize-payload ~* &* +@all");
    });
    Verdict::Done
}

fn user(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let is_known = args.at(2) == USER.as_bytes();
    state.reply(|writer| if is_known { describe_user(writer) } else { writer.null() });
    Verdict::Done
}

fn describe_user(writer: &mut Writer<'_>) {
    writer.map(6);
    writer.text("flags");
    let flags = ["on", "nopass", "sanitize-payload"];
    writer.set(flags.len());
    for flag in flags {
        writer.text(flag);
    }
    writer.text("passwords");
    writer.array(0);
    for (field, rule) in [("commands", "+@all"), ("keys", "~*"), ("channels", "&*")] {
        writer.text(field);
        writer.text(rule);
    }
    writer.text("selectors");
    writer.array(0);
}

fn categories(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let with_words = |command| {
        let called = Called::from(command);
        let words = called.command.words().map(move |word| Called { word: Some(word), ..called });
        [called].into_iter().chain(words)
    };
    let all = || COMMANDS.iter().flat_map(with_words);
    let told: Vec<String> = match args.len() {
        2 => CATEGORIES.split_whitespace().map(str::to_owned).collect(),
        3 => {
            let name = args.text(2).to_ascii_lowercase();
            let wanted = format!("@{name}");
            if !CATEGORIES.split_whitespace().any(|own| own == name) {
                let error = format!("ERR Unknown category '{}'", args.text(2));
                return gateway.refuse(state, &error);
            }
            let inside = all().filter(|called| called.categories().contains(&wanted.as_str()));
            inside.map(|called| called.to_string()).collect()
        }
        _ => return gateway.refuse(state, &too_many(args)),
    };
    state.reply(|writer| {
        writer.array(told.len());
        for name in &told {
            writer.text(name);
        }
    });
    Verdict::Done
}

fn dry_run(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.at(2) != USER.as_bytes() {
        let error = format!("ERR User '{}' not found", args.text(2));
        return gateway.refuse(state, &error);
    }
    let Some(command) = find(args.at(3)) else {
        let error = format!("ERR Command '{}' not found", args.text(3));
        return gateway.refuse(state, &error);
    };
    if !command.accepts(args.len() - 3) {
        let error = format!("ERR wrong number of arguments for '{}' command", command.name);
        return gateway.refuse(state, &error);
    }
    state.ok();
    Verdict::Done
}

/// Nobody is ever refused anything.
fn log(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match args.len() {
        3 if args.is(2, "reset") => state.ok(),
        3 if integer(args.at(2)).is_none() => return gateway.refuse(state, NOT_AN_INTEGER),
        2 | 3 => state.reply(|writer| writer.array(0)),
        _ => return gateway.refuse(state, &too_many(args)),
    }
    Verdict::Done
}

fn password(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let bits = match args.len() {
        2 => Some(PASSWORD_BITS),
        3 => integer(args.at(2)),
        _ => return gateway.refuse(state, &too_many(args)),
    };
    let digits = match bits {
        None => return gateway.refuse(state, NOT_AN_INTEGER),
        Some(bits @ 1..=PASSWORD_BITS_MAX) => usize::try_from(bits).expect("few").div_ceil(4),
        Some(_) => {
            return gateway.refuse(
                state,
                "ERR ACL GENPASS argument must be the number of bits for the output password, a \
                 positive number up to 4096",
            );
        }
    };
    let mut secret = vec![0; digits.div_ceil(2)];
    (gateway.settings.unguessable)(&mut secret);
    let mut text = String::new();
    for byte in secret {
        write!(text, "{byte:02x}").expect("a string takes everything");
    }
    text.truncate(digits);
    state.reply(|writer| writer.text(&text));
    Verdict::Done
}
