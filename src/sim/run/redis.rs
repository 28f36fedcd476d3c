//! The part of a run that concerns its Redis clients.

use sunstar_base::{Micros, Time};
use sunstar_history::Operation;
use sunstar_reactor::Reactor;

use super::Run;
use crate::lasting_fault::LastingFaultKind;
use crate::redis::{
    BankWorkload, CollectionClients, Fuzzers, PipelineChecker, RedisClient, ScriptClient,
};
use crate::run_report::Failure;
use crate::workload::LIST_PREFIX;
use crate::world::ClientEvent;

/// How long to wait for Redis replies: enough for all attempts of all pending requests to time out in sequence.
const REPLY_TIMEOUT: Micros = Micros::from_secs(600);

/// How long the bank-transfer test runs with commits artificially delayed, and its clients' mean pause meanwhile.
const COMMIT_DELAY_DURATION: Micros = Micros::from_secs(40);
const COMMIT_DELAY_BANK_PAUSE_US: u64 = 500_000;

impl Run<'_, '_> {
    /// Creates the Redis clients on the first call, and polls all of them.
    pub(super) fn spawn_and_poll_redis_clients(&mut self) {
        while self.redis_clients.len() < self.plan.redis_workload.client_count {
            self.redis_clients.insert(
                self.next_client_id,
                RedisClient::new(self.next_client_id, self.random.fork()),
            );
            self.next_client_id += 1;
        }
        self.poll_redis_clients();
    }

    pub(super) fn handle_redis_event(
        &mut self,
        number: u64,
        event: &ClientEvent,
    ) -> Result<(), Failure> {
        let (world, observed) = (&mut self.world, &mut self.observations);
        if self.half_close_clients.handle_client_event(event, world, observed)
            || self.limit_tester.redis_clients.handle_client_event(event, world, observed)
        {
            return Ok(());
        }
        let handled = if let Some(client) = self.redis_clients.get_mut(&number) {
            client.handle_client_event(event, world, observed)
        } else if let Some(scripts) = self.script_client.as_mut().filter(|it| it.id == number) {
            scripts.handle_client_event(event, world, observed)
        } else if self.bank_workload.has_client(number) {
            self.bank_workload.handle_client_event(event, world, observed)
        } else if self.tour_clients.has_client(number) {
            self.tour_clients.handle_client_event(event, world, observed)
        } else if self.feed_clients.has_client(number) {
            self.feed_clients.handle_client_event(event, world, observed)
        } else if self.fuzzers.has_client(number) {
            self.fuzzers.handle_client_event(event, world, observed)
        } else if self.pipeline_checker.has_client(number) {
            self.pipeline_checker.handle_client_event(event, world, observed)
        } else {
            self.collection_clients.handle_client_event(event, world, observed)
        };
        handled.map_err(|(what, detail)| self.failure(what, detail))?;
        // Poll all clients, because one client's reply can start the check of another's cache.
        self.poll_redis_clients();
        Ok(())
    }

    /// Waits until every Redis command has a reply or a closed connection.
    pub(super) fn await_redis_replies(&mut self) -> Result<(), Failure> {
        let waits = |client: &&RedisClient| client.pending_count() > 0;
        let until = self.world.now() + REPLY_TIMEOUT;
        self.run_while(until, |run| run.redis_clients.values().any(|it| waits(&it)))?;
        let Some(client) = self.redis_clients.values().find(waits) else { return Ok(()) };
        Err(self.failure("a Redis command gets no reply", format!("{client:?}")))
    }

    /// Checks that the gateways of a settled cluster execute every write.
    pub(super) fn check_redis_liveness(&mut self) -> Result<(), Failure> {
        let before = self.history.len();
        for (number, client) in &mut self.redis_clients {
            let keys = self.plan.redis_workload.keys();
            for key in keys.filter(|key| key.starts_with(LIST_PREFIX.as_bytes())) {
                let operation = Operation::Append { value: format!("<{number}.p>").into_bytes() };
                client.submit(vec![(key.to_vec(), operation)], self.world.now());
            }
        }
        self.await_redis_replies()?;
        let unanswered = self.history[before..].iter().find(|it| it.answer().is_none());
        let Some(record) = unanswered else { return Ok(()) };
        Err(self.failure("a settled cluster fails a Redis command", record.to_string()))
    }

    /// Adds the collection, script, bank and feed clients. They retry forever, so runs that lose a group omit them.
    pub(super) fn add_retrying_clients(&mut self) {
        if self.plan.gateway_config.is_some() && self.options.siege != Some(LastingFaultKind::Loss)
        {
            let Self { next_client_id: next_client, random, world, .. } = self;
            self.collection_clients = CollectionClients::new(next_client, random, world);
            self.script_client = Some(ScriptClient::new(*next_client, random, world));
            *next_client += 1;
            if self.plan.gateway_config.is_some_and(|gateways| gateways.forwards_commands) {
                self.pipeline_checker = PipelineChecker::new(next_client, random, world);
                // Under a long-lasting fault, a stuck bank transaction keeps its slots locked. So do not share slots
                // with the other clients, whose keys must stay available.
                let tags =
                    self.plan.workload.hot_hash_tags().filter(|_| self.options.siege.is_none());
                self.bank_workload = BankWorkload::new(next_client, tags, random, world);
                self.fuzzers = Fuzzers::new(next_client, self.bank_workload.key_prefixes(), random);
            }
            if self.plan.has_feeds {
                self.add_feed_clients();
            }
        }
    }

    pub(super) fn await_retrying_clients(&mut self) -> Result<(), Failure> {
        let until = self.world.now() + REPLY_TIMEOUT;
        self.run_while(until, |run| run.any_pending_command().is_some())?;
        let Some(command) = self.any_pending_command() else { return Ok(()) };
        let left: Vec<_> = self.world.reactors().flat_map(Reactor::open_txns).collect();
        let detail = format!("{command}; holds and decisions: {left:?}");
        Err(self.failure("a script or a command on a collection gets no reply", detail))
    }

    /// Runs the bank-transfer clients with delayed commits as the only fault, because under random faults too few
    /// transactions get as far as committing.
    pub(super) fn run_with_delayed_commits(&mut self) -> Result<(), Failure> {
        if !self.bank_workload.is_initialized || self.world.env.commit_delays.ends_at == Time(0) {
            return Ok(());
        }
        let end = self.world.now() + COMMIT_DELAY_DURATION;
        (self.world.env.commit_delays.ends_at, self.bank_client_pause_us) =
            (end, Some(COMMIT_DELAY_BANK_PAUSE_US));
        self.run_until(end)?;
        self.bank_client_pause_us = None;
        self.await_retrying_clients()?;
        self.await_convergence()
    }

    pub(super) fn audit_retrying_clients(&mut self) -> Result<(), Failure> {
        self.collection_clients.start_audit();
        self.bank_workload.start_audit(self.world.now());
        if let Some(scripts) = &mut self.script_client {
            scripts.start_audit(self.world.now());
        }
        self.await_retrying_clients()?;
        self.collection_clients.check().map_err(|(what, detail)| self.failure(what, detail))?;
        self.audit_feeds()
    }

    fn any_pending_command(&self) -> Option<&String> {
        self.collection_clients
            .pending_command()
            .or_else(|| self.script_client.as_ref()?.pending_command())
            .or_else(|| self.bank_workload.pending_command())
            .or_else(|| self.pipeline_checker.pending_pipeline())
            .or_else(|| self.fuzzers.pending_command())
            .or_else(|| self.tour_clients.pending_request())
            .or_else(|| self.feed_clients.pending_request())
    }

    fn poll_redis_clients(&mut self) {
        let workload = self.is_load_on.then_some(&self.plan.redis_workload);
        self.collection_clients.poll(workload.map(|it| it.pause_us / 2), &mut self.world);
        if let Some(scripts) = &mut self.script_client {
            scripts.poll(workload.map(|it| it.pause_us), &mut self.world);
        }
        let pause_us = workload.map(|it| it.pause_us).or(self.bank_client_pause_us);
        let relay_pause_us = pause_us.map(|usual| self.pipeline_pause_us().unwrap_or(usual));
        self.pipeline_checker.poll(relay_pause_us, &mut self.world);
        self.bank_workload.poll(pause_us, &mut self.world);
        self.tour_clients.poll(pause_us, &mut self.world);
        self.feed_clients.poll(pause_us, &self.world.members(), &mut self.world);
        // Wait for the upgrade, because earlier cluster versions lack some commands and cross-group transactions.
        self.fuzzers.poll(pause_us.filter(|_| self.limit_tester.has_begun), &mut self.world);
        for client in self.redis_clients.values_mut() {
            client.poll(workload, &mut self.world, &self.observations);
            self.history.append(&mut client.history);
        }
    }
}
