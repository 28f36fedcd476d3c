//! `CLIENT LIST`, `INFO`, `KILL` and `UNBLOCK`: the clients of all cores of the node, or of the cluster.
//!
//! To a plain client the cluster is one Redis, so it is shown the clients of all nodes, and may name any of them. The
//! brokers of Pub/Sub carry its command to every gateway, which reads it anew.

use sunstar_acl::Users;
use sunstar_wire::pubsub::{Answer, Request};

use crate::blocking::unblock_clients;
use crate::connection::{Connection, Ending, Filter};
use crate::context::{Part, Question};
use crate::gateway::Gateway;
use crate::protocol::{Args, Handled, Verdict};
use crate::pubsub::Format;

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let text = state.describe(gateway.cx.now);
    state.reply(|writer| writer.verbatim(&text))
}

/// `CLIENT LIST`, `KILL` and `UNBLOCK`. `UNBLOCK` does not release a client that `CLIENT PAUSE` holds back.
pub(super) fn run(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let question = question_of(args, state.client.id, gateway.access.guard().users())?;
    let (format, is_wide) = match &question {
        Question::Clients(_) => (Format::Clients, true),
        // A `KILL` that names no particular client stays on this node, which the operator may mean to drain.
        Question::Kill(filter) if args.len() == 3 => (Format::Killed, filter.is_particular()),
        Question::Kill(filter) => (Format::Receivers, filter.is_particular()),
        _ => (Format::Receivers, true),
    };
    let cx = &gateway.cx;
    if is_wide
        && state.mode().forwards()
        && cx.view.map.nodes.len() > 1
        && cx.rules.lists_all_clients()
    {
        let batch = Request::Clients(state.client.id, &args.to_request()).into();
        return Ok(gateway.pubsub.query(&mut gateway.cx, state, batch, format));
    }
    Ok(gateway.ask(state, question, move |_, parts, writer| {
        let mut sum = Answer::default();
        for part in parts {
            if let Part::Clients(answer) = part {
                sum.add(answer);
            }
        }
        format.write(&[sum], writer);
    }))
}

fn question_of(args: Args<'_>, me: u64, users: &Users) -> Result<Question, String> {
    if args.is(1, "list") {
        return Filter::read(args, me, users).map(Question::Clients);
    }
    if args.is(1, "kill") && args.len() == 3 {
        return Ok(Question::Kill(Filter::of_address(&args.text(2))));
    }
    if args.is(1, "kill") {
        return Filter::read(args, me, users).map(Question::Kill);
    }
    args.at_most(4)?;
    if args.len() == 4 && !args.is(3, "timeout") && !args.is(3, "error") {
        return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".to_owned());
    }
    let ending = if args.is(3, "error") { Ending::Error } else { Ending::Timeout };
    Ok(Question::Unblock(args.integer(2)?.cast_unsigned(), ending))
}

/// This core's answer to a `CLIENT LIST`, `KILL` or `UNBLOCK` of the client `asker`, whose node has checked it.
pub(super) fn serve_clients(gateway: &mut Gateway, asker: u64, args: Args<'_>) -> Answer {
    let question = question_of(args, asker, gateway.access.guard().users()).ok();
    question.map_or_else(Answer::default, |it| answer_about_clients(gateway, &it))
}

/// This core's answer to a question about clients. A killed client is first sent the replies that it is owed.
pub(crate) fn answer_about_clients(gateway: &mut Gateway, question: &Question) -> Answer {
    let (now, cx, mut answer) = (gateway.cx.now, &mut gateway.cx, Answer::default());
    let mut count = 0;
    match question {
        Question::Clients(filter) => {
            let meant = cx.connections.iter().filter(|it| filter.takes(it, now));
            let lines =
                meant.map(|it| [&it.client.id.to_be_bytes(), it.describe(now).as_bytes()].concat());
            answer.names = lines.collect();
        }
        Question::Kill(filter) => {
            let meant = cx.connections.iter().filter(|it| filter.takes(it, now));
            for client in meant.map(|it| it.id).collect::<Vec<_>>() {
                gateway.blocking.close_other(cx, client);
                count += 1;
            }
        }
        Question::Unblock(id, ending) => count = unblock_clients(cx, Some(*id), *ending),
        _ => {}
    }
    Answer { count: count.try_into().unwrap_or(u32::MAX), ..answer }
}
