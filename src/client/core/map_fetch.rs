//! Learning the shard map: from any seed or known node, on a connection of its own, when there is
//! none yet or the one known has proved stale.

use sunstar_base::{ConnectionId, GroupId, Micros, Time};
use sunstar_wire::client::encode_map_request;

use super::link::Purpose;
use super::shared::Shared;

/// The fetching of shard maps.
#[derive(Debug, Default)]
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
    /// When the last map came.
    fetched_at: Time,
    /// How many maps in a row were wanted in quick succession, without a sign of a newer epoch.
    repeats: u32,
}

/// Between two maps, at least: a map just fetched that still routes wrongly means that the
/// cluster has yet to settle.
const MAP_PAUSE: Micros = Micros::from_millis(50);

/// The longest pause between two maps. A map lists all groups, and while one group is down, all its clients want maps.
const MAP_PAUSE_MAX: Micros = Micros::from_millis(500);

impl MapFetch {
    pub(super) fn new(seeds: &[String], random: &mut fastrand::Rng) -> Self {
        // Clients with the same list should not all begin with its first node.
        let next = random.usize(0..seeds.len());
        Self { seeds: seeds.to_vec(), next, ..Self::default() }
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

    /// A newer epoch exists, so the pauses begin anew.
    pub(super) fn note_newer_epoch(&mut self) {
        if std::mem::take(&mut self.repeats) > 0 && self.failures == 0 {
            self.resume_at = self.resume_at.min(self.fetched_at + MAP_PAUSE);
        }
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
        let is_repeat = shared.now < self.resume_at + MAP_PAUSE_MAX;
        self.repeats = if is_repeat { self.repeats.saturating_add(1) } else { 1 };
        self.fetched_at = shared.now;
        self.resume_at =
            shared.now + Micros(MAP_PAUSE.0 * u64::from(self.repeats)).min(MAP_PAUSE_MAX);
        shared.map_stale = false;
        shared.close(connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Options;

    #[test]
    fn maps_are_fetched_ever_more_seldom_unless_there_is_a_newer_one() {
        for (is_newer, expected) in [(false, 25), (true, 200)] {
            let mut shared = Shared::new(Options::default());
            let mut fetch = MapFetch::new(&["seed".to_owned()], &mut shared.random);
            for millis in 0..10_000 {
                (shared.now, shared.map_stale) = (Time(millis * 1_000), true);
                if is_newer {
                    fetch.note_newer_epoch();
                }
                fetch.pump(&mut shared);
                if let Some(link) = fetch.link {
                    fetch.done(link, &mut shared);
                }
            }
            assert_eq!(shared.counters.connections, expected);
        }
    }
}
