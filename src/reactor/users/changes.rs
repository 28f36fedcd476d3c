//! The shard master's side of a user table change: it logs the table, and answers once enough nodes have it.

use sunstar_base::limits::USER_TABLE_MAX;
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{Micros, Time, UserTable};
use sunstar_raft::Configuration;
use sunstar_wire::movement::Order;

use super::propagation::is_majority;
use super::state::{PendingChange, UserReplicator};
use crate::admin::{AdminRequests, Caller};
use crate::core::Core;
use crate::host::Host;
use crate::messages::admin::{GroupError, GroupRefusal, refusal};
use crate::messages::master::PlacementView;
use crate::planted::{PlantedBug, is_planted};
use crate::state::clients::proposed::PendingProposal;
use crate::state::master::MasterDecision;

/// How long a change of users waits for every node that is up. After that a majority of each group
/// suffices.
const ALL_NODES_TIMEOUT: Micros = Micros::from_secs(2);
/// How long a change of users may take to spread. By then its sender has given up, and gets no
/// answer.
const PROPAGATION_TIMEOUT: Micros = Micros::from_secs(5);

impl UserReplicator {
    /// Proposes a new user table in group 0, whose leader is the replica at `i`.
    pub(crate) fn propose(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        caller: Caller,
        table: &UserTable,
    ) -> Result<(), GroupRefusal> {
        let version = host.replicas[i].machine.version();
        let has_settings = !ClusterSettings::in_table(&table.bytes).is_empty();
        if !version.rules().has_users() || has_settings && !version.rules().has_settings() {
            return Err(refusal(GroupError::NotReady, "the shard master is still recovering"));
        }
        if !(1..=USER_TABLE_MAX).contains(&table.bytes.len()) {
            let message = format!("a table of users has 1 to {USER_TABLE_MAX} bytes");
            return Err(refusal(GroupError::Invalid, message));
        }
        let order = Order::SetUsers { version: table.version, table: &table.bytes };
        let (term, index) = host.propose_control(now, i, &order)?;
        self.proposed_changes.push(term, index, caller);
        Ok(())
    }

    /// After group 0, the replica at `i`, applied entries: adopts a new user table, and resolves the proposed changes.
    pub(crate) fn after_apply(
        &mut self,
        host: &mut Host,
        admin: &mut AdminRequests,
        now: Time,
        i: usize,
        decisions: &[MasterDecision],
    ) {
        let (replica, held) = (&host.replicas[i], self.table.version);
        self.needs_sync |= !self.has_quorum;
        let applied = replica.applied_index();
        if let Some(table) = replica.shard_master.users().filter(|it| it.version > held).cloned() {
            self.adopt_table(&mut host.core, &table);
        }
        while let Some(PendingProposal { term, index, waiter: caller }) =
            self.proposed_changes.take_upto(applied)
        {
            let decision = decisions.iter().find(|it| (it.term, it.index) == (term, index));
            match decision.map(|it| &it.result) {
                Some(&Ok(Some(version))) => {
                    self.unsynced_changes.push(PendingChange { caller, version, applied_at: now });
                }
                Some(_) => {
                    let refused = refusal(GroupError::UnderWay, "another change came first");
                    admin.answer_placement(&mut host.core, caller, Err(refused));
                }
                // The entry was replaced or is covered by a snapshot. Its outcome is unknown, so no answer is sent.
                None => {}
            }
            self.schedule_sync();
        }
    }

    pub(super) fn answer_propagated(
        &mut self,
        core: &mut Core,
        admin: &mut AdminRequests,
        now: Time,
    ) {
        for change in std::mem::take(&mut self.unsynced_changes) {
            if self.is_synced(core, &change, now) || is_planted(PlantedBug::UsersAnsweredEarly) {
                admin.answer_placement(core, change.caller, Ok(PlacementView::default()));
            } else if now < change.applied_at + PROPAGATION_TIMEOUT {
                self.unsynced_changes.push(change);
            }
        }
    }

    fn is_synced(&self, core: &Core, change: &PendingChange, now: Time) -> bool {
        let PendingChange { version, applied_at, .. } = *change;
        let enforces = |node| self.versions_of(core, node).is_some_and(|it| it.applied >= version);
        let has_stored = |node| {
            self.versions_of(core, node).is_some_and(|it| it.applied.min(it.stored) >= version)
        };
        let mut reached = core.peers.up_nodes().into_iter().chain([core.config.node]);
        (now >= applied_at + ALL_NODES_TIMEOUT || reached.all(enforces))
            && self.required_quorums(core).all(|it| is_majority(it, has_stored))
    }

    /// Returns the known members of every group in which a majority must store a user table change.
    fn required_quorums<'a>(&self, core: &'a Core) -> impl Iterator<Item = &'a Configuration> {
        let groups =
            core.map.all_groups().filter(|info| !self.exempt_groups.contains(&info.id.base()));
        groups.filter_map(|info| Some(&core.directory.find(info.id)?.configuration))
    }
}
