//! Carries the requests of the feeds' clients, which `sunstar_history::feeds` chooses and checks.
//!
//! The clients work in the same rounds as the bank's, so that their writes meet each other and its locks.

use fastrand::Rng;
use sunstar_base::{ConnectionId, Micros, NodeId, Slot, Time};
use sunstar_client::Reply;
use sunstar_history::feeds::{Feed, FeedClient, FeedReply, FeedRole, FeedSummary, OUTSIDE_KEYS};

use super::bank::{NOT_READY_ERRORS, ROUND_INTERVAL_FACTOR};
use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use super::request::is_refusal;
use crate::client::PER_CLIENT_CONN_ID_BITS;
use crate::packet::Port;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

/// The mean number of a writer's requests in a round.
const REQUESTS_PER_ROUND: u8 = 4;

/// The odds that a client goes to another node after a reply.
const RECONNECT_ONE_IN: u8 = 16;

const PAUSE_AFTER_FAILURE: Micros = Micros::from_millis(300);

#[derive(Debug, Default)]
pub(crate) struct FeedClients {
    drivers: Vec<Driver>,
    /// Whether one auditor has replaced the clients.
    is_auditing: bool,
}

#[derive(Debug)]
struct Driver {
    id: u64,
    client: FeedClient,
    is_reader: bool,
    random: Rng,
    connection: Option<Connection>,
    last_connection_id: ConnectionId,
    /// The node named by the last `MOVED` error.
    redirect_target: Option<NodeId>,
    /// The request in flight, and when it began.
    request: Option<(String, Time)>,
    /// The time before which no request begins, and whether the client then waits for the next round.
    idle_until: Time,
    has_ended_round: bool,
}

impl FeedClients {
    pub(crate) fn new(
        next_client: &mut u64,
        feeds: &[Feed; 2],
        random: &mut Rng,
        world: &mut World,
    ) -> Self {
        let keys = feeds.iter().map(|feed| feed.prefix.as_str()).chain(OUTSIDE_KEYS);
        world.register_slots_with_keys(keys.map(|key| Slot::of_key(key.as_bytes())));
        let crosses_slots = world.env.gateway_config.is_some_and(|it| it.forwards_commands);
        let roles = [[FeedRole::Writer { crosses_slots }; 3], [0, 0, 1].map(FeedRole::Reader)];
        let driver = |(id, role)| Driver {
            id,
            client: FeedClient::new(id, role, feeds, random.fork()),
            is_reader: matches!(role, FeedRole::Reader(_)),
            random: random.fork(),
            connection: None,
            last_connection_id: ConnectionId(id << PER_CLIENT_CONN_ID_BITS),
            redirect_target: None,
            request: None,
            idle_until: Time(0),
            has_ended_round: false,
        };
        let drivers: Vec<_> = (*next_client..).zip(roles.concat()).map(driver).collect();
        *next_client += drivers.len() as u64;
        Self { drivers, is_auditing: false }
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        self.drivers.iter().any(|driver| driver.id == number)
    }

    pub(crate) fn pending_request(&self) -> Option<&String> {
        self.drivers.iter().find_map(|driver| driver.request.as_ref()).map(|(line, _)| line)
    }

    /// Sends the requests that are due to any of `nodes`. Only an audit goes on without `pause_us`, the mean pause.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, nodes: &[NodeId], world: &mut World) {
        let now = world.now();
        for driver in &mut self.drivers {
            if driver.connection.as_ref().is_some_and(|it| it.is_node_retired(world)) {
                driver.give_up(world);
            }
            if std::mem::take(&mut driver.has_ended_round)
                && let Some(pause_us) = pause_us
            {
                let period_us = ROUND_INTERVAL_FACTOR * pause_us;
                driver.sleep_until(Time((now.0 / period_us + 1) * period_us), world);
            }
            let is_due = driver.request.is_none() && driver.idle_until <= now;
            if is_due && (pause_us.is_some() || self.is_auditing) {
                driver.begin_request(nodes, world);
            }
            if let Some(connection) = &mut driver.connection {
                connection.flush(world);
            }
        }
    }

    /// Gives up the requests that have waited for `timeout`.
    pub(crate) fn expire_requests(&mut self, timeout: Micros, world: &mut World) {
        for driver in &mut self.drivers {
            if driver.request.as_ref().is_some_and(|&(_, began)| began + timeout <= world.now()) {
                driver.give_up(world);
            }
        }
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let driver = self.drivers.iter_mut().find(|it| it.id == event.client()).expect("it has it");
        let Some(connection) = &mut driver.connection else { return Ok(()) };
        match event {
            ClientEvent::Connected { .. } => connection.is_established = true,
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                if let Some((_, replies)) = connection.poll(observed) {
                    return driver.handle_reply(&replies[0], world, observed);
                }
            }
            ClientEvent::Closed { .. } => driver.give_up(world),
            ClientEvent::Timer { .. } => {}
        }
        Ok(())
    }

    /// Replaces the clients by one that reads the feeds to their end.
    pub(crate) fn start_audit(&mut self, world: &mut World) {
        for driver in &mut self.drivers {
            driver.give_up(world);
        }
        if let Some(mut auditor) = self.drivers.pop() {
            auditor.client =
                auditor.client.into_auditor(self.drivers.drain(..).map(|it| it.client));
            (self.drivers, self.is_auditing) = (vec![auditor], true);
        }
    }

    pub(crate) fn has_finished_audit(&self) -> bool {
        !self.drivers.iter().any(|auditor| auditor.client.is_behind())
    }

    /// Checks all that the clients have seen, and counts it in `observed`. The audit must have been started.
    pub(crate) fn check(&self, observed: &mut Observations) -> Result<(), Violation> {
        let Some(auditor) = self.drivers.first() else { return Ok(()) };
        let FeedSummary { writes, listings, expiries, gaps, delay_max } = auditor.client.check()?;
        observed.record_duration("the next revision of a feed", delay_max);
        for (event, count) in [
            ("write in a feed", writes),
            ("listing of a feed", listings),
            ("expiry in a feed", expiries),
            ("gap in a feed", gaps),
        ] {
            (0..count).for_each(|_| observed.count(event));
        }
        Ok(())
    }
}

impl Driver {
    fn begin_request(&mut self, nodes: &[NodeId], world: &mut World) {
        let Some(&any_node) = self.random.choice(nodes) else { return };
        let Some(line) = self.client.begin_request(world.now()) else { return };
        let connection = self.connection.get_or_insert_with(|| {
            self.last_connection_id.0 += 1;
            let node = self.redirect_target.take().unwrap_or(any_node);
            Connection::open(self.last_connection_id, node, world)
        });
        connection.queue_command(&line, PendingReply::Ignored);
        self.request = Some((line, world.now()));
    }

    fn handle_reply(
        &mut self,
        reply: &Reply,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let (now, result) = (world.now(), to_feed_reply(reply));
        if let Some((line, began)) = self.request.take().filter(|it| !it.0.contains("BLOCK")) {
            observed.record_duration(&line, now.since(began));
        }
        self.client.end_request(&result, now)?;
        // The check orders two requests only if the second begins later than the first has ended.
        self.sleep_until(now + Micros(1), world);
        match (reply, result) {
            (Reply::Error(error), _) if error.starts_with("MOVED") => {
                self.disconnect(world);
                self.sleep_until(now + Micros::from_millis(20), world);
                self.redirect_target =
                    error.rsplit(' ').next().and_then(Port::parse_address).map(|(node, _)| node);
            }
            (_, FeedReply::Refused | FeedReply::Unknown) => self.give_up(world),
            _ if self.random.u8(..RECONNECT_ONE_IN) == 0 => self.disconnect(world),
            _ => {
                self.has_ended_round = !self.client.is_behind()
                    && (self.is_reader || self.random.u8(..REQUESTS_PER_ROUND) == 0);
            }
        }
        Ok(())
    }

    /// Leaves the node and pauses. The outcome of a request in flight stays unknown.
    fn give_up(&mut self, world: &mut World) {
        self.request = None;
        let ended = self.client.end_request(&FeedReply::Unknown, world.now());
        ended.expect("any request may lack a reply");
        self.disconnect(world);
        self.sleep_until(world.now() + PAUSE_AFTER_FAILURE, world);
    }

    fn disconnect(&mut self, world: &mut World) {
        if let Some(connection) = self.connection.take() {
            world.close(connection.id);
        }
    }

    fn sleep_until(&mut self, until: Time, world: &mut World) {
        self.idle_until = until;
        world.set_timer(self.id, until);
    }
}

fn to_feed_reply(reply: &Reply) -> FeedReply {
    let is_too_early = |error: &str| NOT_READY_ERRORS.iter().any(|it| error.starts_with(it));
    match reply {
        Reply::Simple(text) => FeedReply::Text(text.clone()),
        Reply::Bulk(bytes) => FeedReply::Text(bytes.escape_ascii().to_string()),
        Reply::Integer(number) => FeedReply::Text(number.to_string()),
        Reply::Null => FeedReply::Null,
        Reply::Array(elements) => FeedReply::Array(elements.iter().map(to_feed_reply).collect()),
        Reply::Error(error) if is_refusal(error) || is_too_early(error) => FeedReply::Refused,
        Reply::Error(error) if error.starts_with("UNCERTAIN") => FeedReply::Unknown,
        Reply::Error(error) => FeedReply::Error(error.clone()),
        Reply::Map(_) => FeedReply::Error(format!("{reply:?}")),
    }
}
