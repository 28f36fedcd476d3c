//! The feeds of a lifecycle run. Each cluster has its own clients, which go to any node that is configured for it.

use sunstar_base::Micros;
use sunstar_history::feeds::Feed;

use super::clients::{CLUSTERS_MAX, REPLY_TIMEOUT};
use super::{LifecycleRun, lifecycle_failure};
use crate::redis::{FeedClients, Observations};
use crate::run_report::Failure;
use crate::world::ClientEvent;

/// The numbers below are those of the counters' clients.
pub(super) const FIRST_FEED_CLIENT: u64 = CLUSTERS_MAX as u64 + 1;

const MEAN_PAUSE: Micros = Micros::from_secs(2);

pub(super) struct Feeds {
    /// The clients of each cluster, by its index.
    clients: Vec<FeedClients>,
    next_client: u64,
    random: fastrand::Rng,
    pub(super) observations: Observations,
}

impl Feeds {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            clients: Vec::new(),
            next_client: FIRST_FEED_CLIENT,
            random: fastrand::Rng::with_seed(seed ^ 0x0066_6565_6473),
            observations: Observations::default(),
        }
    }
}

impl LifecycleRun<'_, '_> {
    /// Adds the clients of the newest cluster.
    pub(super) fn add_feed_clients(&mut self) {
        let Feeds { clients, next_client, random, .. } = &mut self.feeds;
        let feeds = Feed::long_and_short(["{long}", "{short}"]);
        clients.push(FeedClients::new(next_client, &feeds, random, &mut self.world));
    }

    pub(super) fn poll_feed_clients(&mut self) {
        let pause_us = (!self.clients.are_paused).then_some(MEAN_PAUSE.0);
        for (cluster, clients) in self.feeds.clients.iter_mut().enumerate() {
            let nodes = self.node_by_host.values().filter(|node| node.cluster == cluster);
            let hosts: Vec<_> = nodes.map(|node| node.host).collect();
            clients.expire_requests(REPLY_TIMEOUT, &mut self.world);
            clients.poll(pause_us, &hosts, &mut self.world);
        }
    }

    pub(super) fn handle_feed_event(&mut self, event: &ClientEvent) -> Result<(), Failure> {
        let Feeds { clients, observations, .. } = &mut self.feeds;
        if let Some(clients) = clients.iter_mut().find(|it| it.has_client(event.client())) {
            let handled = clients.handle_client_event(event, &mut self.world, observations);
            handled.map_err(|(what, detail)| lifecycle_failure(&self.world, what, detail))?;
        }
        self.poll_feed_clients();
        Ok(())
    }

    /// Reads the feeds of the live clusters to their end, and checks all that the clients of any cluster have seen.
    pub(super) fn audit_feeds(&mut self) -> Result<(), Failure> {
        for clients in &mut self.feeds.clients {
            clients.start_audit(&mut self.world);
        }
        for cluster in self.live_clusters() {
            self.retry_until_ok("a feed cannot be read in the end", |run| {
                let has_finished = run.feeds.clients[cluster].has_finished_audit();
                if has_finished { Ok(()) } else { Err(format!("in cluster {cluster}")) }
            })?;
        }
        let Feeds { clients, observations, .. } = &mut self.feeds;
        let checked = clients.iter().try_for_each(|it| it.check(observations));
        checked.map_err(|(what, detail)| lifecycle_failure(&self.world, what, detail))
    }
}
