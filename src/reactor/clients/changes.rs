//! What changes, for clients that keep copies of values.
//!
//! A replica applies all of its group's entries, in order, whichever node leads. So a client may
//! keep a value of the group, wherever it was read, as long as the replica here receives every
//! entry:
//!
//! ```text
//!   voter, knows a leader ──▶ keys are named as they change
//!        │ cut off: knows none within an election timeout; no member any more; its state is wrong
//!        ▼
//!   nothing is named: what was read of the group is to be forgotten
//! ```
//!
//! When a snapshot replaces the state, its entries were never applied here, so any key may have
//! changed.

use sunstar_base::Change;

use super::Changes;
use crate::host::Host;

impl Changes {
    /// Begins or ends reporting changed keys, and the groups for which the reports are complete.
    pub(crate) fn tell_changes(&mut self, host: &mut Host, wanted: bool) {
        self.noted = wanted.then(Vec::new);
        for i in 0..host.replicas.len() {
            let replica = &mut host.replicas[i];
            replica.requests.names_changes = None;
            if wanted {
                replica.machine.note_changes();
                host.touch(i);
            } else {
                replica.machine.ignore_changes();
            }
        }
    }

    /// Collects the keys that a replica's entries have changed, and whether it receives all
    /// entries.
    pub(crate) fn note_changes(&mut self, host: &mut Host, i: usize) {
        let Some(changes) = &mut self.noted else { return };
        let replica = &mut host.replicas[i];
        // A further lane's entries are reported by its group's state.
        if replica.lanes.is_stateless() {
            return;
        }
        let is_told = replica.hears_all(host.core.config.node)
            && host.merges.hear_all(&replica.lanes, replica.group);
        if replica.machine.note_changes() {
            changes.push(Change::Any);
        }
        changes.append(&mut replica.machine.take_changes());
        let group = replica.group;
        if replica.requests.names_changes.replace(is_told) != Some(is_told) {
            changes.push(Change::Group { group, is_told });
        }
    }
}
