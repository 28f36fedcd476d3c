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

impl Invalidations {
    /// Turns key change reports for client-side caching on or off, including which groups they fully cover.
    pub(crate) fn set_enabled(&mut self, host: &mut Host, wanted: bool) {
        self.pending = wanted.then(Vec::new);
        for i in 0..host.replicas.len() {
            let replica = &mut host.replicas[i];
            replica.requests.reports_key_changes = None;
            if wanted {
                replica.machine.track_key_changes();
                host.touch(i);
            } else {
                replica.machine.stop_tracking_changes();
            }
        }
    }

    /// Collects client cache invalidations from a replica: the changed keys, and whether the replica sees every change.
    pub(crate) fn collect(&mut self, host: &mut Host, i: usize) {
        let Some(changes) = &mut self.pending else { return };
        let replica = &mut host.replicas[i];
        // The changes of a secondary lane are reported by the replica that has the group's state machine.
        if replica.lanes.is_stateless() {
            return;
        }
        let is_told = replica.receives_all_entries(host.core.config.node)
            && host.merge_queues.all_lanes_get_entries(&replica.lanes, replica.group);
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
