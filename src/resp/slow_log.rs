//! `SLOWLOG`: commands that took long, from their beginning to their outcome.
//!
//! In Redis that is the time of execution. Here it is what the client waited for at this node: durable
//! replication, elections and moving slots included.

use std::collections::VecDeque;
use std::net::SocketAddr;

use sunstar_base::{Micros, WallTime};
use sunstar_wire::resp::Writer;

use super::burst::too_many;
use super::connection::Connection;
use super::data::integer;
use super::gateway::Gateway;
use super::inquiry::{Part, Question};
use super::parameters::Parameter;
use super::table::{Args, Verdict, Word};

const FLAGS: &str = "admin loading stale";

pub(super) static SLOWLOG: &[Word] = &[
    Word::new("get", -2, FLAGS, "2.2.12", "Returns the slow log's entries.", get),
    Word::new("len", 2, FLAGS, "2.2.12", "Returns the number of entries in the slow log.", length),
    Word::new("reset", 2, FLAGS, "2.2.12", "Clears all entries from the slow log.", reset),
    Word::help("6.2.0"),
];

/// Entries that `SLOWLOG GET` shows unless it is told how many.
const SHOWN: usize = 10;

/// Bytes that an entry keeps of its client's name, which may have a megabyte.
const NAME_MAX: usize = 1 << 10;

/// A command that took long.
#[derive(Clone, Debug)]
pub(super) struct SlowCommand {
    /// No other of the node has it.
    id: u64,
    /// When it had its outcome.
    at: WallTime,
    took: Micros,
    /// Shortened.
    arguments: Vec<Vec<u8>>,
    address: SocketAddr,
    name: Vec<u8>,
}

/// The slow commands of one core, the latest last.
#[derive(Debug)]
pub(super) struct SlowLog {
    commands: VecDeque<SlowCommand>,
    /// The number of the next one, and what lies between two numbers: this core's own are apart from the
    /// others'.
    next: u64,
    step: u64,
}

impl SlowLog {
    pub(super) fn new(core: u16, smp: u16) -> Self {
        Self { commands: VecDeque::new(), next: u64::from(core), step: u64::from(smp) }
    }

    /// Whether a command of this moment is to be noted. Under load most may be slow: of those that are done at
    /// one moment no more are than are remembered.
    pub(super) fn wants(&self, at: WallTime, max: u64) -> bool {
        let is_full = self.commands.len() as u64 >= max;
        !is_full || self.commands.front().is_some_and(|oldest| oldest.at != at)
    }

    /// Takes in a command of `client`'s; of more than `max` the oldest is forgotten.
    pub(super) fn push(
        &mut self,
        (at, took): (WallTime, Micros),
        client: &Connection,
        arguments: Vec<Vec<u8>>,
        max: u64,
    ) {
        let (address, name) =
            (client.address, client.name[..client.name.len().min(NAME_MAX)].to_vec());
        self.commands.push_back(SlowCommand { id: self.next, at, took, arguments, address, name });
        self.next += self.step;
        while self.commands.len() as u64 > max {
            self.commands.pop_front();
        }
    }

    pub(super) fn commands(&self) -> Vec<SlowCommand> {
        self.commands.iter().cloned().collect()
    }

    pub(super) fn forget(&mut self) {
        self.commands.clear();
    }
}

/// The slow commands of all cores, the latest first, as many as the node is to remember.
fn gathered(gateway: &Gateway, parts: Vec<Part>) -> Vec<SlowCommand> {
    let commands = parts.into_iter().flat_map(|part| match part {
        Part::SlowCommands(commands) => commands,
        _ => Vec::new(),
    });
    let mut commands: Vec<_> = commands.collect();
    commands.sort_by_key(|command| std::cmp::Reverse((command.at, command.id)));
    let max = gateway.books.parameters.amount(Parameter::SlowCommandsMax);
    commands.truncate(usize::try_from(max).unwrap_or(usize::MAX));
    commands
}

fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 3 {
        return gateway.refuse(state, &too_many(args));
    }
    let count = match args.get(2).map(integer) {
        None => SHOWN,
        Some(Some(-1)) => usize::MAX,
        Some(Some(count @ 0..)) => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) => {
            return gateway.refuse(state, "ERR count should be greater than or equal to -1");
        }
    };
    gateway.ask(state, Question::SlowCommands, move |gateway, parts, writer| {
        let mut commands = gathered(gateway, parts);
        commands.truncate(count);
        writer.array(commands.len());
        for command in commands {
            tell(&command, writer);
        }
    })
}

fn tell(command: &SlowCommand, writer: &mut Writer<'_>) {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    writer.array(6);
    writer.integer(number(command.id));
    writer.integer(number(command.at.0 / 1_000_000));
    writer.integer(number(command.took.0));
    writer.array(command.arguments.len());
    for argument in &command.arguments {
        writer.bulk(argument);
    }
    writer.text(&command.address.to_string());
    writer.bulk(&command.name);
}

fn length(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::SlowCommands, |gateway, parts, writer| {
        writer.amount(gathered(gateway, parts).len());
    })
}

fn reset(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::ForgetSlowCommands, |_, _, writer| writer.ok())
}
