//! `SLOWLOG`: commands that took long, from their beginning to their outcome.
//!
//! In Redis that is the time of execution. Here it is what the client waited for at this node: durable
//! replication, elections and moving slots included.

use sunstar_base::collections::ColdSort;
use sunstar_base::decimal::read as integer;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::context::{Context, Part, Question};
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::protocol::{Args, Handled, Verdict, WriteFields};
use crate::stats::SlowCommand;

/// Entries that `SLOWLOG GET` shows unless it is told how many.
const SHOWN: usize = 10;

/// The slow commands of all cores, the latest first, at most `slowlog-max-len` of them.
fn gathered(cx: &Context, parts: Vec<Part>) -> Vec<SlowCommand> {
    let commands = parts.into_iter().filter_map(|part| match part {
        Part::SlowCommands(commands) => Some(commands),
        _ => None,
    });
    let mut commands: Vec<_> = commands.flatten().collect();
    commands.cold_sort_by_key(|command| std::cmp::Reverse((command.at, command.id)));
    commands.truncate(cx.stats.parameters.size(Parameter::SlowCommandsMax));
    commands
}

pub(super) fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.at_most(3)?;
    let count = match args.get(2).map(integer) {
        None => SHOWN,
        Some(Some(-1)) => usize::MAX,
        Some(Some(count @ 0..)) => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) => return Err("ERR count should be greater than or equal to -1".into()),
    };
    Ok(gateway.ask(state, Question::SlowCommands, move |cx, parts, writer| {
        writer.list(gathered(cx, parts).iter().take(count), write_entry);
    }))
}

fn write_entry(command: &SlowCommand, writer: &mut Writer<'_>) {
    writer.array(6);
    for number in [command.id, command.at.0 / 1_000_000, command.took.0] {
        writer.integer(number.try_into().unwrap_or(i64::MAX));
    }
    writer.texts(command.note.arguments());
    writer.text(&command.address.to_string());
    writer.bulk(&command.name);
}

pub(super) fn length(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::SlowCommands, |cx, parts, writer| {
        writer.amount(gathered(cx, parts).len());
    })
}
