//! `CLIENT LIST`, `CLIENT INFO` and `CLIENT KILL`: the clients of all cores of the node.

use sunstar_base::collections::ColdSort;
use sunstar_commands::Id;

use crate::connection::{Connection, Filter};
use crate::context::{Part, Question};
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict};

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let text = state.describe(gateway.cx.now);
    state.reply(|writer| writer.verbatim(&text))
}

pub(super) fn list(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let filter =
        Filter::read(Id::CLIENT_LIST, args, state.client.id, gateway.access.guard().users());
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return state.fail(&error),
    };
    gateway.ask(state, Question::Clients(filter), |_, parts, writer| {
        let lines = parts.into_iter().flat_map(|part| match part {
            Part::Clients(lines) => lines,
            _ => Vec::new(),
        });
        let mut lines: Vec<_> = lines.collect();
        lines.cold_sort_by_key(|&(client, _)| client);
        let texts: Vec<String> = lines.into_iter().map(|(_, line)| line).collect();
        writer.verbatim(&texts.concat());
    })
}

pub(super) fn kill(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let is_old_form = args.len() == 3;
    let filter = if is_old_form {
        Ok(Filter::of_address(&args.text(2)))
    } else {
        Filter::read(Id::CLIENT_KILL, args, state.client.id, gateway.access.guard().users())
    };
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return state.fail(&error),
    };
    gateway.ask(state, Question::Kill(filter), move |_, parts, writer| {
        let counts =
            parts.iter().map(|part| if let Part::Count(count) = part { *count } else { 0 });
        match counts.sum() {
            0 if is_old_form => writer.error("ERR No such client"),
            _ if is_old_form => writer.ok(),
            count => writer.amount(count),
        }
    })
}
