//! Changes ACL users at the shard master: logs the new user table, and answers once enough nodes have it.

use sunstar_base::limits::USER_TABLE_MAX;
use sunstar_base::{Micros, Time, UserTable};
use sunstar_raft::Configuration;
use sunstar_wire::movement::Order;

use super::state::{AclUserReplicator, PendingChange};
use crate::admin::{AdminCaller, AdminRequests};
use crate::core::CoreState;
use crate::host::Host;
use crate::messages::admin::{GroupError, GroupRefusal, new_refusal};
use crate::messages::master::PlacementView;
use crate::state::ReplicaIndex;
use crate::state::clients::proposed::PendingProposal;
use crate::state::master::MasterDecision;

/// How long a change of users waits for every node that is up. After that a majority of each group
/// suffices.
const ALL_NODES_ACK_TIMEOUT: Micros = Micros::from_secs(2);
/// How long a change of users may take to spread. By then its sender has given up, and gets no
/// answer.
const PROPAGATION_TIMEOUT: Micros = Micros::from_secs(5);

impl AclUserReplicator {
    /// Proposes a new user table in group 0, whose leader is the replica at `i`.
    pub(crate) fn propose(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        caller: AdminCaller,
        table: &UserTable,
    ) -> Result<(), GroupRefusal> {
        if !(1..=USER_TABLE_MAX).contains(&table.bytes.len()) {
            let message = format!("a table of users has 1 to {USER_TABLE_MAX} bytes");
            return Err(new_refusal(GroupError::Invalid, message));
        }
        let order = Order::SetUsers { version: table.version, table: &table.bytes };
        let (term, index) = host.propose_control(now, i, &order)?;
        self.proposed_changes.push(term, index, caller);
        Ok(())
    }

    /// Adopts any new ACL user table and resolves the pending changes, after the shard master (replica `i`) applied
    /// entries.
    pub(crate) fn on_entries_applied(
        &mut self,
        host: &mut Host,
        admin: &mut AdminRequests,
        now: Time,
        i: ReplicaIndex,
        decisions: &[MasterDecision],
    ) {
        let (replica, held) = (&host.replicas[i], self.user_table.version);
        self.table_needs_sync |= !self.has_report_quorum;
        let applied = replica.applied_index();
        if let Some(table) = replica.shard_master.users().filter(|it| it.version > held).cloned() {
            self.install_user_table_if_newer(&mut host.core, &table);
        }
        while let Some(proposal) = self.proposed_changes.take_upto(applied) {
            let PendingProposal { term, index, waiter: caller } = proposal;
            let decision = decisions.iter().find(|it| (it.term, it.index) == (term, index));
            match decision.map(|it| &it.result) {
                Some(&Ok(Some(table_version))) => {
                    let change = PendingChange { caller, table_version, applied_at: now };
                    self.unsynced_changes.push(change);
                }
                Some(_) => {
                    let refused = new_refusal(GroupError::UnderWay, "another change came first");
                    admin.answer_placement_request(&mut host.core, caller, Err(refused));
                }
                // The entry was replaced or is covered by a snapshot. Its outcome is unknown, so no answer is sent.
                None => {}
            }
            self.schedule_sync();
        }
    }

    pub(super) fn answer_synced_changes(
        &mut self,
        core: &mut CoreState,
        admin: &mut AdminRequests,
        now: Time,
    ) {
        for change in std::mem::take(&mut self.unsynced_changes) {
            if self.is_synced(core, &change, now) {
                admin.answer_placement_request(core, change.caller, Ok(PlacementView::default()));
            } else if now < change.applied_at + PROPAGATION_TIMEOUT {
                self.unsynced_changes.push(change);
            }
        }
    }

    fn is_synced(&self, core: &CoreState, change: &PendingChange, now: Time) -> bool {
        let PendingChange { table_version, applied_at, .. } = *change;
        let versions = |node| self.table_versions_of(core, node);
        let enforces = |node| versions(node).is_some_and(|it| it.enforced >= table_version);
        let has_stored =
            |node| versions(node).is_some_and(|it| it.enforced.min(it.on_disk) >= table_version);
        let mut reached = core.peers.up_nodes().into_iter().chain([core.config.node]);
        (now >= applied_at + ALL_NODES_ACK_TIMEOUT || reached.all(enforces))
            && self.required_quorums(core).all(|it| it.is_quorum(has_stored))
    }

    /// Returns the groups' configurations. A change of ACL users is acknowledged once a majority of each has stored it.
    fn required_quorums<'a>(&self, core: &'a CoreState) -> impl Iterator<Item = &'a Configuration> {
        let exempt = &self.groups_without_slots;
        let groups = core.map.all_groups().filter(move |info| !exempt.contains(&info.id.base()));
        groups.filter_map(|info| Some(&core.group_directory.find(info.id)?.configuration))
    }
}
