//! The phases after the faults: liveness, convergence, and the check of the history.

use sunstar_base::{Micros, Slot};
use sunstar_client::Options;
use sunstar_history::{self as history, Operation};
use sunstar_reactor::Reactor;

use super::{NEVER, RECOVERY_ELECTION_TIMEOUTS_MAX, Run};
use crate::run_report::Failure;
use crate::workload::{find_non_atomic_batch, key_in_slots};

/// How long clients keep running after the faults have stopped.
const FAULT_FREE_TIME: Micros = Micros::from_secs(2);

/// The number of election timeouts within which all replicas must converge once commands stop.
const CONVERGENCE_ELECTION_TIMEOUTS: u64 = 60;

/// The extra time allowed for all slot migrations to finish, however many shard map changes are pending.
const MIGRATION_TIMEOUT: Micros = Micros::from_secs(120);
/// How many times the convergence deadline may pass while slots are still moving.
const CONVERGENCE_ATTEMPTS: u32 = 5;

impl Run<'_, '_> {
    /// Checks that each group accepts a write soon after the last fault.
    pub(super) fn check_groups_accept_writes(&mut self) -> Result<(), Failure> {
        let bound = self.n_election_timeouts(RECOVERY_ELECTION_TIMEOUTS_MAX);
        let map = self.world.shard_map().clone();
        let options = Options {
            operation_timeout: Micros(2 * bound.0),
            request_timeout: self.plan.spec.election_timeout,
            connect_timeout: self.plan.spec.election_timeout,
            ..self.plan.client_options
        };
        let now = self.world.now();
        let mut probes = Vec::new();
        for group in map.groups.iter().map(|group| group.id) {
            let (owned, served) = (map.owned_slots(group), self.world.served_slots(group));
            // Also write to a slot that has not migrated to this group yet: clients must find the group that still
            // serves it.
            let elsewhere = owned.iter().filter(|&slot| !served.contains(slot)).collect();
            let keys = [&owned, &elsewhere].map(|slots| key_in_slots(slots, "probe"));
            for key in keys.into_iter().flatten() {
                let number = self.add_client(options, NEVER);
                probes.push(number);
                let operation = Operation::Append { value: format!("<{number}.p>").into_bytes() };
                self.client(number).submit(key, operation, now);
                self.poll_client(number)?;
            }
        }
        let waiting =
            |run: &Self| probes.iter().any(|id| run.clients[id].pending_commands().len() > 0);
        self.run_while(now + bound, waiting)?;
        // If its gateway died, a whole-keyspace transaction keeps all slots locked until its lease expires.
        self.run_while(now + bound + self.longest_range_lock_lease(), waiting)?;
        for number in probes {
            if let Some(late) = self.clients[&number].pending_commands().next() {
                let detail = format!("{late:?}\n{}", self.world.describe_replicas());
                let what = "a group takes no write long after the last fault";
                return Err(self.failure(what, detail));
            }
            self.end_client(number);
        }
        self.run_until(self.world.now() + FAULT_FREE_TIME)
    }

    /// Returns the longest lease of any lock on a range of slots, or zero if there is none.
    fn longest_range_lock_lease(&self) -> Micros {
        let seen = self.world.reactors().flat_map(Reactor::open_txns);
        // Select the transactions that lock whole slot ranges, which are marked by a start time (`since`) of 0.
        let runs = seen.filter(|(left, _)| left.held.is_some() && left.transaction.since == 0);
        let longest = runs.map(|(left, _)| left.transaction.lease_ms).max();
        Micros::from_millis(longest.unwrap_or(0).into())
    }

    /// Stops the load, and waits until every command has an outcome.
    pub(super) fn await_pending_commands(&mut self) -> Result<(), Failure> {
        self.is_load_on = false;
        let until = self.world.now() + self.command_time_max();
        let waiting =
            |run: &Self| run.clients.values().any(|client| client.pending_commands().len() > 0);
        self.run_while(until, waiting)?;
        for number in self.clients.keys().copied().collect::<Vec<_>>() {
            self.end_client(number);
        }
        self.collection_clients.unblock_pops();
        self.await_retrying_clients()?;
        self.await_redis_replies()
    }

    /// Waits until all replicas have the same state.
    pub(super) fn await_convergence(&mut self) -> Result<(), Failure> {
        let (timeout, mut moved) = (self.n_election_timeouts(CONVERGENCE_ELECTION_TIMEOUTS), 0);
        // Extend the deadline as long as slots are still reaching their owners.
        for _ in 0..CONVERGENCE_ATTEMPTS {
            let until = self.world.now() + timeout + MIGRATION_TIMEOUT;
            self.run_while(until, |run| !run.world.has_converged())?;
            if self.world.has_converged() {
                return self.await_readiness();
            }
            let move_count = self.world.slot_move_count();
            if std::mem::replace(&mut moved, move_count) == move_count {
                break;
            }
        }
        let detail = self.world.describe_replicas();
        Err(self.failure("replicas do not come to hold the same", detail))
    }

    /// Waits until no replica of the converged cluster keeps its node from being ready.
    fn await_readiness(&mut self) -> Result<(), Failure> {
        let unready = |run: &Self| {
            run.world.reactors().map(|it| it.status(false)).find(|core| {
                let is_behind =
                    core.groups.iter().any(|it| it.leader.is_some() && it.catching_up > 0);
                is_behind || !core.groups_lacking_vote.is_empty()
            })
        };
        let until = self.world.now() + self.n_election_timeouts(CONVERGENCE_ELECTION_TIMEOUTS);
        self.run_while(until, |run| unready(run).is_some())?;
        unready(self)
            .map_or(Ok(()), |core| Err(self.failure("a node is never ready", format!("{core:?}"))))
    }

    /// Checks every replica's contents against its incremental hash. Rolling back a request restores the hash, so any
    /// leftover of an incomplete rollback is detected here.
    pub(super) fn check_hashes(&self) -> Result<(), Failure> {
        for reactor in self.world.reactors() {
            for status in reactor.status(true).groups {
                let kept = reactor.replicas().find(|replica| replica.group == status.group);
                let kept = kept.map(|replica| format!("{:016x}", replica.state_hash));
                if status.state_hash.is_some() && status.state_hash != kept {
                    let detail = format!("{kept:?}: {status:?}");
                    return Err(self.failure("a state differs from its hash", detail));
                }
            }
        }
        Ok(())
    }

    /// Reads every key once more, and checks the whole history.
    pub(super) fn check_history(&mut self) -> Result<(), Failure> {
        let keys = self.plan.workload.keys().chain(self.plan.redis_workload.keys());
        let reachable = keys.filter(|key| !self.world.is_slot_unreachable(Slot::of_key(key)));
        let keys: Vec<Vec<u8>> = reachable.map(<[u8]>::to_vec).collect();
        let options =
            Options { operation_timeout: Micros::from_secs(60), ..self.plan.client_options };
        let reader = self.add_client(options, NEVER);
        let now = self.world.now();
        for key in keys {
            self.client(reader).submit(key, Operation::Get, now);
        }
        self.poll_client(reader)?;
        let until = now + options.operation_timeout;
        self.run_while(until, |run| run.clients[&reader].pending_commands().len() > 0)?;
        let unanswered =
            self.history.iter().find(|it| it.client == reader && it.answer().is_none());
        if let Some(record) = unanswered {
            return Err(self.failure("a key cannot be read in the end", record.to_string()));
        }
        self.end_client(reader);
        let read = self.history.iter().filter(|record| record.client == reader);
        let held = read.filter_map(|record| {
            Some((record.key.as_slice(), record.answer()?.value.clone().unwrap_or_default()))
        });
        if let Some((token, missing)) = find_non_atomic_batch(&self.history, &held.collect()) {
            let missing: Vec<_> = missing.iter().map(|it| it.escape_ascii().to_string()).collect();
            let detail = format!("{} is not in {}", token.escape_ascii(), missing.join(", "));
            return Err(self.failure("an atomic batch happened in part", detail));
        }
        let pipelines = std::mem::take(&mut self.observations.pipeline_order_checker);
        if let Some(detail) = pipelines.find_cycle() {
            return Err(self.failure("pipelined commands ran out of order", detail));
        }
        let findings = history::check(&self.history);
        let contradicted = findings.iter().find(|finding| !finding.contradictions.is_empty());
        let failed_check = contradicted.or_else(|| findings.iter().find(|it| !it.is_clean()));
        let Some(finding) = failed_check else { return Ok(()) };
        let what = match contradicted {
            Some(_) => format!("the history cannot be: {}", finding.name),
            None => format!("undecided whether the history can be: {}", finding.name),
        };
        Err(self.failure(&what, finding.to_string()))
    }
}
