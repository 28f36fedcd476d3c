//! The part of a run that concerns its Redis clients.

use sunstar_base::{Micros, Time};
use sunstar_history::Operation;

use super::Run;
use crate::process::Process;
use crate::redis::{Bank, Collections, RedisClient, Relay, Samplers, Scripts};
use crate::siege::Siege;
use crate::verdict::Failure;
use crate::workload::REDIS_LIST;
use crate::world::Happened;

/// Enough for every attempt of every outstanding request to use up the gateway's patience, one after another.
const ANSWERED_WITHIN: Micros = Micros::from_secs(600);

/// How long tellers work by themselves, and their mean pause meanwhile.
const AMBUSHED_FOR: Micros = Micros::from_secs(40);
const AMBUSHED_PAUSE_US: u64 = 500_000;

impl Run<'_, '_> {
    /// Creates the Redis clients at the first call, and serves them all.
    pub(super) fn look_after_redis_clients(&mut self) {
        while self.redis_clients.len() < self.plan.redis_habits.clients {
            self.redis_clients
                .insert(self.next_client, RedisClient::new(self.next_client, self.random.fork()));
            self.next_client += 1;
        }
        self.serve_redis_clients();
    }

    pub(super) fn handle_redis(&mut self, number: u64, happened: &Happened) -> Result<(), Failure> {
        let (world, ledger) = (&mut self.world, &mut self.ledger);
        if self.leavers.handle(happened, world, ledger)
            || self.tester.redis.handle(happened, world, ledger)
        {
            return Ok(());
        }
        let handled = if let Some(client) = self.redis_clients.get_mut(&number) {
            client.handle(happened, world, ledger)
        } else if let Some(scripts) = self.scripts.as_mut().filter(|it| it.number() == number) {
            scripts.handle(happened, world, ledger)
        } else if self.bank.has(number) {
            self.bank.handle(number, happened, world, ledger)
        } else if self.samplers.has(number) {
            self.samplers.handle(number, happened, world, ledger)
        } else if self.relay.has(number) {
            self.relay.handle(number, happened, world, ledger)
        } else {
            self.collections.handle(number, happened, world, ledger)
        };
        handled.map_err(|(what, detail)| self.failure(what, detail))?;
        // All of them: one's reply can begin the audit of another's cache.
        self.serve_redis_clients();
        Ok(())
    }

    /// Every command gets a reply, or its connection is closed.
    pub(super) fn drain_redis(&mut self) -> Result<(), Failure> {
        let waits = |client: &&RedisClient| client.outstanding() > 0;
        let until = self.world.now() + ANSWERED_WITHIN;
        self.go_on_while(until, |run| run.redis_clients.values().any(|it| waits(&it)))?;
        match self.redis_clients.values().find(waits) {
            Some(client) => {
                Err(self.failure("a Redis command gets no reply", format!("{client:?}")))
            }
            None => Ok(()),
        }
    }

    /// The gateways of a settled cluster execute every write.
    pub(super) fn probe_redis(&mut self) -> Result<(), Failure> {
        let before = self.records.len();
        for (number, client) in &mut self.redis_clients {
            for key in
                self.plan.redis_habits.keys().filter(|key| key.starts_with(REDIS_LIST.as_bytes()))
            {
                let operation = Operation::Append { value: format!("<{number}.p>").into_bytes() };
                client.begin(vec![(key.to_vec(), operation)], self.world.now());
            }
        }
        self.drain_redis()?;
        match self.records[before..].iter().find(|record| record.answer().is_none()) {
            Some(record) => {
                Err(self.failure("a settled cluster fails a Redis command", record.to_string()))
            }
            None => Ok(()),
        }
    }

    /// Those of collections, scripts and the bank. They never give up, so there are none where a group is lost for good.
    pub(super) fn add_patient_clients(&mut self) {
        if self.plan.gateways.is_some() && self.limits.siege != Some(Siege::Loss) {
            self.collections =
                Collections::new(&mut self.next_client, &mut self.random, &mut self.world);
            self.scripts = Some(Scripts::new(self.next_client, &mut self.random, &mut self.world));
            self.next_client += 1;
            if self.plan.gateways.is_some_and(|gateways| gateways.forward) {
                self.relay = Relay::new(&mut self.next_client, &mut self.random, &mut self.world);
                // A siege demands service of the other clients' slots, which a transaction with a besieged group would hold.
                let tags = self.plan.habits.hot_tags().filter(|_| self.limits.siege.is_none());
                self.bank =
                    Bank::new(&mut self.next_client, tags, &mut self.random, &mut self.world);
                self.samplers =
                    Samplers::new(&mut self.next_client, self.bank.places(), &mut self.random);
            }
        }
    }

    pub(super) fn drain_patient_clients(&mut self) -> Result<(), Failure> {
        let until = self.world.now() + ANSWERED_WITHIN;
        self.go_on_while(until, |run| run.patient_command().is_some())?;
        self.patient_command().map_or(Ok(()), |command| {
            let processes = self.world.nodes.values().filter_map(|node| node.process.as_ref());
            let cores = processes.flat_map(Process::cores);
            let left: Vec<_> = cores.flat_map(|core| core.reactor.unfinished()).collect();
            let detail = format!("{command}; holds and decisions: {left:?}");
            Err(self.failure("a script or a command on a collection gets no reply", detail))
        })
    }

    /// Tellers work on a settled cluster, with no fault but ambushes. A storm lets too few of them get as far as a commit.
    pub(super) fn ambush_tellers(&mut self) -> Result<(), Failure> {
        if !self.bank.is_open() || self.world.out.ambushes.end == Time(0) {
            return Ok(());
        }
        let end = self.world.now() + AMBUSHED_FOR;
        (self.world.out.ambushes.end, self.tellers_pause_us) = (end, Some(AMBUSHED_PAUSE_US));
        self.go_on_until(end)?;
        self.tellers_pause_us = None;
        self.drain_patient_clients()?;
        self.settle()
    }

    pub(super) fn audit_patient_clients(&mut self) -> Result<(), Failure> {
        self.collections.audit();
        self.bank.audit(self.world.now());
        if let Some(scripts) = &mut self.scripts {
            scripts.audit(self.world.now());
        }
        self.drain_patient_clients()?;
        self.collections.check().map_err(|(what, detail)| self.failure(what, detail))
    }

    fn patient_command(&self) -> Option<&String> {
        let of_scripts = || self.scripts.as_ref()?.outstanding();
        let across = || self.bank.outstanding().or_else(|| self.relay.outstanding());
        self.collections
            .outstanding()
            .or_else(of_scripts)
            .or_else(across)
            .or_else(|| self.samplers.outstanding())
    }

    fn serve_redis_clients(&mut self) {
        let habits = self.busy.then_some(&self.plan.redis_habits);
        self.collections.serve(habits.map(|it| it.pause_us / 2), &mut self.world);
        if let Some(scripts) = &mut self.scripts {
            scripts.serve(habits.map(|it| it.pause_us), &mut self.world);
        }
        let pause_us = habits.map(|it| it.pause_us).or(self.tellers_pause_us);
        let relay_pause_us = pause_us.map(|usual| self.relay_pause_us().unwrap_or(usual));
        self.relay.serve(relay_pause_us, &mut self.world);
        self.bank.serve(pause_us, &mut self.world);
        // Earlier versions lack commands, and work across groups.
        self.samplers.serve(pause_us.filter(|_| self.tester.is_upgraded), &mut self.world);
        for client in self.redis_clients.values_mut() {
            client.serve(habits, &mut self.world, &self.ledger);
            self.records.append(&mut client.records);
        }
    }
}
