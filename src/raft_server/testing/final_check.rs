//! The check at the end of a run: the members, a replay and a restored snapshot must all have one state.
//!
//! Comparing only the members is not enough: if all have restored snapshots, all lack any state that snapshots omit.

use std::fmt::{Debug, Display};
use std::time::Duration;

use futures_lite::future;
use sunstar_base::NodeId;

use super::cluster::{Cluster, POLL_INTERVAL};
use crate::api::machine::{Position, Replicated, StateMachine};
use crate::api::status::{Phase, Status};
use crate::driver::server::Server;

/// The most positions in a command history at which a snapshot round trip is tested.
const SNAPSHOT_CHECKS_MAX: usize = 64;
/// The number of election timeouts within which a group without faults must converge.
const CONVERGE_ELECTION_TIMEOUTS: u32 = 120;
const SHOWN_STATE_CHARS_MAX: usize = 2000;

impl<M: StateMachine> Cluster<M> {
    /// Ends the faults, waits until all members have caught up, and checks the state machine. Returns the final state.
    /// Call it outside [`block_on`](Self::block_on), when your clients have finished.
    ///
    /// It applies all commands of the run to two new machines, and restores snapshots that it takes on the way. States are
    /// compared by `==`, so the order of a snapshot's records does not matter.
    ///
    /// # Panics
    /// With the seed and the cause: if `apply` is not deterministic, a snapshot restores to another state, a member has
    /// another state or has stopped with a failure, or the group does not recover.
    pub fn check(&self) -> M
    where
        M: PartialEq + Debug,
    {
        self.assert_replica_states_match(&|one, other| {
            (one != other).then(|| [truncated_debug(one), truncated_debug(other)])
        })
    }

    /// As [`check`](Self::check), for a machine without `==`, or with parts that may differ between members. It compares
    /// what `view` returns.
    ///
    /// # Panics
    /// As [`check`](Self::check).
    pub fn check_by<V: PartialEq + Debug>(&self, view: impl Fn(&M) -> V) -> M {
        self.assert_replica_states_match(&|one, other| {
            let (one, other) = (view(one), view(other));
            (one != other).then(|| [truncated_debug(&one), truncated_debug(&other)])
        })
    }

    /// Runs the end-of-test comparison of states. `differ` formats two states if they differ.
    fn assert_replica_states_match(&self, differ: &dyn Fn(&M, &M) -> Option<[String; 2]>) -> M {
        let compare = |one: &M, other: &M, message: &dyn Display| {
            if let Some([one, other]) = differ(one, other) {
                self.simulation
                    .fail(format_args!("{message}\n  expected: {one}\n     found: {other}"));
            }
        };
        self.end_faults();
        self.block_on(async {
            let servers = self.settle().await;
            self.assert_no_failure();
            let state = self.replay_history(&compare);
            for server in servers {
                let node = server.host().node();
                let message = format!(
                    "{node} has another state than its commands lead to: `apply` is not deterministic, or a \
                     snapshot leaves something out"
                );
                server.read_stale(|theirs| compare(&state, theirs, &message));
            }
            state
        })
    }

    /// Replays the recorded commands on a leading and a lagging state machine to test snapshots. Returns the final state.
    fn replay_history(&self, compare: &dyn Fn(&M, &M, &dyn Display)) -> M {
        let (make_empty, history) = (|| self.empty_machine(), self.shared.history.borrow());
        let change_after = |machine: &mut M, commands| {
            for (_, change) in history.membership_changes.range((commands, 0)..(commands + 1, 0)) {
                machine.members_changed(change);
            }
        };
        let apply = |machine: &mut M, commands: &[(Vec<u8>, Position)]| {
            for (command, position) in commands {
                machine.apply(command, *position);
                change_after(machine, position.index);
            }
        };
        let (mut ahead, mut behind, mut count) = (make_empty(), make_empty(), 0);
        compare(&ahead, &behind, &"`make_empty` is not deterministic");
        change_after(&mut ahead, 0);
        change_after(&mut behind, 0);
        let batches = history.commands.chunks(history.commands.len() / SNAPSHOT_CHECKS_MAX + 1);
        for batch in batches.chain([&[][..]]) {
            // Apply more commands between taking the snapshot and reading it, as a real server would.
            let (records, mut restored) = (ahead.snapshot(), make_empty());
            apply(&mut ahead, batch);
            let snapshot = format!("the snapshot after {count} commands");
            for record in records {
                if let Err(error) = restored.restore(&record) {
                    self.simulation.fail(format_args!("{snapshot} cannot be restored: {error}"));
                }
            }
            compare(&behind, &restored, &format_args!("{snapshot} restores to another state"));
            count += batch.len();
            apply(&mut behind, batch);
            let message =
                format!("`apply` is not deterministic: two machines differ after {count} commands");
            compare(&ahead, &behind, &message);
            apply(&mut restored, batch);
            let problem = format_args!("{snapshot} leaves out what later commands need");
            compare(&ahead, &restored, &problem);
        }
        ahead
    }
}

impl<M: Replicated> Cluster<M> {
    /// Waits until no membership change is in progress, and each member that is not retired is serving and has applied
    /// every command. Returns their servers. The faults must have ended.
    ///
    /// # Panics
    /// With the seed and every host's status, if that takes 120 election timeouts.
    pub async fn settle(&self) -> Vec<Server<M>> {
        let settled = async {
            loop {
                self.assert_no_failure();
                self.restart_stopped();
                if let Some(servers) = self.converged_servers().await {
                    return Some(servers);
                }
                self.sleep(10 * POLL_INTERVAL).await;
            }
        };
        let patience = self.shared.config.host.election_timeout * CONVERGE_ELECTION_TIMEOUTS;
        if let Some(servers) = future::or(settled, self.sleep_then_none(patience)).await {
            return servers;
        }
        let mut lines = vec![format!("the group has not recovered after {patience:?}")];
        for node in self.nodes() {
            lines.push(format!("{node}: {:?}", self.status(node).await));
        }
        self.simulation.fail(lines.join("\n"))
    }

    async fn converged_servers(&self) -> Option<Vec<Server<M>>> {
        let mut statuses = Vec::new();
        for node in self.nodes() {
            statuses.extend(self.status(node).await);
        }
        // Use the member list of the most up-to-date server, because a removed member may not know of its removal.
        let progress = |it: &&Status| it.lanes.iter().map(|lane| lane.commit_index).sum::<u64>();
        let serving = statuses.iter().filter(|status| status.phase == Phase::Serving);
        let members = serving.max_by_key(progress)?.members.clone();
        let (mut servers, mut counts) = (Vec::new(), Vec::new());
        for node in self.nodes().into_iter().filter(|&node| members.address(node).is_some()) {
            let server = self.running_server(node)?;
            server.read_barrier().await.ok()?;
            let status = self.status(node).await?;
            let is_led = status.lanes.iter().all(|lane| lane.leader.is_some());
            let has_final_members = !status.is_changing && status.members == members;
            if !is_led || status.phase != Phase::Serving || !has_final_members {
                return None;
            }
            counts.push(status.applied);
            servers.push(server);
        }
        let all = self.shared.history.borrow().commands.len() as u64;
        (!counts.is_empty() && counts.iter().all(|&count| count == all)).then_some(servers)
    }

    async fn status(&self, node: NodeId) -> Option<Status> {
        let status = self.running_server(node)?.status();
        future::or(async { status.await.ok() }, self.sleep_then_none(POLL_INTERVAL)).await
    }

    async fn sleep_then_none<T>(&self, duration: Duration) -> Option<T> {
        self.sleep(duration).await;
        None
    }
}

fn truncated_debug(state: &impl Debug) -> String {
    let mut text = format!("{state:?}");
    if let Some((end, _)) = text.char_indices().nth(SHOWN_STATE_CHARS_MAX) {
        text.replace_range(end.., " …");
    }
    text
}
