//! The simulation phase that injects one long-lasting fault instead of random faults, if `RunOptions::siege` is set.

use sunstar_base::{Micros, Slot, Time};

use super::super::lasting_fault::{LastingFaultInjector, LastingFaultKind, WARM_UP_TIME};
use super::super::probes::Guarantee::{self, Availability, ExpiryCleanup, Ttl, Watch};
use super::super::probes::GuaranteeProbe;
use super::super::run_report::Failure;
use super::{NEVER, Run};

/// The minimum time that the fault outlasts the last shard map change, to expose slots stuck in migration.
const MAP_QUIET_PERIOD: Micros = Micros::from_secs(6);

/// The time limit for bringing wiped nodes back into all groups.
const REJOIN_TIMEOUT: Micros = Micros::from_secs(60);

impl Run<'_, '_> {
    /// Runs the clients while slots move and one fault persists.
    pub(super) fn run_lasting_fault(&mut self, kind: LastingFaultKind) -> Result<(), Failure> {
        for node in self.world.nodes.values_mut() {
            node.clock.set_wall_skew(Time(0), 0);
        }
        self.run_until(Time(WARM_UP_TIME.0 * 2 / 3))?;
        let mut probes = Vec::new();
        if kind == LastingFaultKind::Memory {
            probes.push(self.add_probe(ExpiryCleanup, vec![b"litter".to_vec()])?);
        }
        self.run_until(Time(WARM_UP_TIME.0))?;
        let keys: Vec<Vec<u8>> = self.plan.workload.keys().take(8).map(<[u8]>::to_vec).collect();
        let most = if kind == LastingFaultKind::Clocks { Ttl } else { Availability };
        for guarantee in [Availability, Ttl, Watch, most, most, most] {
            probes.push(self.add_probe(guarantee, keys.clone())?);
        }
        self.plan.workload.client_count += probes.len();
        let (slots, until) =
            (keys.iter().map(|key| Slot::of_key(key)), Time(self.plan.fault_phase.0));
        self.lasting_fault =
            Some(LastingFaultInjector::new(kind, slots.collect(), until, self.random.fork()));
        self.is_load_on = true;
        if kind == LastingFaultKind::Quorum {
            self.restore_voters(until)?;
        }
        self.run_until(until + MAP_QUIET_PERIOD)?;
        while let Some(slot) = self.world.unmigrated_slot() {
            let moved = self.world.slot_move_count();
            self.run_until(self.world.now() + MAP_QUIET_PERIOD)?;
            if moved == self.world.slot_move_count() {
                let detail = format!("{slot}\n{}", self.world.describe_replicas());
                let what = "a slot waits for a fault that does not concern it";
                return Err(self.failure(what, detail));
            }
        }
        self.plan.workload.client_count -= probes.len();
        for number in probes {
            self.end_client(number);
        }
        self.lasting_fault = None;
        if kind != LastingFaultKind::Loss {
            self.world.end_lasting_fault();
            self.world.heal();
        }
        self.faults_stopped_at = self.world.now();
        Ok(())
    }

    /// Checks that slots are served and writes succeed during the lasting fault.
    pub(super) fn check_availability(&mut self) -> Result<(), Failure> {
        if let Some((slot, source)) = self.world.long_unserved_slot() {
            let detail = format!("{slot}, frozen by {source}\n{}", self.world.describe_replicas());
            return Err(self.failure("a slot is served by nobody while a fault lasts", detail));
        }
        let mut probes =
            self.clients.values_mut().filter_map(|client| client.guarantee_probe.as_mut());
        let looked = probes.try_for_each(|probe| probe.check_overdue(&self.world));
        looked.map_err(|(what, detail)| self.failure(what, detail))
    }

    /// Keeps re-adding voters, as an operator would, until the time `until` has passed and all nodes vote again.
    fn restore_voters(&mut self, until: Time) -> Result<(), Failure> {
        while !self.world.restore_voters() || self.world.now() < until {
            if self.world.now() > until + REJOIN_TIMEOUT {
                let detail = self.world.describe_replicas();
                return Err(self.failure("a recovered group does not get its voters back", detail));
            }
            self.run_until(self.world.now() + Micros::from_secs(1))?;
        }
        Ok(())
    }

    fn add_probe(&mut self, guarantee: Guarantee, keys: Vec<Vec<u8>>) -> Result<u64, Failure> {
        let probe = GuaranteeProbe::new(guarantee, keys, &self.world, self.random.fork());
        let number = self.add_client(self.plan.client_options, NEVER);
        self.client(number).guarantee_probe = Some(probe);
        self.poll_client(number).map(|()| number)
    }
}
