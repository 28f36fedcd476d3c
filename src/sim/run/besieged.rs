//! The phase that takes the storm's place in a siege.

use sunstar_base::{Micros, Slot, Time};

use super::super::siege::{Besieger, QUIET_AT_FIRST, Siege};
use super::super::verdict::Failure;
use super::super::witness::{Promise, Witness};
use super::{NEVER, Run};

/// The map has stood still for so long when the fault ends, at least: what is frozen for good shows by then.
const AFTERMATH: Micros = Micros::from_secs(6);

/// So long it may take to bring wiped nodes back into all groups.
const RESTORED_WITHIN: Micros = Micros::from_secs(60);

impl Run<'_, '_> {
    /// Clients, slots that move, and a fault that lasts.
    pub(super) fn siege(&mut self, kind: Siege) -> Result<(), Failure> {
        for node in self.world.nodes.values_mut() {
            node.clock.set_wall(Time(0), 0);
        }
        self.go_on_until(Time(QUIET_AT_FIRST.0 * 2 / 3))?;
        let mut witnesses = Vec::new();
        if kind == Siege::Memory {
            witnesses.push(self.add_witness(Promise::Litter, vec![b"litter".to_vec()])?);
        }
        self.go_on_until(Time(QUIET_AT_FIRST.0))?;
        let keys: Vec<Vec<u8>> = self.plan.habits.keys().take(8).map(<[u8]>::to_vec).collect();
        let most = if kind == Siege::Clocks { Promise::Lifetime } else { Promise::Service };
        for promise in [Promise::Service, Promise::Lifetime, Promise::Watch, most, most, most] {
            witnesses.push(self.add_witness(promise, keys.clone())?);
        }
        self.plan.habits.clients += witnesses.len();
        let (slots, until) = (keys.iter().map(|key| Slot::of_key(key)), Time(self.plan.stormy.0));
        self.besieger = Some(Besieger::new(kind, slots.collect(), until, self.random.fork()));
        self.busy = true;
        if kind == Siege::Quorum {
            self.restore_voters(until)?;
        }
        self.go_on_until(until + AFTERMATH)?;
        while let Some(slot) = self.world.stranded_slot() {
            let moved = self.world.slots_moved();
            self.go_on_until(self.world.now() + AFTERMATH)?;
            if moved == self.world.slots_moved() {
                let detail = format!("{slot}\n{}", self.world.describe());
                return Err(
                    self.failure("a slot waits for a fault that does not concern it", detail)
                );
            }
        }
        self.plan.habits.clients -= witnesses.len();
        for number in witnesses {
            self.end_client(number);
        }
        self.besieger = None;
        if kind != Siege::Loss {
            self.world.lift_siege();
            self.world.heal();
        }
        self.healed = self.world.now();
        Ok(())
    }

    /// Demands service while the fault lasts.
    pub(super) fn demand_service(&mut self) -> Result<(), Failure> {
        if let Some((slot, giver)) = self.world.neglected_slot() {
            let detail = format!("{slot}, frozen by {giver}\n{}", self.world.describe());
            return Err(self.failure("a slot is served by nobody while a fault lasts", detail));
        }
        let mut witnesses = self.clients.values_mut().filter_map(|client| client.witness.as_mut());
        let looked = witnesses.try_for_each(|witness| witness.look(&self.world));
        looked.map_err(|(what, detail)| self.failure(what, detail))
    }

    /// Acts as the operator until then, and after that until all nodes vote again.
    fn restore_voters(&mut self, until: Time) -> Result<(), Failure> {
        while !self.world.restore_voters() || self.world.now() < until {
            if self.world.now() > until + RESTORED_WITHIN {
                return Err(self.failure(
                    "a recovered group does not get its voters back",
                    self.world.describe(),
                ));
            }
            self.go_on_until(self.world.now() + Micros::from_secs(1))?;
        }
        Ok(())
    }

    fn add_witness(&mut self, promise: Promise, keys: Vec<Vec<u8>>) -> Result<u64, Failure> {
        let witness = Witness::new(promise, keys, &self.world, self.random.fork());
        let number = self.add_client(self.plan.options, NEVER);
        self.client(number).witness = Some(witness);
        self.serve(number).map(|()| number)
    }
}
