//! A calm run: nothing fails, so nothing may wait without a cause.
//!
//! The other runs accept any right reply that comes in the end, so a retry can hide a bug from them. This one fails when
//! a timeout fires, a message is sent again, or a client gets an error that invites a retry. Among near nodes it also
//! fails at a slow reply, which reveals the timers that nothing counts, such as the lease of a lock.
//!
//! The checks begin once the new cluster has settled: until then, its nodes wait for each other to start.

use sunstar_base::{Micros, NodeId};
use sunstar_wire::retries::{Repeat, RetryCounts, Timeout};

use super::{NEVER, Run};
use crate::plan::CalmSettings;
use crate::redis::TourClients;
use crate::run_report::Failure;

/// The round trips in milliseconds between three regions, in which the nodes lie in turn.
const ROUND_TRIPS_MS: [[u64; 3]; 3] = [[0, 30, 80], [30, 0, 60], [80, 60, 0]];

/// The time in which a new cluster adopts the newest version, and that in which it must have settled.
const START_TIME: Micros = Micros::from_secs(3);
const START_TIME_MAX: Micros = Micros::from_secs(60);

/// The number of moves in a run that has any.
const MOVE_COUNT: u64 = 4;

/// How long the cluster is watched after the load: longer than the lease of a transaction that was left behind.
const IDLE_TIME: Micros = Micros::from_secs(4);

/// The longest wait for a reply among near nodes: above a disk's slowest flush, and below the renewal of a wait.
const NEAR_REPLY_TIME_MAX: Micros = Micros::from_millis(400);

/// How many of the longest round trips a pipeline may take on an idle cluster, behind that of one other client.
const QUIET_ROUND_TRIPS_MAX: u64 = 40;

impl Run<'_, '_> {
    pub(super) fn run_calm(&mut self, settings: CalmSettings) -> Result<(), Failure> {
        self.world.env.has_precise_timers = true;
        self.await_first_start()?;
        if settings.is_distant {
            self.place_nodes_in_regions();
            self.run_until(self.world.now() + START_TIME)?;
        }
        RetryCounts::take();
        self.calm = Some(settings);
        self.run_calm_load(settings)?;
        self.await_pending_commands()?;
        self.await_convergence()?;
        self.run_quiet_requests()?;
        self.run_until(self.world.now() + IDLE_TIME)?;
        self.audit_retrying_clients()?;
        self.check_hashes()?;
        self.check_history()
    }

    /// In a calm run, fails if anything has waited without a cause.
    pub(super) fn check_calm(&self) -> Result<(), Failure> {
        let Some(settings) = self.calm else { return Ok(()) };
        let counts = RetryCounts::of_thread();
        if let Some(at) = counts.first_at {
            let what =
                format!("a timeout or repeat without a fault, at {}:{}", at.file(), at.line());
            let timeouts = nonzero(&Timeout::LABELS, &counts.timeouts);
            let repeats = nonzero(&Repeat::LABELS, &counts.repeats);
            return Err(
                self.failure(&what, format!("timeouts: {timeouts:?}, repeats: {repeats:?}"))
            );
        }
        if let Some(error) = &self.observations.first_transient_error {
            return Err(self.failure("a client gets an error without a fault", error.clone()));
        }
        // Between regions, the queue for a hot key has no bound that would tell it from a timer.
        if settings.is_distant { Ok(()) } else { self.check_reply_times(NEAR_REPLY_TIME_MAX) }
    }

    fn check_reply_times(&self, limit: Micros) -> Result<(), Failure> {
        let (took, command) = &self.observations.slowest_command;
        if *took > limit {
            let detail = format!("{} ms for {command}", took.0 / 1_000);
            return Err(self.failure("a reply is slow without a fault", detail));
        }
        Ok(())
    }

    /// Sends one kind of request at a time. Under load, another client's request can end a wait that has no timer.
    fn run_quiet_requests(&mut self) -> Result<(), Failure> {
        self.observations.slowest_command = Default::default();
        for position in TourClients::quiet_positions() {
            self.tour_clients.begin_quiet_request(position);
            self.await_retrying_clients()?;
        }
        self.check_reply_times(Micros::from_millis(QUIET_ROUND_TRIPS_MAX * ROUND_TRIPS_MS[0][2]))
    }

    fn await_first_start(&mut self) -> Result<(), Failure> {
        self.run_until(self.world.now() + START_TIME)?;
        let has_started = |run: &Self| run.world.has_settled() && run.world.merges_all_lanes();
        self.run_while(self.world.now() + START_TIME_MAX, |run| !has_started(run))?;
        if has_started(self) {
            return Ok(());
        }
        Err(self.failure("a new cluster does not settle", self.world.describe_replicas()))
    }

    fn place_nodes_in_regions(&mut self) {
        let regions =
            (0..ROUND_TRIPS_MS.len()).cycle().skip(self.random.usize(..ROUND_TRIPS_MS.len()));
        let nodes: Vec<(NodeId, usize)> = self.world.members().into_iter().zip(regions).collect();
        for &(one, here) in &nodes {
            for &(other, there) in &nodes {
                let round_trip = Micros::from_millis(ROUND_TRIPS_MS[here][there]);
                self.world.env.network.set_round_trip(one, other, round_trip);
            }
        }
    }

    fn run_calm_load(&mut self, settings: CalmSettings) -> Result<(), Failure> {
        self.add_retrying_clients();
        self.tour_clients =
            TourClients::new(&mut self.next_client_id, &mut self.random, &mut self.world);
        // The trials of limits ask for errors, and reports of load would spread gathered keys.
        (self.limit_tester.has_stopped, self.limit_tester.has_begun) = (true, true);
        self.next_load_report_at = NEVER;
        self.is_load_on = true;
        for _ in 0..MOVE_COUNT {
            if settings.has_moves {
                self.world.move_slots_with_keys();
            }
            self.run_until(self.world.now() + Micros(self.plan.fault_phase.0 / MOVE_COUNT))?;
        }
        Ok(())
    }
}

fn nonzero(labels: &[&'static str], counts: &[u64]) -> Vec<(&'static str, u64)> {
    labels.iter().copied().zip(counts.iter().copied()).filter(|&(_, count)| count > 0).collect()
}
