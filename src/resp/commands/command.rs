//! `COMMAND`: what commands there are, from the table.

use sunstar_wire::resp::Writer;

use super::get_keys::{get_keys, get_keys_and_flags};
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict, patterns};
use crate::synopsis::Synopsis;
use crate::table::{COMMANDS, Called, Keys, Search, Word, find_called};
use crate::tips::tips_for;

const FLAGS: &str = "loading stale";

/// Names in one `COMMAND INFO` or `DOCS`, at most: more than Redis has commands. A name of a few bytes is answered
/// with kilobytes, so a command full of them would take gigabytes.
const NAMES_MAX: usize = 1_024;

const TOO_MANY_NAMES: &str = "ERR at most 1024 commands can be named: name none to get all";

pub(crate) static COMMAND: &[Word] = &[
    Word::new("", 1, FLAGS, "2.8.13", "Returns detailed information about all commands.", all),
    Word::new("count", 2, FLAGS, "2.8.13", "Returns a count of commands.", count),
    Word::new(
        "docs",
        -2,
        FLAGS,
        "7.0.0",
        "Returns documentary information about one, multiple or all commands.",
        docs,
    ),
    Word::new(
        "getkeys",
        -3,
        FLAGS,
        "2.8.13",
        "Extracts the key names from an arbitrary command.",
        get_keys,
    ),
    Word::new(
        "getkeysandflags",
        -3,
        FLAGS,
        "7.0.0",
        "Extracts the key names and access flags for an arbitrary command.",
        get_keys_and_flags,
    ),
    Word::new(
        "info",
        -2,
        FLAGS,
        "2.8.13",
        "Returns information about one, multiple or all commands.",
        info,
    ),
    Word::new("list", -2, FLAGS, "7.0.0", "Returns a list of command names.", list),
    Word::help("5.0.0"),
];

fn count(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.integer(COMMANDS.len().try_into().unwrap_or(i64::MAX)))
}

fn all(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| {
        writer.array(COMMANDS.len());
        for command in COMMANDS {
            describe(command.into(), writer);
        }
    })
}

fn info(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() == 2 {
        return all(gateway, state, args);
    }
    if args.len() - 2 > NAMES_MAX {
        return state.fail(TOO_MANY_NAMES);
    }
    state.reply(|writer| {
        writer.array(args.len() - 2);
        for name in args.from(2) {
            match find_called(name) {
                Some(called) => describe(called, writer),
                None => writer.null_array(),
            }
        }
    })
}

/// The words of what was called, if it is a command that has any.
fn words(called: Called) -> Vec<Called> {
    let words = called.command.words().map(|word| Called { word: Some(word), ..called });
    if called.word.is_none() { words.collect() } else { Vec::new() }
}

fn describe(called: Called, writer: &mut Writer<'_>) {
    writer.array(10);
    writer.text(&called.to_string());
    writer.integer(i64::from(called.arity()));
    let flags: Vec<&str> = called.flags().split(' ').filter(|flag| !flag.is_empty()).collect();
    writer.simple_set(&flags);
    let (first, last, step) = called.key_range();
    for number in [first, last, step] {
        writer.integer(i64::from(number));
    }
    writer.simple_set(&called.categories());
    let tips = tips_for(called);
    writer.set(tips.len());
    for tip in tips {
        writer.text(tip);
    }
    specify(called, writer);
    let words = words(called);
    if words.is_empty() {
        return writer.set(0);
    }
    writer.array(words.len());
    for word in words {
        describe(word, writer);
    }
}

/// Where the keys are, in the words of Redis 7.
fn specify(called: Called, writer: &mut Writer<'_>) {
    let notes = match called.command.name {
        "bitfield" => Some("This command allows both access and modification of the key"),
        "getex" => Some("RW and UPDATE because it changes the TTL"),
        "set" => Some("RW and ACCESS due to the optional `GET` argument"),
        _ => None,
    };
    writer.set(called.key_specs().len());
    for keys in called.key_specs() {
        writer.map(3 + usize::from(notes.is_some()));
        if let Some(notes) = notes {
            writer.text("notes");
            writer.text(notes);
        }
        writer.text("flags");
        writer.simple_set(&keys.access.split(' ').collect::<Vec<_>>());
        locate(keys, writer);
    }
}

fn locate(keys: &Keys, writer: &mut Writer<'_>) {
    let mut step = |name, kind, keyword: Option<&str>, numbers: &[(&str, i32)]| {
        writer.text(name);
        writer.map(2);
        for text in ["type", kind, "spec"] {
            writer.text(text);
        }
        writer.map(numbers.len() + usize::from(keyword.is_some()));
        if let Some(keyword) = keyword {
            writer.text("keyword");
            writer.text(keyword);
        }
        for &(field, number) in numbers {
            writer.text(field);
            writer.integer(number.into());
        }
    };
    match keys.search() {
        Search::Range | Search::Counted => {
            step("begin_search", "index", None, &[("index", keys.first)]);
        }
        Search::Keyword(word) => {
            step("begin_search", "keyword", Some(word), &[("startfrom", keys.first)]);
        }
        Search::Streams => step("begin_search", "keyword", Some("STREAMS"), &[("startfrom", 1)]),
        Search::SortPatterns | Search::SortStore => step("begin_search", "unknown", None, &[]),
    }
    let last = if keys.last < 0 { keys.last } else { keys.last - keys.first };
    let (kind, numbers): (_, &[_]) = match keys.search() {
        Search::Range | Search::Keyword(_) => {
            ("range", &[("lastkey", last), ("keystep", keys.step.max(1)), ("limit", 0)])
        }
        Search::Streams => ("range", &[("lastkey", -1), ("keystep", 1), ("limit", 2)]),
        Search::Counted => ("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)]),
        Search::SortPatterns | Search::SortStore => ("unknown", &[]),
    };
    step("find_keys", kind, None, numbers);
}

/// What is told of no command that is not there: a smaller map.
fn docs(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() - 2 > NAMES_MAX {
        return state.fail(TOO_MANY_NAMES);
    }
    let told: Vec<Called> = if args.len() == 2 {
        COMMANDS.iter().map(Called::from).collect()
    } else {
        args.from(2).filter_map(find_called).collect()
    };
    state.reply(|writer| document(&told, writer))
}

fn document(all: &[Called], writer: &mut Writer<'_>) {
    writer.map(all.len());
    for &called in all {
        let Called { command, word } = called;
        let (summary, since) =
            word.map_or((command.summary, command.since), |word| (word.summary, word.since));
        let (words, synopsis) = (words(called), Synopsis::of(called));
        writer.text(&called.to_string());
        writer.map(3 + usize::from(synopsis.is_some()) + usize::from(!words.is_empty()));
        for (field, text) in [("summary", summary), ("since", since), ("group", command.group)] {
            writer.text(field);
            writer.text(text);
        }
        if let Some(synopsis) = synopsis {
            writer.text("arguments");
            synopsis.tell(writer);
        }
        if !words.is_empty() {
            writer.text("subcommands");
            document(&words, writer);
        }
    }
}

fn list(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let all = COMMANDS.iter().map(Called::from);
    let all = all.flat_map(|called| [called].into_iter().chain(words(called)));
    let is_filtered_by = |what| args.len() == 5 && args.is(2, "filterby") && args.is(3, what);
    let wanted = if args.len() == 2 {
        Ok(all.collect())
    } else if is_filtered_by("module") {
        Ok(Vec::new())
    } else if is_filtered_by("aclcat") {
        let category = format!("@{}", args.text(4).to_ascii_lowercase());
        Ok(all.filter(|called| called.categories().contains(&category.as_str())).collect())
    } else if is_filtered_by("pattern") {
        patterns::select([args.at(4)], all, Called::to_string)
    } else {
        Err("ERR syntax error")
    };
    let names: Vec<String> = match wanted {
        Ok(wanted) => wanted.iter().map(Called::to_string).collect(),
        Err(error) => return state.fail(error),
    };
    state.reply(|writer| {
        writer.array(names.len());
        for name in &names {
            writer.text(name);
        }
    })
}
