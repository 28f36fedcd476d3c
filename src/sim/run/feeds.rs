//! The part of a run that concerns feeds.

use sunstar_base::Micros;
use sunstar_history::feeds::Feed;

use super::Run;
use crate::lasting_fault::LastingFaultKind;
use crate::redis::FeedClients;
use crate::run_report::Failure;

/// The time limit for reading the feeds of a settled cluster. It outlasts the delay of any upgrade.
const AUDIT_TIMEOUT: Micros = Micros::from_secs(240);

impl Run<'_, '_> {
    pub(super) fn add_feed_clients(&mut self) {
        // One feed shares the slot of a hot key, so that other clients meet its locks. Under a lasting fault it does not,
        // because a stuck transaction would keep them from their keys.
        let hot_tag = self.plan.workload.hot_hash_tags().find(|_| self.options.siege.is_none());
        let mut feeds = Feed::long_and_short(["{long}", hot_tag.as_deref().unwrap_or("{short}")]);
        let may_lack_memory = self.plan.spec.values_to_fill_memory() > 0
            || self.options.siege == Some(LastingFaultKind::Memory);
        if may_lack_memory {
            feeds = feeds.map(|feed| Feed { revisions_kept_min: 0, ..feed });
        }
        self.feed_clients =
            FeedClients::new(&mut self.next_client_id, &feeds, &mut self.random, &mut self.world);
    }

    /// Reads the feeds to their end, and checks all that their clients have seen.
    pub(super) fn audit_feeds(&mut self) -> Result<(), Failure> {
        self.feed_clients.start_audit(&mut self.world);
        let until = self.world.now() + AUDIT_TIMEOUT;
        self.run_while(until, |run| !run.feed_clients.has_finished_audit())?;
        let checked = self.feed_clients.check(&mut self.observations);
        checked.map_err(|(what, detail)| self.failure(what, detail))?;
        if !self.feed_clients.has_finished_audit() {
            let detail = self.world.describe_replicas();
            return Err(self.failure("a feed cannot be read in the end", detail));
        }
        self.check_calm()
    }
}
