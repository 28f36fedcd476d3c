//! Reports changed keys, to invalidate client-side caches.
//!
//! A replica applies all of its group's entries, in order, whichever node leads. So a client may
//! keep a value of the group, wherever it was read, as long as the replica here receives every
//! entry:
//!
//! ```text
//!   voter, knows a leader ──▶ keys are reported as they change
//!        │ cut off: knows none within an election timeout; no member any more; its state is wrong
//!        ▼
//!   nothing is reported: clients must drop their cached values of the group
//! ```
//!
//! When a snapshot replaces the state, its entries were never applied here, so any key may have
//! changed.

use sunstar_base::Change;

use super::Invalidations;
use crate::host::Host;
use crate::state::ReplicaIndex;

impl Invalidations {
    /// Turns reporting for client-side caching on or off: which keys changed, and for which groups none are missed.
    pub(crate) fn set_enabled(&mut self, host: &mut Host, wanted: bool) {
        self.unsent_key_changes = wanted.then(Vec::new);
        for i in host.indexes() {
            let replica = &mut host.replicas[i];
            replica.requests.reports_key_changes = None;
            if wanted {
                replica.machine.track_key_changes();
                host.schedule_replica(i);
            } else {
                replica.machine.stop_tracking_changes();
            }
        }
    }

    /// Collects client cache invalidations from a replica: the changed keys, and whether the replica sees every change.
    pub(crate) fn collect(&mut self, host: &mut Host, i: ReplicaIndex) {
        let Some(changes) = &mut self.unsent_key_changes else { return };
        let replica = &mut host.replicas[i];
        // A multi-leader group's extra Raft log has no keys. The replica with the state machine reports the changes.
        if replica.lanes.has_no_state_machine() {
            return;
        }
        let is_told = replica.is_healthy_voter(host.core.config.node)
            && host.merge_queues.are_all_lanes_replicating(&replica.lanes, replica.group);
        if replica.machine.track_key_changes() {
            changes.push(Change::Any);
        }
        changes.append(&mut replica.machine.take_key_changes());
        let group = replica.group;
        if replica.requests.reports_key_changes.replace(is_told) != Some(is_told) {
            changes.push(Change::Group { group, is_told });
        }
    }
}
