//! `SLOWLOG`: commands that took long, from their beginning to their outcome.
//!
//! In Redis that is the time of execution. Here it is what the client waited for at this node: durable
//! replication, elections and moving slots included.

use sunstar_base::collections::ColdSort;
use sunstar_base::decimal::read as integer;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::context::{Context, CoreQuery, CoreReply};
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::protocol::{Args, Handled, Verdict, WriteFields};
use crate::stats::SlowCommand;

/// The number of entries that `SLOWLOG GET` shows by default.
const DEFAULT_COUNT: usize = 10;

/// The slow commands of all cores, the latest first, at most `slowlog-max-len` of them.
fn merge_slow_logs(cx: &Context, parts: Vec<CoreReply>) -> Vec<SlowCommand> {
    let commands = parts.into_iter().filter_map(|part| match part {
        CoreReply::SlowCommands(commands) => Some(commands),
        _ => None,
    });
    let mut commands: Vec<_> = commands.flatten().collect();
    commands.cold_sort_by_key(|command| std::cmp::Reverse((command.time, command.id)));
    commands.truncate(cx.stats.node_parameters.get_usize(Parameter::SlowLogLenMax));
    commands
}

pub(super) fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(3)?;
    let count = match args.get(2).map(integer) {
        None => DEFAULT_COUNT,
        Some(Some(-1)) => usize::MAX,
        Some(Some(count @ 0..)) => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) => return Err("ERR count should be greater than or equal to -1".into()),
    };
    Ok(gateway.query_all_cores(state, CoreQuery::SlowCommands, move |cx, parts, writer| {
        writer.list(merge_slow_logs(cx, parts).iter().take(count), write_entry);
    }))
}

fn write_entry(command: &SlowCommand, writer: &mut Writer<'_>) {
    writer.array(6);
    for number in [command.id, command.time.0 / 1_000_000, command.duration.0] {
        writer.integer(number.try_into().unwrap_or(i64::MAX));
    }
    writer.texts(command.args.arguments());
    writer.text(&command.client_address.to_string());
    writer.bulk(&command.client_name);
}

pub(super) fn slow_log_len(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.query_all_cores(state, CoreQuery::SlowCommands, |cx, parts, writer| {
        writer.amount(merge_slow_logs(cx, parts).len());
    })
}
