//! The phases after the faults: liveness, convergence, and the verdict on the history.

use sunstar_base::{Micros, Slot};
use sunstar_client::Options;
use sunstar_history::{self as history, Operation};

use super::{LIVE_WITHIN, NEVER, Run};
use crate::process::Process;
use crate::verdict::Failure;
use crate::workload::{key_in, parted};

/// Clients go on for so long when the faults have stopped.
const CALM: Micros = Micros::from_secs(2);

/// All replicas hold the same after so many election timeouts without commands.
const SETTLED_WITHIN: u64 = 60;

/// Slots are where the newest map has them so much later, however many epochs there were.
const MOVED_WITHIN: Micros = Micros::from_secs(120);
/// How often that may pass while slots move.
const SETTLING_MAX: u32 = 5;

impl Run<'_, '_> {
    /// Each group takes a write in time.
    pub(super) fn probe(&mut self) -> Result<(), Failure> {
        let bound = self.times_election_timeout(LIVE_WITHIN);
        let map = self.world.map().clone();
        let patience = Options {
            operation_timeout: Micros(2 * bound.0),
            request_timeout: self.plan.shape.election_timeout,
            connect_timeout: self.plan.shape.election_timeout,
            ..self.plan.options
        };
        let now = self.world.now();
        let mut probes = Vec::new();
        for group in map.groups.iter().map(|group| group.id) {
            let (owned, served) = (map.owned(group), self.world.serves(group));
            // Whoever has them now is to be found, too.
            let elsewhere = owned.iter().filter(|&slot| !served.contains(slot)).collect();
            for key in [&owned, &elsewhere].into_iter().filter_map(|slots| key_in(slots, "probe")) {
                let number = self.add_client(patience, NEVER);
                probes.push(number);
                let operation = Operation::Append { value: format!("<{number}.p>").into_bytes() };
                self.client(number).begin(key, operation, now);
                self.serve(number)?;
            }
        }
        let waiting =
            |run: &Self| probes.iter().any(|number| run.clients[number].outstanding().len() > 0);
        self.go_on_while(now + bound, waiting)?;
        // A transaction on the whole keyspace whose gateway has died keeps all slots until its lease is over.
        self.go_on_while(now + bound + self.lease_of_runs(), waiting)?;
        for number in probes {
            let late = self.clients[&number].outstanding().next().map(|begun| format!("{begun:?}"));
            if let Some(late) = late {
                let detail = format!("{late}\n{}", self.world.describe());
                return Err(
                    self.failure("a group takes no write long after the last fault", detail)
                );
            }
            self.end_client(number);
        }
        let calm = self.world.now() + CALM;
        self.go_on_until(calm)
    }

    /// The longest lease with which a run of slots is held; zero if none is.
    fn lease_of_runs(&self) -> Micros {
        let processes = self.world.nodes.values().filter_map(|node| node.process.as_ref());
        let seen = processes.flat_map(Process::cores).flat_map(|core| core.reactor.unfinished());
        // Only a transaction that needs runs counts as begun at time 0.
        let runs = seen.filter(|(left, _)| left.held.is_some() && left.transaction.since == 0);
        let longest = runs.map(|(left, _)| left.transaction.lease_ms).max();
        Micros::from_millis(longest.unwrap_or(0).into())
    }

    /// Every command gets its outcome.
    pub(super) fn drain(&mut self) -> Result<(), Failure> {
        self.busy = false;
        let until = self.world.now() + self.patience();
        let waiting =
            |run: &Self| run.clients.values().any(|client| client.outstanding().len() > 0);
        self.go_on_while(until, waiting)?;
        let numbers: Vec<u64> = self.clients.keys().copied().collect();
        for number in numbers {
            self.end_client(number);
        }
        self.collections.feed();
        self.drain_patient_clients()?;
        self.drain_redis()
    }

    /// All replicas come to hold the same.
    pub(super) fn settle(&mut self) -> Result<(), Failure> {
        let (patience, mut moved) = (self.times_election_timeout(SETTLED_WITHIN), 0);
        // While slots get to where they belong it goes on; there are only so many.
        for _ in 0..SETTLING_MAX {
            let until = self.world.now() + patience + MOVED_WITHIN;
            self.go_on_while(until, |run| !run.world.is_steady())?;
            if self.world.is_steady() {
                return Ok(());
            }
            if std::mem::replace(&mut moved, self.world.slots_moved()) == self.world.slots_moved() {
                break;
            }
        }
        let detail = self.world.describe();
        Err(self.failure("replicas do not come to hold the same", detail))
    }

    /// Every replica holds what its hash says. A call that is undone puts the hash back as it was, so whatever it leaves
    /// behind shows here, at any later time.
    pub(super) fn check_hashes(&self) -> Result<(), Failure> {
        let processes = self.world.nodes.values().filter_map(|node| node.process.as_ref());
        for reactor in processes.flat_map(Process::cores).map(|core| &core.reactor) {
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

    /// Every key is read once more, and all that was said is checked.
    pub(super) fn judge(&mut self) -> Result<(), Failure> {
        let keys = self.plan.habits.keys().chain(self.plan.redis_habits.keys());
        let keys: Vec<Vec<u8>> =
            keys.filter(|key| !self.world.is_lost(Slot::of_key(key))).map(<[u8]>::to_vec).collect();
        let options = Options { operation_timeout: Micros::from_secs(60), ..self.plan.options };
        let reader = self.add_client(options, NEVER);
        let now = self.world.now();
        for key in keys {
            self.client(reader).begin(key, Operation::Get, now);
        }
        self.serve(reader)?;
        let until = now + options.operation_timeout;
        self.go_on_while(until, |run| run.clients[&reader].outstanding().len() > 0)?;
        let unanswered =
            self.records.iter().find(|record| record.client == reader && record.answer().is_none());
        if let Some(record) = unanswered {
            let detail = record.to_string();
            return Err(self.failure("a key cannot be read in the end", detail));
        }
        self.end_client(reader);
        let read = self.records.iter().filter(|record| record.client == reader);
        let held = read.filter_map(|record| {
            Some((record.key.as_slice(), record.answer()?.value.clone().unwrap_or_default()))
        });
        if let Some((token, missing)) = parted(&self.records, &held.collect()) {
            let (token, missing) =
                (token.escape_ascii(), missing.iter().map(|it| it.escape_ascii()));
            let missing: Vec<String> = missing.map(|key| key.to_string()).collect();
            let detail = format!("{token} is not in {}", missing.join(", "));
            return Err(self.failure("an atomic batch happened in part", detail));
        }
        if let Some(detail) = std::mem::take(&mut self.ledger.pipelines).contradiction() {
            return Err(self.failure("pipelined commands ran out of order", detail));
        }
        let findings = history::check(&self.records);
        let contradicted = findings.iter().find(|finding| !finding.contradictions.is_empty());
        let objection =
            contradicted.or_else(|| findings.iter().find(|finding| !finding.is_clean()));
        let Some(finding) = objection else { return Ok(()) };
        let what = match contradicted {
            Some(_) => format!("the history cannot be: {}", finding.check),
            None => format!("undecided whether the history can be: {}", finding.check),
        };
        Err(self.failure(&what, finding.to_string()))
    }
}
