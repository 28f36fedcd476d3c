//! The shard master's part: it logs a new table, and answers once the table has spread.

use sunstar_base::limits::USER_TABLE_MAX;
use sunstar_base::{ClusterVersion, Micros, Mistake, Time, UserTable, makes};
use sunstar_wire::movement::Order;

use super::spreading::is_majority;
use super::state::Spreading;
use crate::Reactor;
use crate::admin::Asker;
use crate::admin::words::{GroupReason, GroupRefusal, refusal};
use crate::clients::proposed::Awaited;
use crate::master::state::Decision;
use crate::master::words::PlacementView;

/// For so long a change waits for every node that is up. After that the majorities suffice.
const ALL_NODES_TIME: Micros = Micros::from_secs(2);
/// By then whoever asked has given up.
const ANSWER_TIME: Micros = Micros::from_secs(5);

impl Reactor {
    /// On the leader of group 0, which is replica `i`.
    pub(crate) fn propose_users(
        &mut self,
        now: Time,
        i: usize,
        asker: Asker,
        table: &UserTable,
    ) -> Result<(), GroupRefusal> {
        if self.replicas[i].machine.version() < ClusterVersion::THIRD {
            return Err(refusal(
                GroupReason::NotReady,
                "the shard master is still recovering".to_owned(),
            ));
        }
        if !(1..=USER_TABLE_MAX).contains(&table.bytes.len()) {
            return Err(refusal(
                GroupReason::Invalid,
                format!("a table of users has 1 to {USER_TABLE_MAX} bytes"),
            ));
        }
        let order = Order::SetUsers { version: table.version, table: &table.bytes };
        let (term, index) = self.propose_order(now, i, &order)?;
        self.users.proposed.push(term, index, asker);
        Ok(())
    }

    /// After group 0, which is replica `i`, has applied entries.
    pub(crate) fn note_users(&mut self, now: Time, i: usize, decisions: &[Decision]) {
        let (replica, held) = (&self.replicas[i], self.users.table.version);
        self.users.is_stale |= !self.users.has_quorum;
        let applied = replica.applied_index();
        if let Some(table) = replica.shard_master.users().filter(|it| it.version > held).cloned() {
            self.adopt_users(&table);
        }
        while let Some(Awaited { term, index, by: asker }) = self.users.proposed.take_upto(applied)
        {
            match decisions
                .iter()
                .find(|it| (it.term, it.index) == (term, index))
                .map(|it| &it.result)
            {
                Some(&Ok(Some(version))) => {
                    self.users.spreading.push(Spreading { asker, version, since: now });
                }
                Some(_) => {
                    let message = "another change came first".to_owned();
                    self.answer_placement(asker, Err(refusal(GroupReason::UnderWay, message)));
                }
                // The entry was replaced, or is inside a snapshot. Silence leaves the outcome unknown.
                None => {}
            }
            self.users.review_soon();
        }
    }

    pub(super) fn answer_spread_changes(&mut self, now: Time) {
        for change in std::mem::take(&mut self.users.spreading) {
            if self.has_spread(&change, now) || makes(Mistake::UsersAnsweredEarly) {
                self.answer_placement(change.asker, Ok(PlacementView::default()));
            } else if now < change.since + ANSWER_TIME {
                self.users.spreading.push(change);
            }
        }
    }

    fn has_spread(&self, &Spreading { version, since, .. }: &Spreading, now: Time) -> bool {
        let enforces = |node| self.users_progress(node).is_some_and(|it| it.applied >= version);
        let keeps =
            |node| self.users_progress(node).is_some_and(|it| it.applied.min(it.stored) >= version);
        let mut reached = self.core.peers.nodes().into_iter().chain([self.core.config.node]);
        (now >= since + ALL_NODES_TIME || reached.all(enforces))
            && self.configurations().all(|it| is_majority(it, keeps))
    }
}
