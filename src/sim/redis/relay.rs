//! Redis clients that check the order of pipelines between slots.
//!
//! Each runner numbers its writes, and stores the number under its own name in one of several sorted sets. Whoever has seen a
//! runner's number must from then on find all of that runner's earlier writes, as far as these are acknowledged. That holds
//! for the later reads of the same pipeline, and for every pipeline that begins after its replies.

use std::collections::BTreeSet;

use fastrand::Rng;
use sunstar_base::{ConnectionId, Micros, NodeId, Slot, Time, decimal};
use sunstar_client::Reply;
use sunstar_placement::Layout;

use super::connection::{Awaited, Connection};
use super::ledger::Ledger;
use crate::client::OWN_BITS;
use crate::node::Standing;
use crate::packet::Port;
use crate::witness::Broken;
use crate::world::{Happened, World};

const RUNNERS: usize = 3;
const LEGS: usize = 12;

/// Commands of a pipeline, at most.
const LENGTH_MAX: usize = 16;

/// How far apart the runners begin.
const JITTER_US: u64 = 2_000;

const WRITE: &str = "return\tredis.call('zadd',KEYS[1],'GT',ARGV[1],ARGV[2])";

/// A number of each runner.
type Numbers = [i64; RUNNERS];

#[derive(Debug, Default)]
pub(crate) struct Relay {
    runners: Vec<Runner>,
    /// The highest numbers in any pipeline that has its replies.
    known: Numbers,
    /// Runner, leg and number of the writes that were acknowledged.
    written: BTreeSet<(usize, usize, i64)>,
}

#[derive(Debug)]
struct Runner {
    number: u64,
    random: Rng,
    link: Option<(NodeId, Connection)>,
    last_connection: ConnectionId,
    writes: i64,
    lap: Option<Lap>,
    rests_until: Time,
}

/// A pipeline in flight.
#[derive(Debug)]
struct Lap {
    began: Time,
    text: String,
    /// What was known when it began.
    known: Numbers,
    /// The leg of each command, and its number if it writes.
    commands: Vec<(usize, Option<i64>)>,
    replies: Vec<Reply>,
    /// The numbers of its writes that somebody has missed, each with how.
    missed: Vec<(i64, String)>,
}

impl Relay {
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        world.name_slots((0..LEGS).step_by(4).map(|leg| Slot::of_key(key(leg).as_bytes())));
        let numbers = *next_client..*next_client + RUNNERS as u64;
        *next_client = numbers.end;
        let runner = |number| Runner {
            number,
            random: random.fork(),
            link: None,
            last_connection: ConnectionId(number << OWN_BITS),
            writes: 0,
            lap: None,
            rests_until: Time(0),
        };
        Self { runners: numbers.map(runner).collect(), ..Self::default() }
    }

    pub(crate) fn has(&self, number: u64) -> bool {
        self.runners.iter().any(|runner| runner.number == number)
    }

    /// A pipeline that lacks replies.
    pub(crate) fn outstanding(&self) -> Option<&String> {
        self.runners.iter().find_map(|runner| runner.lap.as_ref().map(|lap| &lap.text))
    }

    /// Sends what is due. With a mean pause, it also begins new pipelines.
    pub(crate) fn serve(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        for (at, runner) in self.runners.iter_mut().enumerate() {
            // A machine that is switched off for good never resets its connections.
            if runner
                .link
                .as_ref()
                .is_some_and(|(node, _)| world.nodes[node].standing == Standing::Retired)
            {
                runner.hang_up(world);
            }
            // All rest until the same moment, so that their pipelines meet. A shorter pause ends a long rest, which could
            // outlast what the pause is short for.
            let is_due = |period: &u64| {
                runner.rests_until <= now || runner.rests_until.0 > now.0 + period + JITTER_US
            };
            if let Some(period) =
                pause_us.map(|it| 8 * it.max(1)).filter(|it| runner.lap.is_none() && is_due(it))
            {
                runner.rests_until =
                    Time((now.0 / period + 1) * period) + Micros(runner.random.u64(..JITTER_US));
                world.set_timer(runner.number, runner.rests_until);
                runner.begin(at, self.known, world);
            }
            if let Some((node, connection)) = &mut runner.link {
                connection.flush(*node, world);
            }
        }
    }

    pub(crate) fn handle(
        &mut self,
        number: u64,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let at = self.runners.iter().position(|it| it.number == number).expect("it has it");
        let lap = self.runners[at].handle(happened, world, ledger);
        let Some(lap) = lap.filter(|lap| world.out.unordered_at < lap.began) else { return Ok(()) };
        ledger.count("pipeline across slots");
        if let Some(event) = rearrangement(world) {
            ledger.count(event);
            // Runners do not wait until a new cluster is ready, and its first version lacks their commands.
            let is_ready = world.out.map.layout != Layout::New;
            if is_ready && lap.replies.iter().any(|reply| matches!(reply, Reply::Error(_))) {
                ledger.count("error while spreading");
            }
        }
        self.judge(at, &lap).map_err(|detail| ("a pipeline takes effect out of order", detail))
    }

    fn judge(&mut self, at: usize, lap: &Lap) -> Result<(), String> {
        let mut known = lap.known;
        for (place, (&(leg, write), reply)) in lap.commands.iter().zip(&lap.replies).enumerate() {
            match (write, reply) {
                (_, Reply::Error(_)) => {}
                (Some(number), _) => {
                    if let Some((_, how)) = lap.missed.iter().find(|(missed, _)| *missed == number)
                    {
                        return Err(how.clone());
                    }
                    self.written.insert((at, leg, number));
                    known[at] = number;
                }
                (None, Reply::Array(scores)) => {
                    for (runner, score) in scores.iter().map(number_in).enumerate() {
                        let how = || {
                            format!(
                                "command {place} of `{}` misses a write of {runner}: {:?}, after {:?}",
                                lap.text, lap.replies, lap.known
                            )
                        };
                        self.check(runner, leg, score, known[runner], how)?;
                        known[runner] = known[runner].max(score);
                    }
                }
                (None, other) => return Err(format!("{other:?} in the replies to `{}`", lap.text)),
            }
        }
        self.known.iter_mut().zip(known).for_each(|(all, own)| *all = own.max(*all));
        Ok(())
    }

    /// A read has found this number of a runner, although `known` had taken effect before.
    fn check(
        &mut self,
        runner: usize,
        leg: usize,
        found: i64,
        known: i64,
        how: impl Fn() -> String,
    ) -> Result<(), String> {
        if found >= known {
            return Ok(());
        }
        if self.written.range((runner, leg, found + 1)..=(runner, leg, known)).next().is_some() {
            return Err(how());
        }
        if let Some(lap) = &mut self.runners[runner].lap {
            let numbers =
                lap.commands.iter().filter_map(|&(own, write)| write.filter(|_| own == leg));
            lap.missed
                .extend(numbers.filter(|&it| found < it && it <= known).map(|it| (it, how())));
        }
        Ok(())
    }
}

impl Runner {
    fn begin(&mut self, at: usize, known: Numbers, world: &mut World) {
        let (_, connection) = self.link.get_or_insert_with(|| {
            let node = self.random.choice(world.members()).expect("a cluster has members");
            self.last_connection.0 += 1;
            world.connect(self.last_connection, &Port::Redis.of(node));
            (node, Connection::new(self.last_connection))
        });
        // Of four commands, so many write.
        let writes_in_four = self.random.choice([0, 0, 2, 4]).expect("there are some");
        let (mut commands, mut lines) = (Vec::new(), Vec::new());
        for _ in 0..self.random.usize(2..=LENGTH_MAX) {
            let (leg, writes) = (self.random.usize(..LEGS), self.random.u8(..4) < writes_in_four);
            self.writes += i64::from(writes);
            let (key, number) = (key(leg), self.writes);
            lines.push(match self.random.u8(..8) {
                _ if !writes => format!("ZMSCORE {key} 0 1 2"),
                0 => format!("EVAL {WRITE} 1 {key} {number} {at}"),
                _ => format!("ZADD {key} GT {number} {at}"),
            });
            commands.push((leg, writes.then_some(number)));
        }
        for line in &lines {
            connection.ask(line, Awaited::Ignored);
        }
        let (began, text, (replies, missed)) = (world.now(), lines.join("; "), Default::default());
        self.lap = Some(Lap { began, text, known, commands, replies, missed });
    }

    /// Takes an event, and returns the pipeline if that has all its replies now.
    fn handle(
        &mut self,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Option<Lap> {
        let (node, connection) =
            self.link.as_mut().filter(|(_, it)| Some(it.id) == happened.connection())?;
        match happened {
            Happened::Connected { .. } => connection.is_established = true,
            Happened::Received { bytes, .. } => {
                connection.receive(*node, bytes, world);
                while let Some((_, replies)) = connection.poll(ledger) {
                    self.lap.as_mut()?.replies.extend(replies);
                }
            }
            Happened::Closed { .. } => self.hang_up(world),
            Happened::Timer { .. } => {}
        }
        self.lap.take_if(|lap| lap.replies.len() == lap.commands.len())
    }

    /// Nothing is known of the pipeline in flight.
    fn hang_up(&mut self, world: &mut World) {
        if let Some((_, connection)) = self.link.take() {
            world.close(connection.id);
        }
        self.lap = None;
    }
}

/// What a pipeline counts as if the cluster is moving slots by itself.
fn rearrangement(world: &World) -> Option<&'static str> {
    let event = match world.out.map.layout {
        Layout::New => "pipeline while gathering",
        Layout::Outgrown { .. } => "pipeline while spreading",
        _ => return None,
    };
    (!world.invariants.moving().is_empty()).then_some(event)
}

fn key(leg: usize) -> String {
    format!("leg{leg}")
}

fn number_in(score: &Reply) -> i64 {
    match score {
        Reply::Bulk(text) => decimal::read(text).expect("scores are whole"),
        _ => 0,
    }
}
