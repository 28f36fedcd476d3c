//! Fetches a missing or stale shard map from a seed or a known node, on a dedicated connection.

use sunstar_base::{ConnectionId, GroupId, Micros, Time};
use sunstar_wire::client::encode_map_request;

use super::link::LinkPurpose;
use super::shared::SharedState;

#[derive(Debug, Default)]
pub(super) struct MapFetch {
    seeds: Vec<String>,
    /// The round-robin index of the next address to try: seeds first, then the nodes in the map.
    next_address_index: usize,
    /// The connection of the fetch in progress, if any.
    link: Option<ConnectionId>,
    /// The number of consecutive failed fetches.
    failure_count: u32,
    /// No fetch starts before this time.
    resume_at: Time,
    /// The time of the last successful fetch.
    fetched_at: Time,
    /// How many times in quick succession the shard map was refetched, with no sign that it had changed.
    repeated_fetches: u32,
}

/// The minimum pause between fetches. If a fresh map still misroutes, the cluster needs time to stabilize.
const FETCH_PAUSE_MIN: Micros = Micros::from_millis(50);

/// The maximum pause between fetches. A map lists all groups, and all clients of a failed group keep fetching it.
const FETCH_PAUSE_MAX: Micros = Micros::from_millis(500);

impl MapFetch {
    pub(super) fn new(seeds: &[String], random: &mut fastrand::Rng) -> Self {
        // Start at a random seed address, so that clients with the same list do not all contact the same node.
        let next_address_index = random.usize(0..seeds.len());
        Self { seeds: seeds.to_vec(), next_address_index, ..Self::default() }
    }

    pub(super) const fn seed_count(&self) -> usize {
        self.seeds.len()
    }

    /// Cancels any shard map fetch in progress, and starts over at once with the first configured server address.
    pub(super) fn restart(&mut self, shared: &mut SharedState) {
        if let Some(connection) = self.link.take() {
            shared.close_link(connection);
        }
        (self.next_address_index, self.resume_at, shared.map_stale) = (0, shared.now, true);
    }

    /// Resets the back-off, because a map with a newer epoch exists.
    pub(super) fn on_newer_epoch(&mut self) {
        if std::mem::take(&mut self.repeated_fetches) > 0 && self.failure_count == 0 {
            self.resume_at = self.resume_at.min(self.fetched_at + FETCH_PAUSE_MIN);
        }
    }

    /// Starts a fetch if the map is stale, no fetch is in progress and the back-off has elapsed.
    pub(super) fn start_if_due(&mut self, shared: &mut SharedState) {
        if !shared.map_stale || self.link.is_some() {
            return;
        }
        if shared.now < self.resume_at {
            shared.schedule_wakeup(self.resume_at);
            return;
        }
        let known = shared.routing.as_ref().map_or(0, |routing| routing.addresses.len());
        let at = self.next_address_index % (self.seeds.len() + known);
        self.next_address_index = at + 1;
        let mapped = shared.routing.iter().flat_map(|routing| routing.addresses.values());
        let address = self.seeds.iter().chain(mapped).nth(at).expect("at is in range").clone();
        self.link = Some(shared.connect(LinkPurpose::MapFetch, GroupId::default(), address));
    }

    pub(super) fn send_request(connection: ConnectionId, shared: &mut SharedState) {
        let deadline = shared.now + shared.options.request_timeout;
        let request = shared.next_request_id();
        shared.links.get_mut(&connection).expect("ready").deadline = deadline;
        shared.schedule_wakeup(deadline);
        encode_map_request(request, shared.output_for_send(connection));
    }

    /// Schedules a retry if the fetch's connection closed before a map arrived.
    pub(super) fn on_link_closed(&mut self, connection: ConnectionId, shared: &mut SharedState) {
        if self.link == Some(connection) {
            self.link = None;
            self.failure_count = self.failure_count.saturating_add(1);
            self.resume_at = shared.now + shared.backoff(self.failure_count);
            shared.schedule_wakeup(self.resume_at);
        }
    }

    pub(super) fn on_fetched(&mut self, connection: ConnectionId, shared: &mut SharedState) {
        self.link = None;
        self.failure_count = 0;
        let is_repeat = shared.now < self.resume_at + FETCH_PAUSE_MAX;
        self.repeated_fetches = if is_repeat { self.repeated_fetches.saturating_add(1) } else { 1 };
        self.fetched_at = shared.now;
        self.resume_at = shared.now
            + Micros(FETCH_PAUSE_MIN.0 * u64::from(self.repeated_fetches)).min(FETCH_PAUSE_MAX);
        shared.map_stale = false;
        shared.close_link(connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Options;

    #[test]
    fn fetches_back_off_unless_a_newer_map_exists() {
        for (is_newer, expected) in [(false, 25), (true, 200)] {
            let mut shared = SharedState::new(Options::default());
            let mut fetch = MapFetch::new(&["seed".to_owned()], &mut shared.random);
            for millis in 0..10_000 {
                (shared.now, shared.map_stale) = (Time(millis * 1_000), true);
                if is_newer {
                    fetch.on_newer_epoch();
                }
                fetch.start_if_due(&mut shared);
                if let Some(link) = fetch.link {
                    fetch.on_fetched(link, &mut shared);
                }
            }
            assert_eq!(shared.counters.connections, expected);
        }
    }
}
