//! One seed's run: what it does, one phase after another, and what it demands.
//!
//! ```text
//!   storm ─────────── heal ── probe ─────── calm ─────── drain ─────── settle ─── judge
//!   clients, faults   faults  each group    clients go   no more      all the    final reads,
//!                     stop    writes in     on           commands     same       equal states,
//!                             time                                    state      the history
//! ```
//!
//! Where there are transactions across groups, they go on for a while on the settled cluster, under `ambushes`.
//!
//! Safety is watched all the time: by the asserts of what runs, by the world after each turn, by clients
//! with every outcome, and by the history in the end. A siege demands service while its fault lasts. Afterwards:
//! within ten election timeouts each group takes a write, every command gets an outcome, and in the end all
//! replicas hold the same, and every slot is where the newest shard map has it.

mod besieged;
mod ending;
mod leaving;
mod memory;
mod redis;
mod spreading;
mod supervision;
mod trials;

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Options;
use sunstar_history::Outcome;

use self::spreading::Spreading;
use self::supervision::Supervision;
use self::trials::{TAGS, Tester};
use super::client::{Client, Records};
use super::faults::{Fault, Tally};
use super::plan::Plan;
use super::redis::{Bank, Collections, Leavers, Ledger, RedisClient, Relay, Samplers, Scripts};
use super::siege::{Besieger, Siege};
use super::verdict::{Commands, Failure, Limits, Report};
use super::workload::OPEN_WRITES_MAX;
use super::world::{Happened, World};

/// What a run tells while it goes on.
#[derive(Debug)]
pub enum Seen {
    /// So far it is, in its own time.
    Moment(Micros),
    /// Something happened.
    Line(String),
}

/// Who watches a run.
pub struct Watch<'a> {
    /// Whether lines are wanted: they cost time.
    pub lines: bool,
    /// Told of everything.
    pub see: &'a mut dyn FnMut(Seen),
}

/// Runs what `seed` chooses, within `limits`.
///
/// # Panics
/// If what is simulated panics: its own asserts are part of what is checked. Whoever calls this catches it.
pub fn run(seed: u64, limits: &Limits, watch: &mut Watch<'_>) -> Report {
    sunstar_lua::close_interpreters();
    if limits.lives {
        return crate::lives::run(seed, limits, watch);
    }
    let limits = &Limits { siege: limits.siege.map(|kind| kind.of(seed)), ..limits.clone() };
    let mut plan = limits.siege.map_or_else(|| Plan::of(seed), |kind| Plan::of_siege(seed, kind));
    if let Some(changes) = limits.map_changes {
        plan.stretch(changes);
    }
    if limits.spreading {
        plan.make_spreading();
    }
    if limits.supervised {
        plan.make_supervised();
    }
    if let Some(groups) = limits.groups {
        plan.spread_over(groups);
    }
    if limits.sparse {
        plan.shape.make_sparse();
    }
    let mut run = Run::new(seed, plan, limits, watch);
    let failure = run.all_phases().err();
    run.report(seed, failure)
}

struct Run<'a, 'b> {
    plan: Plan,
    limits: &'a Limits,
    watch: &'a mut Watch<'b>,
    world: World,
    clients: VecMap<u64, Client>,
    redis_clients: VecMap<u64, RedisClient>,
    collections: Collections,
    leavers: Leavers,
    scripts: Option<Scripts>,
    bank: Bank,
    relay: Relay,
    samplers: Samplers,
    spreading: Spreading,
    supervision: Supervision,
    /// The mean pause of tellers, while they alone are busy.
    tellers_pause_us: Option<u64>,
    tester: Tester,
    ledger: Ledger,
    /// Of the next client; zero is the run itself.
    next_client: u64,
    /// Whether clients begin commands by themselves, and new ones come for those that went.
    busy: bool,
    records: Records,
    /// Of `records`, those that `open_writes` counts.
    counted: usize,
    /// Writes of unknown outcome, by key.
    open_writes: BTreeMap<Vec<u8>, usize>,
    /// Of clients' lives.
    random: fastrand::Rng,
    /// When faults stopped.
    healed: Time,
    /// While a siege lasts.
    besieger: Option<Besieger>,
}

/// The run itself, among those who have timers.
const RUN: u64 = 0;

/// Whose connections send the trials of Redis clients.
const TESTER: u64 = 1;

/// When those end who are ended by the run.
const NEVER: Time = Time(u64::MAX / 2);

/// How often the run looks after its clients.
const ROUND: Micros = Micros::from_millis(200);

/// A group with a healthy majority takes a write within so many election timeouts of the last fault.
const LIVE_WITHIN: u64 = 10;

impl<'a, 'b> Run<'a, 'b> {
    fn new(seed: u64, plan: Plan, limits: &'a Limits, watch: &'a mut Watch<'b>) -> Self {
        let mut world = World::new(seed, plan.shape.clone());
        world.out.gateways = plan.gateways;
        world.out.ambushes.end = end_of_ambushes(&plan, limits);
        world.name_slots(plan.habits.keys().chain(plan.redis_habits.keys()).map(Slot::of_key));
        world.name_slots(TAGS.map(|tag| Slot::of_key(tag.as_bytes())));
        if let Some(after) = plan.upgrade_after {
            world.upgrade_in(after);
        }
        if limits.supervised {
            world.leave_disks_to_the_cluster(&limits.without);
        }
        if watch.lines {
            world.begin_trace();
        }
        Self {
            plan,
            limits,
            watch,
            world,
            clients: VecMap::new(),
            redis_clients: VecMap::new(),
            collections: Collections::default(),
            leavers: Leavers::default(),
            scripts: None,
            bank: Bank::default(),
            relay: Relay::default(),
            samplers: Samplers::default(),
            spreading: Spreading::default(),
            supervision: Supervision::default(),
            tellers_pause_us: None,
            tester: Tester::new(TESTER, fastrand::Rng::with_seed(seed ^ 0x7472_6961_6c73)),
            ledger: Ledger::default(),
            next_client: TESTER + 1,
            busy: false,
            records: Records::new(),
            counted: 0,
            open_writes: BTreeMap::new(),
            random: fastrand::Rng::with_seed(seed ^ 0x006c_6976_6573),
            healed: Time(0),
            besieger: None,
        }
    }

    fn all_phases(&mut self) -> Result<(), Failure> {
        self.add_patient_clients();
        match self.limits.siege {
            Some(kind) => self.siege(kind)?,
            None => self.storm()?,
        }
        if self.limits.siege == Some(Siege::Loss) {
            self.drain()?;
            return self.judge();
        }
        self.check_hashes()?;
        self.unload()?;
        self.probe()?;
        self.drain()?;
        self.settle()?;
        self.check_voters()?;
        self.probe_redis()?;
        self.ambush_tellers()?;
        self.audit_patient_clients()?;
        self.let_redis_clients_leave()?;
        self.audit_trials()?;
        self.fill_memory()?;
        self.check_hashes()?;
        self.judge()
    }

    /// Clients and faults.
    fn storm(&mut self) -> Result<(), Failure> {
        let stormy = Time(self.plan.stormy.0);
        let faults = self.limits.faults_until.map_or(stormy, |until| Time(until.0).min(stormy));
        self.busy = true;
        if let Some(changes) = self.limits.map_changes {
            self.world.begin_upheaval(&self.limits.without);
            let under_way = |run: &Self| run.world.map_changes() < changes;
            self.go_on_while(faults, under_way)?;
        } else {
            self.world.begin_storm(&self.limits.without);
            self.go_on_until(faults)?;
        }
        self.world.heal();
        self.healed = self.world.now();
        if self.limits.map_changes.is_some() {
            return Ok(());
        }
        self.go_on_until(stormy)
    }

    fn go_on_until(&mut self, until: Time) -> Result<(), Failure> {
        self.go_on_while(until, |_| true)
    }

    /// Lets the world go on, until then or as long as `more` says.
    fn go_on_while(&mut self, until: Time, more: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        self.look_after_clients()?;
        while self.world.now() < until && more(self) {
            let round = (self.world.now() + ROUND).min(until);
            self.world.set_timer(RUN, round);
            while self.world.now() < round {
                let happened = self.world.step();
                if self.watch.lines {
                    self.tell();
                }
                if let Some(happened) = happened {
                    self.handle(&happened)?;
                }
                if let Some(besieger) = &mut self.besieger {
                    besieger.go_on(&mut self.world);
                }
            }
            if self.besieger.is_some() {
                self.demand_service()?;
            }
            self.look_after_clients()?;
            self.look_after_trials()?;
            self.check_overdraft()?;
            self.tell();
        }
        Ok(())
    }

    fn handle(&mut self, happened: &Happened) -> Result<(), Failure> {
        let now = self.world.now();
        let number = happened.client();
        let Some(client) = self.clients.get_mut(&number) else {
            return self.handle_redis(number, happened);
        };
        client.handle(happened, now);
        if client.has_ended(now) {
            self.end_client(number);
            return Ok(());
        }
        self.serve(number)
    }

    /// Lets a client do what it wants to do now.
    fn serve(&mut self, number: u64) -> Result<(), Failure> {
        let Some(client) = self.clients.get_mut(&number) else { return Ok(()) };
        let habits = self.busy.then_some(&self.plan.habits);
        client.serve(habits, &mut self.world, &mut self.records)?;
        self.hear_native_trials(number)
    }

    /// Ends clients whose time has come, and has others take their place.
    fn look_after_clients(&mut self) -> Result<(), Failure> {
        let now = self.world.now();
        self.refuse_overdue(now)?;
        self.renew_keys();
        let ended = |(&number, client): (&u64, &Client)| client.has_ended(now).then_some(number);
        let ended: Vec<u64> = self.clients.iter().filter_map(ended).collect();
        for number in ended {
            self.end_client(number);
        }
        let until = self.limits.commands_until.map_or(NEVER, |until| Time(until.0));
        self.busy &= now < until;
        self.look_after_spreading();
        self.look_after_supervision();
        self.look_after_redis_clients();
        while self.busy && self.clients.len() < self.plan.habits.clients {
            let lifetime = self.random.u64(0..=2 * self.plan.lifetime.0);
            let number = self.add_client(self.plan.options, now + Micros(lifetime));
            self.client(number).becomes_busy();
            self.serve(number)?;
        }
        if self.busy && self.random.u64(0..=self.plan.lifetime.0 / ROUND.0) == 0 {
            return self.one_leaves(now);
        }
        Ok(())
    }

    /// Keys that were given too many writes of unknown outcome are given no more.
    fn renew_keys(&mut self) {
        let new = &self.records[self.counted..];
        for record in new.iter().filter(|record| record.is_open()) {
            let count = self.open_writes.entry(record.key.clone()).or_default();
            *count += 1;
            if *count == OPEN_WRITES_MAX {
                self.plan.habits.renew(&record.key);
                self.plan.redis_habits.renew(&record.key);
            }
        }
        self.counted = self.records.len();
    }

    /// A client closes its sessions and goes.
    fn one_leaves(&mut self, now: Time) -> Result<(), Failure> {
        let nth = self.random.usize(0..self.clients.len());
        let mut busy = self.clients.iter_mut().filter(|(_, client)| client.is_busy());
        let Some((&number, client)) = busy.nth(nth) else { return Ok(()) };
        client.leave(now, now + self.plan.options.request_timeout);
        self.serve(number)
    }

    /// No command goes without an outcome for ever, whatever happens to servers.
    fn refuse_overdue(&self, now: Time) -> Result<(), Failure> {
        let patience = self.patience();
        let oldest = self.clients.values().filter_map(|client| client.outstanding().next());
        match oldest.into_iter().find(|begun| begun.invoked + patience < now) {
            None => Ok(()),
            Some(begun) => {
                let detail = format!("{begun:?}");
                Err(self.failure("a command has no outcome long after its deadline", detail))
            }
        }
    }

    /// So long a command may take: what is sent to another group or in another session may wait with
    /// later ones.
    fn patience(&self) -> Micros {
        let bound = self.times_election_timeout(LIVE_WITHIN);
        Micros(2 * self.plan.options.operation_timeout.0.max(2 * bound.0) + 1_000_000)
    }

    fn add_client(&mut self, options: Options, ends_at: Time) -> u64 {
        let number = self.next_client;
        self.next_client += 1;
        let addresses = self.world.addresses();
        let random = self.random.fork();
        let mut client = Client::new(number, &addresses, options, random, ends_at);
        if self.plan.shape.limits.inline_reply_max < self.plan.shape.limits.reply_max
            && number.is_multiple_of(2)
            && self.all_groups_undo_calls()
        {
            client.shrink_pieces();
            self.world.out.shrinks_pieces = true;
        }
        self.clients.insert(number, client);
        number
    }

    fn client(&mut self, number: u64) -> &mut Client {
        self.clients.get_mut(&number).expect("just made")
    }

    fn end_client(&mut self, number: u64) {
        if let Some(client) = self.clients.remove(&number) {
            client.die(&mut self.world, &mut self.records);
        }
    }

    fn times_election_timeout(&self, count: u64) -> Micros {
        Micros(count * self.plan.shape.election_timeout.0)
    }

    /// Tells who watches how far it is, and what happened.
    fn tell(&mut self) {
        (self.watch.see)(Seen::Moment(Micros(self.world.now().0)));
        for line in self.world.take_trace() {
            (self.watch.see)(Seen::Line(line));
        }
    }

    fn failure(&self, what: &str, detail: String) -> Failure {
        let place = "the run".to_owned();
        Failure { what: what.to_owned(), place, at: Micros(self.world.now().0), detail }
    }

    fn report(mut self, seed: u64, failure: Option<Failure>) -> Report {
        self.tell();
        let mut commands = Commands::default();
        for record in &self.records {
            match record.outcome {
                Outcome::Applied(_) => commands.applied += 1,
                Outcome::Rejected { .. } => commands.rejected += 1,
                Outcome::Unknown { .. } => commands.unknown += 1,
            }
        }
        Report {
            seed,
            shape: self.plan.to_string(),
            simulated: Micros(self.world.now().0),
            stormy: Micros(self.healed.0),
            faults: counts(&self.world.faults()),
            map_changes: self.world.map_changes(),
            slots_moved: self.world.slots_moved(),
            commands,
            redis: self
                .ledger
                .events
                .iter()
                .map(|(&kind, &count)| (kind.to_owned(), count))
                .collect(),
            trace_hash: self.world.trace_hash(),
            failure,
        }
    }
}

/// Of the kinds that happened, by name.
fn counts(tally: &Tally) -> BTreeMap<String, u64> {
    let happened = tally.iter().filter(|&(_, count)| count > 0);
    happened.map(|(fault, count)| (fault.name().to_owned(), count)).collect()
}

/// They are part of ordinary storms, and count as one-way cuts where a run is to go without those.
fn end_of_ambushes(plan: &Plan, limits: &Limits) -> Time {
    let is_storm = limits.siege.is_none() && limits.map_changes.is_none();
    if !is_storm || limits.without.contains(Fault::OneWayCut.name()) {
        return Time(0);
    }
    Time(limits.faults_until.map_or(plan.stormy, |until| until.min(plan.stormy)).0)
}

/// Whether the storm of `seed` has transactions across groups from its start, as about one in seven has.
pub fn crosses_groups(seed: u64) -> bool {
    let Plan { gateways, shape, upgrade_after, .. } = Plan::of(seed);
    gateways.is_some_and(|it| it.forward)
        && shape.groups > 1
        && !shape.gathers
        && upgrade_after.is_none()
}

/// Whether the run of `seed` has Redis clients.
pub fn has_gateways(seed: u64) -> bool {
    Plan::of(seed).gateways.is_some()
}
