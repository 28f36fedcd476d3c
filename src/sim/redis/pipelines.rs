//! Redis clients that check the order of pipelines between slots.
//!
//! Each client numbers its writes, and stores the number under its own name in one of several sorted sets. A reader
//! that has seen a client's number must from then on see all of that client's earlier acknowledged writes. That holds
//! for the later reads of the same pipeline, and for every pipeline that begins after its replies.

use std::collections::BTreeSet;

use fastrand::Rng;
use sunstar_base::{ConnectionId, Micros, Slot, Time, decimal};
use sunstar_client::Reply;
use sunstar_placement::Layout;

use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use crate::client::LOCAL_ID_BITS;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

const CLIENT_COUNT: usize = 3;
const KEY_COUNT: usize = 12;

const PIPELINE_LENGTH_MAX: usize = 16;

const START_JITTER_US: u64 = 2_000;

const WRITE_SCRIPT: &str = "return\tredis.call('zadd',KEYS[1],'GT',ARGV[1],ARGV[2])";

/// A write sequence number for each client.
type ClientWriteSeqs = [i64; CLIENT_COUNT];

#[derive(Debug, Default)]
pub(crate) struct PipelineChecker {
    clients: Vec<PipelineClient>,
    /// The highest write number of each client seen by any completed pipeline.
    latest_seen_writes: ClientWriteSeqs,
    /// Every acknowledged write, as (client, key index, the client's write sequence number).
    acked_writes: BTreeSet<(usize, usize, i64)>,
}

#[derive(Debug)]
struct PipelineClient {
    id: u64,
    random: Rng,
    connection: Option<Connection>,
    last_connection: ConnectionId,
    write_count: i64,
    pipeline: Option<Pipeline>,
    idle_until: Time,
}

/// A pipeline in flight.
#[derive(Debug)]
struct Pipeline {
    sent_at: Time,
    label: String,
    /// The highest write sequence numbers that had been observed when this pipeline was sent.
    seen_at_start: ClientWriteSeqs,
    /// For each command, the index of its key and, for a write, the client's write sequence number.
    commands: Vec<(usize, Option<i64>)>,
    replies: Vec<Reply>,
    /// The pipeline's writes that a reader failed to see, each with a description.
    unseen_writes: Vec<(i64, String)>,
}

impl PipelineChecker {
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        let slots =
            (0..KEY_COUNT).step_by(4).map(|key_index| Slot::of_key(key_name(key_index).as_bytes()));
        world.register_used_slots(slots);
        let numbers = *next_client..*next_client + CLIENT_COUNT as u64;
        *next_client = numbers.end;
        let client = |id| PipelineClient {
            id,
            random: random.fork(),
            connection: None,
            last_connection: ConnectionId(id << LOCAL_ID_BITS),
            write_count: 0,
            pipeline: None,
            idle_until: Time(0),
        };
        Self { clients: numbers.map(client).collect(), ..Self::default() }
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        self.clients.iter().any(|client| client.id == number)
    }

    pub(crate) fn pending_pipeline(&self) -> Option<&String> {
        self.clients.iter().find_map(|client| client.pipeline.as_ref()).map(|it| &it.label)
    }

    /// Sends pending output. Starts new pipelines only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        for (at, client) in self.clients.iter_mut().enumerate() {
            if client.connection.as_ref().is_some_and(|it| it.is_node_retired(world)) {
                client.disconnect(world);
            }
            // All clients wake at the same time, so that their pipelines overlap. If `pause_us` has dropped, wake a
            // client early, or it could sleep through the slot migration under test.
            let is_due = |period: &u64| {
                client.idle_until <= now || client.idle_until.0 > now.0 + period + START_JITTER_US
            };
            let period = pause_us.map(|it| 8 * it.max(1));
            if let Some(period) = period.filter(|it| client.pipeline.is_none() && is_due(it)) {
                client.idle_until = Time((now.0 / period + 1) * period)
                    + Micros(client.random.u64(..START_JITTER_US));
                world.set_timer(client.id, client.idle_until);
                client.send_pipeline(at, self.latest_seen_writes, world);
            }
            if let Some(connection) = &mut client.connection {
                connection.flush(world);
            }
        }
    }

    pub(crate) fn handle(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let at = self.clients.iter().position(|it| it.id == event.client()).expect("it has it");
        let pipeline = self.clients[at].handle(event, world, observed);
        let pipeline = pipeline.filter(|it| world.env.pipelines_unordered_at < it.sent_at);
        let Some(pipeline) = pipeline else { return Ok(()) };
        observed.count("pipeline across slots");
        if let Some(counter) = migration_counter_name(world) {
            observed.count(counter);
            // Ignore errors in a new cluster: it may still run cluster version 1, which lacks the pipelines' commands.
            let is_ready = world.env.newest_map.layout != Layout::New;
            if is_ready && pipeline.replies.iter().any(|reply| matches!(reply, Reply::Error(_))) {
                observed.count("error while spreading");
            }
        }
        self.check_pipeline(at, &pipeline)
            .map_err(|detail| ("a pipeline takes effect out of order", detail))
    }

    fn check_pipeline(&mut self, at: usize, pipeline: &Pipeline) -> Result<(), String> {
        let mut known = pipeline.seen_at_start;
        let answered = pipeline.commands.iter().zip(&pipeline.replies);
        for (place, (&(key_index, write), reply)) in answered.enumerate() {
            match (write, reply) {
                (_, Reply::Error(_)) => {}
                (Some(number), _) => {
                    if let Some((_, how)) = pipeline.unseen_writes.iter().find(|it| it.0 == number)
                    {
                        return Err(how.clone());
                    }
                    self.acked_writes.insert((at, key_index, number));
                    known[at] = number;
                }
                (None, Reply::Array(scores)) => {
                    for (client, score) in scores.iter().map(parse_score).enumerate() {
                        let how = || {
                            format!(
                                "command {place} of `{}` misses a write of {client}: {:?}, after {:?}",
                                pipeline.label, pipeline.replies, pipeline.seen_at_start
                            )
                        };
                        self.check_read(client, key_index, score, known[client], how)?;
                        known[client] = known[client].max(score);
                    }
                }
                (None, other) => {
                    return Err(format!("{other:?} in the replies to `{}`", pipeline.label));
                }
            }
        }
        self.latest_seen_writes.iter_mut().zip(known).for_each(|(all, own)| *all = own.max(*all));
        Ok(())
    }

    /// Checks for a stale read: it returned `client`'s write number `found` after write number `known` took effect.
    fn check_read(
        &mut self,
        client: usize,
        leg: usize,
        found: i64,
        known: i64,
        how: impl Fn() -> String,
    ) -> Result<(), String> {
        if found >= known {
            return Ok(());
        }
        if self.acked_writes.range((client, leg, found + 1)..=(client, leg, known)).next().is_some()
        {
            return Err(how());
        }
        if let Some(pipeline) = &mut self.clients[client].pipeline {
            let numbers =
                pipeline.commands.iter().filter_map(|&(own, write)| write.filter(|_| own == leg));
            let missed = numbers.filter(|&it| found < it && it <= known);
            pipeline.unseen_writes.extend(missed.map(|it| (it, how())));
        }
        Ok(())
    }
}

impl PipelineClient {
    fn send_pipeline(&mut self, at: usize, seen_at_start: ClientWriteSeqs, world: &mut World) {
        let connection = self.connection.get_or_insert_with(|| {
            let node = self.random.choice(world.members()).expect("a cluster has members");
            self.last_connection.0 += 1;
            Connection::open(self.last_connection, node, world)
        });
        // Pick how many of every four commands in the pipeline are writes, on average.
        let writes_in_four = self.random.choice([0, 0, 2, 4]).expect("there are some");
        let (mut commands, mut lines) = (Vec::new(), Vec::new());
        for _ in 0..self.random.usize(2..=PIPELINE_LENGTH_MAX) {
            let (key_index, writes) =
                (self.random.usize(..KEY_COUNT), self.random.u8(..4) < writes_in_four);
            self.write_count += i64::from(writes);
            let (key, number) = (key_name(key_index), self.write_count);
            lines.push(match self.random.u8(..8) {
                _ if !writes => format!("ZMSCORE {key} 0 1 2"),
                0 => format!("EVAL {WRITE_SCRIPT} 1 {key} {number} {at}"),
                _ => format!("ZADD {key} GT {number} {at}"),
            });
            commands.push((key_index, writes.then_some(number)));
        }
        for line in &lines {
            connection.queue_command(line, PendingReply::Ignored);
        }
        let (sent_at, label, (replies, unseen_writes)) =
            (world.now(), lines.join("; "), Default::default());
        self.pipeline =
            Some(Pipeline { sent_at, label, seen_at_start, commands, replies, unseen_writes });
    }

    /// Handles a connection event, and returns the pipeline once it has all its replies.
    fn handle(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Option<Pipeline> {
        let connection = self.connection.as_mut().filter(|it| Some(it.id) == event.connection())?;
        match event {
            ClientEvent::Connected { .. } => connection.is_established = true,
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                while let Some((_, replies)) = connection.poll(observed) {
                    self.pipeline.as_mut()?.replies.extend(replies);
                }
            }
            ClientEvent::Closed { .. } => self.disconnect(world),
            ClientEvent::Timer { .. } => {}
        }
        self.pipeline.take_if(|pipeline| pipeline.replies.len() == pipeline.commands.len())
    }

    /// Closes the connection, and discards the pipeline in flight, whose outcome is unknown.
    fn disconnect(&mut self, world: &mut World) {
        if let Some(connection) = self.connection.take() {
            world.close(connection.id);
        }
        self.pipeline = None;
    }
}

/// Returns the coverage counter to increment if a pipeline ran during an automatic slot migration.
fn migration_counter_name(world: &World) -> Option<&'static str> {
    let event = match world.env.newest_map.layout {
        Layout::New => "pipeline while gathering",
        Layout::Outgrown { .. } => "pipeline while spreading",
        _ => return None,
    };
    (!world.invariants.migrating_groups().is_empty()).then_some(event)
}

fn key_name(key_index: usize) -> String {
    format!("leg{key_index}")
}

fn parse_score(score: &Reply) -> i64 {
    match score {
        Reply::Bulk(text) => decimal::read(text).expect("scores are whole"),
        _ => 0,
    }
}
