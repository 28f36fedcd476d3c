//! Redis clients for calm runs, which go through the kinds of requests that the other clients lack.
//!
//! They check only that the replies come soon and are no errors. Each request is sent a few times without a pause, as by
//! a client in a closed loop.

use fastrand::Rng;
use sunstar_base::limits::CALL_MAX;
use sunstar_base::{ConnectionId, Micros, Slot, Time};
use sunstar_client::Reply;

use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use crate::client::PER_CLIENT_CONN_ID_BITS;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

const CLIENT_COUNT: u64 = 4;
const TAGS: [&str; 3] = ["{a}", "{b}", "{c}"];

/// The most times that a request is sent in a row.
const REPETITIONS_MAX: u32 = 4;

/// The size of the word `LONG`: more than fits into one call.
const LONG_BYTES: usize = CALL_MAX + 1;

/// A pipeline that locks its keys, and how often two clients send it so that their gateway comes to expect them.
const LOCKED_PIPELINE: &str = "INCR {a}#;INCR {b}#;GET {c}#;INCR {a}#;INCR {c}#;GET {b}#";
const CLOSED_LOOP_COUNTS: [u32; 2] = [8, 12];

/// Pipelines, with `;` between their commands. `#` is the client's number.
const REQUESTS: &[&str] = &[
    "MSET {a}# 1 {b}# 2 {c}# 3",
    "MSET {a}all 1 {b}all 2 {c}all 3;MGET {a}all {b}all {c}all",
    "DEL {a}# {b}# {c}#;MSETNX {a}# 1 {c}# 3",
    LOCKED_PIPELINE,
    "INCR {a}all;INCR {b}all;INCR {c}all;GET {a}all",
    "MULTI;INCR {a}all;INCR {b}#;GET {c}all;EXEC",
    "WATCH {a}all {b}#;MULTI;INCR {c}#;INCR {a}#;EXEC",
    "EVAL for\t_,key\tin\tipairs(KEYS)do\tredis.call('incr',key)end 3 {a}# {b}# {c}#",
    "RPUSH {b}jobs# 1;BLMOVE {b}jobs# {c}jobs# LEFT LEFT 0;BLPOP {a}jobs# {c}jobs# 0",
    "BLPOP {a}none {b}none 0.01",
    "XADD {a}log MAXLEN 3 * n 1;XREAD BLOCK 10 STREAMS {a}log {b}log $ $",
    "PUBLISH news #;PUBSUB NUMSUB news;SPUBLISH {a}news #",
    "EVAL redis.call('incr',KEYS[1])redis.call('publish','news',1) 1 {b}#",
    "DBSIZE;RANDOMKEY;SCAN 0;KEYS *all",
    "SELECT 14;MSET {a} 1 {b} 2;FLUSHDB;SELECT 0",
    "SET {c}brief# 1 PX 1;GET {c}brief#;WAIT 1 0",
    "CLIENT TRACKING ON;MGET {a}# {b}#;MSET {a}# 1 {b}# 2;GET {a}#;CLIENT TRACKING OFF",
    "SET {a}long# LONG;GET {a}long#;DEL {a}long#",
    "PUBLISH long LONG",
];

#[derive(Debug, Default)]
pub(crate) struct TourClients(Vec<TourClient>);

#[derive(Debug)]
struct TourClient {
    id: u64,
    random: Rng,
    connection: Connection,
    /// The position in `REQUESTS`, and how often that request is still to be sent.
    position: usize,
    repetitions_left: u32,
    /// The request in flight, and when it was sent.
    request: Option<(String, Time)>,
    idle_until: Time,
}

impl TourClients {
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        world.register_slots_with_keys(TAGS.map(|tag| Slot::of_key(tag.as_bytes())));
        let (ids, mut position) =
            (*next_client..*next_client + CLIENT_COUNT, random.usize(..REQUESTS.len()));
        *next_client = ids.end;
        let mut nodes = world.members();
        random.shuffle(&mut nodes);
        // The first two share a node, for `begin_quiet_request`.
        nodes.insert(0, nodes[0]);
        let clients = ids.zip(nodes).map(|(id, node)| {
            let mut connection =
                Connection::open(ConnectionId(id << PER_CLIENT_CONN_ID_BITS), node, world);
            connection.queue_command("HELLO 3", PendingReply::Ignored);
            connection.subscribe(if id.is_multiple_of(CLIENT_COUNT) { "long" } else { "news" });
            // Each begins elsewhere, so that a short run has every request too.
            position += REQUESTS.len().div_ceil(usize::try_from(CLIENT_COUNT).expect("a few"));
            TourClient {
                id,
                random: random.fork(),
                connection,
                position,
                repetitions_left: 0,
                request: None,
                idle_until: Time(0),
            }
        });
        Self(clients.collect())
    }

    /// Returns the positions of the requests to send on an otherwise idle cluster.
    pub(crate) fn quiet_positions() -> impl Iterator<Item = usize> {
        (0..REQUESTS.len()).filter(|&at| !REQUESTS[at].contains("LONG"))
    }

    /// Makes two clients of a node send a request. One stops before the other, which must then not wait for it.
    pub(crate) fn begin_quiet_request(&mut self, position: usize) {
        let counts =
            if REQUESTS[position] == LOCKED_PIPELINE { CLOSED_LOOP_COUNTS } else { [1, 2] };
        for (client, count) in self.0.iter_mut().zip(counts) {
            (client.position, client.repetitions_left) = (position, count);
        }
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        self.0.iter().any(|client| client.id == number)
    }

    pub(crate) fn pending_request(&self) -> Option<&String> {
        self.0.iter().find_map(|client| client.request.as_ref()).map(|(request, _)| request)
    }

    /// Sends pending output. Goes on to the next request only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        for client in &mut self.0 {
            if client.request.is_none() {
                client.queue_request_if_due(pause_us, world);
            }
            client.connection.flush(world);
        }
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let TourClient { connection, request, .. } =
            self.0.iter_mut().find(|it| it.id == event.client()).expect("it has it");
        match event {
            ClientEvent::Connected { .. } => connection.is_established = true,
            ClientEvent::Received { bytes, .. } => connection.receive(bytes, world),
            ClientEvent::Closed { .. } => {
                return Err(("a connection is closed without a fault", format!("{request:?}")));
            }
            ClientEvent::Timer { .. } => {}
        }
        // A gateway that does not forward refuses the keys of other nodes, and those of several slots.
        let forwards = world.env.gateway_config.is_some_and(|it| it.forwards_commands);
        while let Some((_, replies)) = connection.poll(observed) {
            if forwards && let [Reply::Error(error)] = &replies[..] {
                return Err(("a valid request fails", format!("{request:?}: {error}")));
            }
        }
        if let Some((request, sent_at)) = request.take_if(|_| connection.pending_replies.is_empty())
        {
            observed.count("request of the tour");
            observed.record_duration(&request, world.now().since(sent_at));
        }
        Ok(())
    }
}

impl TourClient {
    fn queue_request_if_due(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        if self.repetitions_left == 0 {
            let Some(pause_us) = pause_us.filter(|_| self.idle_until <= now) else { return };
            self.position = (self.position + 1) % REQUESTS.len();
            let is_long = REQUESTS[self.position].contains("LONG");
            self.repetitions_left = if is_long { 1 } else { self.random.u32(1..=REPETITIONS_MAX) };
            self.idle_until = now + Micros(self.random.u64(1..=2 * pause_us));
            world.set_timer(self.id, self.idle_until);
        }
        self.repetitions_left -= 1;
        let request = REQUESTS[self.position].replace('#', &self.id.to_string());
        for command in request.split(';') {
            let long =
                command.strip_suffix("LONG").map(|head| head.to_owned() + &"x".repeat(LONG_BYTES));
            self.connection
                .queue_command(long.as_deref().unwrap_or(command), PendingReply::Ignored);
        }
        self.request = Some((request, now));
    }
}
