//! `COMMAND`: describes the commands in the command table.

use sunstar_commands::{Categories, Command, KeySearchMethod, KeySpec};
use sunstar_wire::resp::Writer;

use super::synopsis::write_arguments;
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, SYNTAX_ERROR, Verdict, WriteFields, patterns};

/// The maximum number of names in one `COMMAND INFO` or `DOCS`; more than Redis has commands. Each short name yields
/// kilobytes, so an unlimited reply could take gigabytes.
const COMMAND_NAMES_MAX: usize = 1_024;

/// The names that follow `COMMAND INFO` or `DOCS`; those of all commands if none does.
fn requested_names(args: Args<'_>) -> Result<Vec<&[u8]>, &'static str> {
    match args.len().saturating_sub(2) {
        0 => Ok(Command::all().map(|it| it.name.as_bytes()).collect()),
        1..=COMMAND_NAMES_MAX => Ok(args.iter_from(2).collect()),
        _ => Err("ERR at most 1024 commands can be named: name none to get all"),
    }
}

pub(super) fn count(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.amount(Command::all().len()))
}

/// `COMMAND INFO`, and `COMMAND` by itself.
pub(super) fn info(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let names = requested_names(args)?;
    Ok(state.reply(|writer| {
        writer.list(names, |name, writer| match Command::by_full_name(name) {
            Some(command) => describe_command(command, writer),
            None => writer.null_array(),
        });
    }))
}

fn describe_command(command: &'static Command, writer: &mut Writer<'_>) {
    writer.array(10);
    writer.text(command.name);
    writer.integer(command.arity.into());
    writer.flags(command.flags.names());
    // Cluster clients route by shard channels as by keys.
    let specs = [command.keys, command.shard_channels].concat();
    for number in key_range(&specs) {
        writer.integer(number.into());
    }
    writer.flags(command.categories().prefixed_names());
    writer.text_set(&command.tips.iter().map(|tip| tip.0).collect::<Vec<_>>());
    write_key_specs(&specs, command.key_notes, writer);
    if !command.is_container() {
        return writer.set(0);
    }
    writer.list(command.subcommands(), describe_command);
}

/// Returns the legacy key range that older clients use: first, last and step. Zeros if there are no keys.
fn key_range(specs: &[KeySpec]) -> [i32; 3] {
    let all = specs.iter().filter(|keys| keys.search == KeySearchMethod::FixedArgumentRange);
    let Some(first) = all.clone().map(|keys| keys.first).min() else { return [0; 3] };
    // A negative position counts from the end, and so sorts after every positive one.
    let last = all.map(|keys| keys.last).max_by_key(|last| last.cast_unsigned());
    [first, last.unwrap_or(first), specs[0].step]
}

fn write_key_specs(specs: &[KeySpec], notes: Option<&str>, writer: &mut Writer<'_>) {
    writer.set(specs.len());
    for keys in specs {
        writer.map(3 + usize::from(notes.is_some()));
        if let Some(notes) = notes {
            writer.text_field("notes", notes);
        }
        writer.field("flags").flags(keys.access.flag_names());
        write_key_search(keys, writer);
    }
}

fn write_key_search(keys: &KeySpec, writer: &mut Writer<'_>) {
    use KeySearchMethod::{FixedArgumentRange, NumKeysArgument};
    let mut step = |name, kind, keyword: Option<&str>, numbers: &[(&str, i32)]| {
        writer.field(name).map(2);
        writer.text_field("type", kind);
        writer.field("spec").map(numbers.len() + usize::from(keyword.is_some()));
        if let Some(keyword) = keyword {
            writer.text_field("keyword", keyword);
        }
        for &(field, number) in numbers {
            writer.field(field).integer(number.into());
        }
    };
    let (kind, keyword, numbers): (_, _, &[_]) = match keys.search {
        FixedArgumentRange | NumKeysArgument => ("index", None, &[("index", keys.first)]),
        KeySearchMethod::Keyword(word) => ("keyword", Some(word), &[("startfrom", keys.first)]),
        KeySearchMethod::Streams => ("keyword", Some("STREAMS"), &[("startfrom", keys.first)]),
        KeySearchMethod::SortPatterns | KeySearchMethod::SortStore => ("unknown", None, &[]),
    };
    step("begin_search", kind, keyword, numbers);
    let last = if keys.last < 0 { keys.last } else { keys.last - keys.first };
    let (kind, numbers): (_, &[_]) = match keys.search {
        FixedArgumentRange | KeySearchMethod::Keyword(_) => {
            ("range", &[("lastkey", last), ("keystep", keys.step), ("limit", 0)])
        }
        KeySearchMethod::Streams => ("range", &[("lastkey", -1), ("keystep", 1), ("limit", 2)]),
        NumKeysArgument => ("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", keys.step)]),
        KeySearchMethod::SortPatterns | KeySearchMethod::SortStore => ("unknown", &[]),
    };
    step("find_keys", kind, None, numbers);
}

/// `COMMAND DOCS`. Unknown names are left out of the reply.
pub(super) fn docs(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let shown: Vec<_> =
        requested_names(args)?.into_iter().filter_map(Command::by_full_name).collect();
    Ok(state.reply(|writer| write_docs(&shown, writer)))
}

fn write_docs(all: &[&Command], writer: &mut Writer<'_>) {
    writer.map(all.len());
    for &command in all {
        let Command { name, summary, since_redis_version, group, .. } = *command;
        let (has_arguments, is_container) = (!command.synopsis.is_empty(), command.is_container());
        writer.field(name).map(3 + usize::from(has_arguments) + usize::from(is_container));
        writer.text_field("summary", summary);
        writer.text_field("since", since_redis_version);
        writer.text_field("group", group);
        if has_arguments {
            write_arguments(command, writer.field("arguments"));
        }
        if is_container {
            write_docs(&command.subcommands().collect::<Vec<_>>(), writer.field("subcommands"));
        }
    }
}

pub(super) fn list(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let all = Command::all_with_subcommands();
    let is_filtered_by =
        |what| args.len() == 5 && args.is_word(2, "filterby") && args.is_word(3, what);
    let wanted: Vec<&Command> = if args.len() == 2 {
        all.collect()
    } else if is_filtered_by("module") {
        Vec::new()
    } else if is_filtered_by("aclcat") {
        let category = Categories::parse(args.at(4)).unwrap_or_default();
        all.filter(|command| command.categories().intersects(category)).collect()
    } else if is_filtered_by("pattern") {
        patterns::filter_by_patterns([args.at(4)], all, |command| command.name)?
    } else {
        return Err(SYNTAX_ERROR.into());
    };
    Ok(state.reply(|writer| writer.texts(wanted.iter().map(|it| it.name))))
}
