//! Learning the shard map: from any seed or known node, on a connection of its own, when there is
//! none yet or the one known has proved stale.

use sunstar_base::{ConnectionId, GroupId, Micros, Time};
use sunstar_wire::client::encode_map_request;

use super::link::Purpose;
use super::shared::Shared;

/// The fetching of shard maps.
#[derive(Debug)]
pub(super) struct MapFetch {
    /// Addresses given at the beginning.
    seeds: Vec<String>,
    /// Which address is asked next: seeds first, then the nodes of the map, round and round.
    next: usize,
    /// The connection that asks, if one does.
    link: Option<ConnectionId>,
    /// Failures since the last map.
    failures: u32,
    /// Nobody is asked before this.
    resume_at: Time,
}

/// Between two maps, at least: a map just fetched that still routes wrongly means that the
/// cluster has yet to settle.
const MAP_PAUSE: Micros = Micros::from_millis(50);

impl MapFetch {
    pub(super) fn new(seeds: &[String], random: &mut fastrand::Rng) -> Self {
        // Clients with the same list should not all begin with its first node.
        let next = random.usize(0..seeds.len());
        Self { seeds: seeds.to_vec(), next, link: None, failures: 0, resume_at: Time(0) }
    }

    pub(super) const fn seed_count(&self) -> usize {
        self.seeds.len()
    }

    /// Has the first seed asked for a map, in place of any node that is being asked.
    pub(super) fn restart(&mut self, shared: &mut Shared) {
        if let Some(connection) = self.link.take() {
            shared.close(connection);
        }
        (self.next, self.resume_at, shared.map_stale) = (0, shared.now, true);
    }

    /// Begins to ask, if a map is wanted and nobody is being asked.
    pub(super) fn pump(&mut self, shared: &mut Shared) {
        if !shared.map_stale || self.link.is_some() {
            return;
        }
        if shared.now < self.resume_at {
            shared.wake_before(self.resume_at);
            return;
        }
        let known = shared.routing.as_ref().map_or(0, |routing| routing.addresses.len());
        let at = self.next % (self.seeds.len() + known);
        self.next = at + 1;
        let address = match at.checked_sub(self.seeds.len()) {
            None => self.seeds[at].clone(),
            Some(at) => {
                let routing = shared.routing.as_ref().expect("known > 0");
                routing.addresses.values().nth(at).expect("at < known").clone()
            }
        };
        self.link = Some(shared.connect(Purpose::Map, GroupId::default(), address));
    }

    /// The connection is ready: asks.
    pub(super) fn ask(connection: ConnectionId, shared: &mut Shared) {
        let deadline = shared.now + shared.options.request_timeout;
        let request = shared.take_request();
        shared.links.get_mut(&connection).expect("ready").deadline = deadline;
        shared.wake_before(deadline);
        encode_map_request(request, shared.output(connection));
    }

    /// The connection is gone without a map.
    pub(super) fn on_closed(&mut self, connection: ConnectionId, shared: &mut Shared) {
        if self.link == Some(connection) {
            self.link = None;
            self.failures = self.failures.saturating_add(1);
            self.resume_at = shared.now + shared.pause(self.failures);
            shared.wake_before(self.resume_at);
        }
    }

    pub(super) fn done(&mut self, connection: ConnectionId, shared: &mut Shared) {
        self.link = None;
        self.failures = 0;
        self.resume_at = shared.now + MAP_PAUSE;
        shared.map_stale = false;
        shared.close(connection);
    }
}
