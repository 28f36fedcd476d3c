//! Script-side implementations of the commands that the gateway normally answers, such as `PING` and `TIME`.

use sunstar_base::scope::database_of;
use sunstar_commands::Id;

use crate::calls::arguments::arg_eq;
use crate::calls::failure::{NOT_AN_INTEGER, static_error, wrong_arity};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};
use crate::commands::cross::all_slots;

/// Executes, inside a script, a command such as `PING` or `TIME` that otherwise the gateway answers itself.
pub(crate) fn run_builtin(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let handler = match args.id() {
        Id::ECHO | Id::PING => echo,
        Id::INFO => info,
        Id::SELECT => select,
        Id::TIME => time,
        Id::WAIT | Id::WAITAOF => wait,
        _ => all_slots::run_keyspace_command,
    };
    handler(space, args, reply)
}

fn echo(_: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.all {
        [_] => reply.simple("PONG"),
        [_, text] => reply.bulk(text),
        _ => return Err(wrong_arity(args[0])),
    }
    Ok(())
}

/// Handles `INFO`, with only the fields that are the same on every replica. Scripts look here for the version of Redis,
/// and whether they run on a master.
fn info(_: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    const SECTIONS: [(&str, &str); 3] = [
        ("server", "# Server\r\nredis_version:7.4.0\r\nserver_name:sunstar\r\n"),
        ("persistence", "# Persistence\r\nloading:0\r\naof_enabled:1\r\n"),
        ("replication", "# Replication\r\nrole:master\r\nconnected_slaves:0\r\n"),
    ];
    let is_named = |name| args[1..].iter().any(|word| arg_eq(word, name));
    let all = args.len() == 1 || ["all", "everything", "default"].into_iter().any(is_named);
    let response = SECTIONS.into_iter().filter(|(name, _)| all || is_named(name));
    reply.bulk(response.map(|(_, text)| text).collect::<Vec<_>>().join("\r\n").as_bytes());
    Ok(())
}

/// Handles `WAIT` and `WAITAOF`. As in Redis a script does not wait, and counts no replica.
fn wait(_: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    for word in &args[1..] {
        number::parse_u64(word).ok_or(NOT_AN_INTEGER)?;
    }
    if args.id() == Id::WAITAOF {
        reply.array(2);
        reply.integer(1);
    }
    reply.integer(0);
    Ok(())
}

fn select(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.scope.database = database_of(args[1]).map_err(static_error)?;
    reply.ok();
    Ok(())
}

/// Handles `TIME`: replies with the log entry's timestamp, which is constant while the script runs.
fn time(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    space.cross_slot_requests.iter_mut().for_each(|remote| remote.has_read_clock = true);
    let millis = space.unix_ms();
    reply.array(2);
    reply.bulk((millis / 1_000).to_string().as_bytes());
    reply.bulk((millis % 1_000 * 1_000).to_string().as_bytes());
    Ok(())
}
