//! The phases and checks of one seed's run. The "storm" is the phase with random faults.
//!
//! ```text
//!   storm ─────────── heal ── probe ─────── calm ─────── drain ─────── settle ─── judge
//!   clients, faults   faults  each group    clients go   no more      all the    final reads,
//!                     stop    writes in     on           commands     same       equal states,
//!                             time                                    state      the history
//! ```
//!
//! Cross-group transactions, if any, continue for a while on the settled cluster, with injected commit delays.
//!
//! Safety is checked throughout: by the server's assertions, by the world after each turn, by clients with every
//! outcome, and by the history in the end. A lasting-fault run also requires service during its fault. Afterwards: within ten
//! election timeouts each group takes a write, every command gets an outcome, and in the end all replicas hold the
//! same, and every slot is where the newest shard map has it.

mod calm;
mod feeds;
mod final_checks;
mod half_close;
mod lasting_fault;
mod limit_tester;
mod memory;
mod redis;
mod silent_node;
mod spreading;
mod supervision;

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Options;
use sunstar_history::Outcome;

use self::limit_tester::{HASH_TAGS, LimitTester};
use super::client::{Client, CommandHistory};
use super::faults::{Fault, FaultCounts};
use super::lasting_fault::{LastingFaultInjector, LastingFaultKind};
use super::plan::{CalmSettings, RunPlan};
use super::redis::{
    BankWorkload, CollectionClients, FeedClients, Fuzzers, HalfCloseClients, Observations,
    PipelineChecker, RedisClient, ScriptClient, TourClients,
};
use super::run_report::{CommandCounts, Failure, Report, RunOptions};
use super::workload::UNKNOWN_WRITES_MAX;
use super::world::{ClientEvent, World};

/// A progress update from a running simulation.
#[derive(Debug)]
pub enum RunProgressUpdate {
    /// The simulated time that the run has reached.
    Elapsed(Micros),
    /// A line of the trace.
    TraceLine(String),
}

/// Receives a run's progress updates.
pub struct RunMonitor<'a> {
    /// Whether to generate trace lines, which slows the run down.
    pub trace: bool,
    /// The callback for every update.
    pub on_update: &'a mut dyn FnMut(RunProgressUpdate),
}

/// Runs the simulation of `seed` within `limits`.
///
/// # Panics
/// If the simulated code panics. Its assertions are part of the check, so the caller should catch the panic.
pub fn run(seed: u64, limits: &RunOptions, watch: &mut RunMonitor<'_>) -> Report {
    sunstar_lua::close_interpreters();
    if limits.lives {
        return crate::lifecycle::run_lifecycle(seed, limits, watch);
    }
    let limits =
        &RunOptions { siege: limits.siege.map(|kind| kind.concrete_kind(seed)), ..limits.clone() };
    let mut plan = limits
        .siege
        .map_or_else(|| RunPlan::from_seed(seed), |kind| RunPlan::for_lasting_fault(seed, kind));
    let calm = limits.calm.then(|| CalmSettings::from_seed(seed));
    if let Some(settings) = calm {
        plan.make_calm(settings);
    }
    if let Some(changes) = limits.map_changes {
        plan.scale_for_map_changes(changes);
    }
    if limits.spreading {
        plan.enable_slot_spreading();
    }
    if limits.supervised {
        plan.enable_auto_repair();
    }
    if let Some(groups) = limits.groups {
        plan.spread_over_groups(groups);
    }
    if limits.sparse {
        plan.spec.disable_full_mesh();
    }
    let mut run = Run::new(seed, plan, limits, watch);
    let outcome = match calm {
        Some(settings) => run.run_calm(settings),
        None => run.run_phases(),
    };
    run.report(seed, outcome.err())
}

struct Run<'a, 'b> {
    plan: RunPlan,
    options: &'a RunOptions,
    monitor: &'a mut RunMonitor<'b>,
    world: World,
    clients: VecMap<u64, Client>,
    redis_clients: VecMap<u64, RedisClient>,
    collection_clients: CollectionClients,
    half_close_clients: HalfCloseClients,
    script_client: Option<ScriptClient>,
    bank_workload: BankWorkload,
    pipeline_checker: PipelineChecker,
    fuzzers: Fuzzers,
    tour_clients: TourClients,
    feed_clients: FeedClients,
    /// The settings of a calm run, once its checks have begun.
    calm: Option<CalmSettings>,
    next_load_report_at: Time,
    next_state_report_at: Time,
    /// The mean pause of the bank and pipeline clients, in µs. Set only while the simulation delays commits on purpose.
    bank_client_pause_us: Option<u64>,
    limit_tester: LimitTester,
    observations: Observations,
    /// The ID for the next simulated client. Zero is reserved for the simulation driver.
    next_client_id: u64,
    /// Whether clients generate commands, and ended clients are replaced.
    is_load_on: bool,
    history: CommandHistory,
    /// The number of records in `history` already counted in `unknown_write_counts`.
    processed_record_count: usize,
    /// The number of writes of unknown outcome, by key.
    unknown_write_counts: BTreeMap<Vec<u8>, usize>,
    /// The RNG that picks the simulated clients' lifetimes and seeds.
    random: fastrand::Rng,
    faults_stopped_at: Time,
    /// Injects the one fault that persists while the cluster must keep serving; `None` while there is no such fault.
    lasting_fault: Option<LastingFaultInjector>,
}

/// The ID of the run's own timer. Clients use the other IDs.
const MAIN_LOOP_TIMER_ID: u64 = 0;

const LIMIT_TEST_CLIENT_ID: u64 = 1;

/// A time that is never reached: the exit time of clients that run until the simulation stops them.
const NEVER: Time = Time(u64::MAX / 2);

/// How often the run checks and replaces its clients.
const ROUND_INTERVAL: Micros = Micros::from_millis(200);

/// A group with a healthy majority must accept a write within this many election timeouts of the last fault.
const RECOVERY_ELECTION_TIMEOUTS_MAX: u64 = 10;

impl<'a, 'b> Run<'a, 'b> {
    fn new(
        seed: u64,
        plan: RunPlan,
        options: &'a RunOptions,
        monitor: &'a mut RunMonitor<'b>,
    ) -> Self {
        let mut world = World::new(seed, plan.spec.clone());
        world.env.gateway_config = plan.gateway_config;
        world.env.commit_delays.ends_at = commit_delay_end_time(&plan, options);
        let keys = plan.workload.keys().chain(plan.redis_workload.keys());
        world.register_slots_with_keys(keys.map(Slot::of_key));
        world.register_slots_with_keys(HASH_TAGS.map(|tag| Slot::of_key(tag.as_bytes())));
        if let Some(after) = plan.version_upgrade_delay {
            world.schedule_cluster_upgrade(after);
        }
        if options.supervised {
            world.enable_unattended_disk_loss(&options.without);
        }
        if monitor.trace {
            world.begin_trace();
        }
        let tester_random = fastrand::Rng::with_seed(seed ^ 0x7472_6961_6c73);
        Self {
            plan,
            options,
            monitor,
            world,
            clients: VecMap::new(),
            redis_clients: VecMap::new(),
            collection_clients: CollectionClients::default(),
            half_close_clients: HalfCloseClients::default(),
            script_client: None,
            bank_workload: BankWorkload::default(),
            pipeline_checker: PipelineChecker::default(),
            fuzzers: Fuzzers::default(),
            tour_clients: TourClients::default(),
            feed_clients: FeedClients::default(),
            calm: None,
            next_load_report_at: Time(0),
            next_state_report_at: Time(0),
            bank_client_pause_us: None,
            limit_tester: LimitTester::new(LIMIT_TEST_CLIENT_ID, tester_random),
            observations: Observations::default(),
            next_client_id: LIMIT_TEST_CLIENT_ID + 1,
            is_load_on: false,
            history: CommandHistory::new(),
            processed_record_count: 0,
            unknown_write_counts: BTreeMap::new(),
            random: fastrand::Rng::with_seed(seed ^ 0x006c_6976_6573),
            faults_stopped_at: Time(0),
            lasting_fault: None,
        }
    }

    fn run_phases(&mut self) -> Result<(), Failure> {
        self.add_retrying_clients();
        match self.options.siege {
            Some(kind) => self.run_lasting_fault(kind)?,
            None => self.run_fault_phase()?,
        }
        if self.options.siege == Some(LastingFaultKind::Loss) {
            self.await_pending_commands()?;
            return self.check_history();
        }
        self.check_hashes()?;
        self.delete_memory_filler_values()?;
        self.check_groups_accept_writes()?;
        self.await_pending_commands()?;
        self.await_convergence()?;
        self.await_expected_voters()?;
        self.check_redis_liveness()?;
        self.run_with_delayed_commits()?;
        self.audit_retrying_clients()?;
        self.check_half_close()?;
        self.verify_limit_test_keys()?;
        self.check_silent_node()?;
        self.fill_and_free_memory()?;
        self.check_hashes()?;
        self.check_history()
    }

    fn run_fault_phase(&mut self) -> Result<(), Failure> {
        let faults_end = Time(self.plan.fault_phase.0);
        let faults = self.options.faults_until.map_or(faults_end, |it| Time(it.0).min(faults_end));
        self.is_load_on = true;
        if let Some(changes) = self.options.map_changes {
            self.world.start_map_churn(&self.options.without);
            let changes_remain = |run: &Self| run.world.map_change_count() < changes;
            self.run_while(faults, changes_remain)?;
        } else {
            self.world.start_faults(&self.options.without);
            self.run_until(faults)?;
        }
        self.world.heal();
        self.faults_stopped_at = self.world.now();
        if self.options.map_changes.is_some() {
            return Ok(());
        }
        self.run_until(faults_end)
    }

    fn run_until(&mut self, until: Time) -> Result<(), Failure> {
        self.run_while(until, |_| true)
    }

    /// Advances the simulation while `more` holds, but not beyond `until`.
    fn run_while(&mut self, until: Time, more: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        self.replace_expired_clients()?;
        while self.world.now() < until && more(self) {
            let round = (self.world.now() + ROUND_INTERVAL).min(until);
            self.world.set_timer(MAIN_LOOP_TIMER_ID, round);
            while self.world.now() < round {
                let event = self.world.step();
                if self.monitor.trace {
                    self.notify_monitor();
                }
                if let Some(event) = event {
                    self.handle_event(&event)?;
                }
                self.check_calm()?;
                if let Some(injector) = &mut self.lasting_fault {
                    injector.poll(&mut self.world);
                }
            }
            if self.lasting_fault.is_some() {
                self.check_availability()?;
            }
            self.replace_expired_clients()?;
            self.drive_limit_tests()?;
            self.check_memory_bound()?;
            self.notify_monitor();
        }
        Ok(())
    }

    fn handle_event(&mut self, event: &ClientEvent) -> Result<(), Failure> {
        let now = self.world.now();
        let number = event.client();
        let Some(client) = self.clients.get_mut(&number) else {
            return self.handle_redis_event(number, event);
        };
        client.handle_client_event(event, now);
        if client.has_ended(now) {
            self.end_client(number);
            return Ok(());
        }
        self.poll_client(number)
    }

    fn poll_client(&mut self, number: u64) -> Result<(), Failure> {
        let Some(client) = self.clients.get_mut(&number) else { return Ok(()) };
        let workload = self.is_load_on.then_some(&self.plan.workload);
        client.run_due_work(workload, &mut self.world, &mut self.history)?;
        self.check_native_limit_tests(number)
    }

    /// Terminates clients whose lifetime is over, and starts replacements.
    fn replace_expired_clients(&mut self) -> Result<(), Failure> {
        let now = self.world.now();
        self.check_no_command_overdue(now)?;
        self.rotate_keys();
        let ended = |(&number, client): (&u64, &Client)| client.has_ended(now).then_some(number);
        let ended: Vec<u64> = self.clients.iter().filter_map(ended).collect();
        for number in ended {
            self.end_client(number);
        }
        let until = self.options.commands_until.map_or(NEVER, |until| Time(until.0));
        self.is_load_on &= now < until;
        self.report_fake_load();
        self.send_due_node_reports();
        self.spawn_and_poll_redis_clients();
        while self.is_load_on && self.clients.len() < self.plan.workload.client_count {
            let lifetime = self.random.u64(0..=2 * self.plan.client_lifetime.0);
            let number = self.add_client(self.plan.client_options, now + Micros(lifetime));
            self.client(number).generates_commands = true;
            self.poll_client(number)?;
        }
        let lifetime_rounds = self.plan.client_lifetime.0 / ROUND_INTERVAL.0;
        if self.is_load_on && self.random.u64(0..=lifetime_rounds) == 0 {
            return self.stop_random_client(now);
        }
        Ok(())
    }

    /// Switches the workload to a fresh key wherever a key has had too many writes of unknown outcome.
    fn rotate_keys(&mut self) {
        let new = &self.history[self.processed_record_count..];
        for record in new.iter().filter(|record| record.is_open()) {
            let count = self.unknown_write_counts.entry(record.key.clone()).or_default();
            *count += 1;
            if *count == UNKNOWN_WRITES_MAX {
                self.plan.workload.rotate_key(&record.key);
                self.plan.redis_workload.rotate_key(&record.key);
            }
        }
        self.processed_record_count = self.history.len();
    }

    fn stop_random_client(&mut self, now: Time) -> Result<(), Failure> {
        let nth = self.random.usize(0..self.clients.len());
        let mut busy = self.clients.iter_mut().filter(|(_, client)| client.generates_commands);
        let Some((&number, client)) = busy.nth(nth) else { return Ok(()) };
        client.shut_down(now, now + self.plan.client_options.request_timeout);
        self.poll_client(number)
    }

    /// Fails if a command has no outcome long after its deadline, which no server fault excuses.
    fn check_no_command_overdue(&self, now: Time) -> Result<(), Failure> {
        let timeout = self.command_time_max();
        let mut oldest =
            self.clients.values().filter_map(|client| client.pending_commands().next());
        let Some(begun) = oldest.find(|begun| begun.invoked + timeout < now) else { return Ok(()) };
        Err(self.failure("a command has no outcome long after its deadline", format!("{begun:?}")))
    }

    /// Returns the time within which every command must have an outcome. It exceeds the client's timeout, because a
    /// command resent to another group or in another session may wait along with later commands.
    fn command_time_max(&self) -> Micros {
        let bound = self.n_election_timeouts(RECOVERY_ELECTION_TIMEOUTS_MAX);
        Micros(2 * self.plan.client_options.operation_timeout.0.max(2 * bound.0) + 1_000_000)
    }

    fn add_client(&mut self, options: Options, ends_at: Time) -> u64 {
        let number = self.next_client_id;
        self.next_client_id += 1;
        let addresses = self.world.client_addresses();
        let random = self.random.fork();
        let mut client = Client::new(number, &addresses, options, random, ends_at);
        // Without the time, the client would give up its first connection at once.
        client.handle_client_event(&ClientEvent::Timer { client: number }, self.world.now());
        if self.plan.spec.limits.inline_reply_bytes_max < self.plan.spec.limits.reply_max
            && number.is_multiple_of(2)
            && self.all_groups_serve()
        {
            client.use_small_pieces();
            self.world.env.uses_small_pieces = true;
        }
        self.clients.insert(number, client);
        number
    }

    fn client(&mut self, number: u64) -> &mut Client {
        self.clients.get_mut(&number).expect("just made")
    }

    fn end_client(&mut self, number: u64) {
        if let Some(client) = self.clients.remove(&number) {
            client.terminate(&mut self.world, &mut self.history);
        }
    }

    fn n_election_timeouts(&self, count: u64) -> Micros {
        Micros(count * self.plan.spec.election_timeout.0)
    }

    /// Sends the current time and the new trace lines to the run's monitor.
    fn notify_monitor(&mut self) {
        (self.monitor.on_update)(RunProgressUpdate::Elapsed(Micros(self.world.now().0)));
        for line in self.world.take_trace() {
            (self.monitor.on_update)(RunProgressUpdate::TraceLine(line));
        }
    }

    fn failure(&self, what: &str, detail: String) -> Failure {
        let place = "the run".to_owned();
        Failure { what: what.to_owned(), place, at: Micros(self.world.now().0), detail }
    }

    fn report(mut self, seed: u64, failure: Option<Failure>) -> Report {
        self.notify_monitor();
        let mut commands = CommandCounts::default();
        for record in &self.history {
            match record.outcome {
                Outcome::Applied(_) => commands.applied += 1,
                Outcome::Rejected { .. } => commands.rejected += 1,
                Outcome::Unknown { .. } => commands.unknown += 1,
            }
        }
        Report {
            seed,
            shape: match self.calm {
                Some(settings) => format!("{}; {settings:?}", self.plan),
                None => self.plan.to_string(),
            },
            simulated: Micros(self.world.now().0),
            stormy: Micros(self.faults_stopped_at.0),
            faults: counts_by_name(&self.world.fault_totals()),
            map_changes: self.world.map_change_count(),
            slots_moved: self.world.slot_move_count(),
            commands,
            redis: self.observations.counts_by_name(),
            trace_hash: self.world.trace_hash(),
            failure,
        }
    }
}

/// Returns the non-zero fault counts by name.
fn counts_by_name(counts: &FaultCounts) -> BTreeMap<String, u64> {
    let nonzero = counts.iter().filter(|&(_, count)| count > 0);
    nonzero.map(|(fault, count)| (fault.name().to_owned(), count)).collect()
}

/// Returns when the simulation stops delaying transaction commits. Returns 0 (no delays) in calm runs, with a lasting
/// fault, with constant shard map changes, or without one-way partitions.
fn commit_delay_end_time(plan: &RunPlan, limits: &RunOptions) -> Time {
    let has_random_faults = limits.siege.is_none() && limits.map_changes.is_none() && !limits.calm;
    if !has_random_faults || limits.without.contains(Fault::OneWayCut.name()) {
        return Time(0);
    }
    Time(limits.faults_until.map_or(plan.fault_phase, |until| until.min(plan.fault_phase)).0)
}

/// Whether the run of `seed` has cross-group transactions from its start, as about one in seven does.
pub fn has_cross_group_txns(seed: u64) -> bool {
    let RunPlan { gateway_config, spec, version_upgrade_delay, .. } = RunPlan::from_seed(seed);
    gateway_config.is_some_and(|it| it.forwards_commands)
        && spec.groups > 1
        && !spec.concentrates_slots
        && version_upgrade_delay.is_none()
}

/// Whether the run of `seed` has feeds.
pub fn has_feeds(seed: u64) -> bool {
    has_gateways(seed) && RunPlan::from_seed(seed).has_feeds
}

/// Whether the run of `seed` has Redis clients.
pub fn has_gateways(seed: u64) -> bool {
    RunPlan::from_seed(seed).gateway_config.is_some()
}
