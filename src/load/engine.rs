//! The benchmark's event loop, which keeps commands in flight and collects their replies.

use hdrhistogram::Histogram;
use sunstar_base::{Micros, Time};
use sunstar_cli::ports::{WRONG_PROTOCOL_PROBE_DELAY, describe_wrong_ports};
use sunstar_client::blocking::{Clock, Sockets};
use sunstar_client::{Completion, Outcome};

use super::client::{Client, CommandResult};
use super::data_types::{CommandKind, DataTypeWorkload};
use super::generator::{CommandGenerator, CommandPlan};
use super::options::{LoadError, LoadOptions, Protocol};
use super::recorder::Recorder;
use super::report::{Progress, Report};
use super::{capped_sleep_time, process_cpu_time, to_seconds};

pub(super) struct BenchmarkRunner<'a, C> {
    options: &'a LoadOptions,
    clock: Clock,
    sockets: Sockets,
    clients: Vec<ClientState<C>>,
    generator: CommandGenerator,
    /// Whether the native client's results hold RESP replies, which may be errors.
    are_results_resp_encoded: bool,
    /// The in-flight commands, indexed by the ID (ticket) with which each was submitted.
    pending_commands: Vec<PendingCommand>,
    /// The indexes of the in-flight command table that are unused.
    free_command_indexes: Vec<u32>,
    in_flight: usize,
    /// The client that gets the next open-loop command, in round-robin order.
    next_client: usize,
    /// The end of the warm-up. Commands that started earlier are not counted.
    warmup_end: Time,
    stats: RunStats,
    recorder: Option<Recorder>,
}

struct ClientState<C> {
    client: C,
    in_flight: usize,
    in_flight_max: usize,
}

#[derive(Clone, Copy, Debug)]
struct PendingCommand {
    plan: CommandPlan,
    /// When the command started or, in an open loop, was scheduled to start.
    started_at: Time,
}

struct RunStats {
    succeeded_ops: u64,
    reads: u64,
    /// The number of commands started in open-loop (fixed-rate) mode.
    started_commands: u64,
    errors: u64,
    unknown_outcomes: u64,
    first_failure: Option<String>,
    /// When the last reply arrived for a command that is included in the statistics.
    last_reply_at: Time,
    /// The latencies since the last progress report.
    recent_latencies: Histogram<u64>,
    /// The latencies up to the last progress report.
    earlier_latencies: Histogram<u64>,
}

impl<'a, C: Client> BenchmarkRunner<'a, C> {
    pub(super) fn connect(
        options: &'a LoadOptions,
        type_workload: Option<DataTypeWorkload>,
    ) -> Result<Self, LoadError> {
        let mut clients = Vec::with_capacity(options.connections);
        for number in 0..options.connections {
            let rest = usize::from(number < options.in_flight % options.connections);
            let in_flight_max = options.in_flight / options.connections + rest;
            let client = C::new(options, number);
            clients.push(ClientState { client, in_flight: 0, in_flight_max });
        }
        let plan = CommandGenerator::new(options, type_workload).plan_preload_write(0);
        let unused = PendingCommand { plan, started_at: Time(0) };
        let ticket_count = u32::try_from(options.in_flight).expect("checked: 10 million at most");
        let clock = Clock::new();
        let create_recorder = |path| Recorder::create(path, options.in_flight, &clock);
        let recorder = options.history_path.as_deref().map(create_recorder).transpose()?;
        let mut engine = Self {
            options,
            clock,
            sockets: Sockets::with_access(options.auth_and_tls.clone())?,
            clients,
            generator: CommandGenerator::new(options, type_workload),
            are_results_resp_encoded: type_workload.is_some()
                && options.protocol == Protocol::Native,
            pending_commands: vec![unused; options.in_flight],
            free_command_indexes: (0..ticket_count).rev().collect(),
            in_flight: 0,
            next_client: 0,
            warmup_end: Time(u64::MAX),
            stats: RunStats::new(),
            recorder,
        };
        engine.await_servers()?;
        Ok(engine)
    }

    fn await_servers(&mut self) -> Result<(), LoadError> {
        let LoadOptions { targets, protocol, auth_and_tls, client_options, .. } = self.options;
        let unreachable = |waited: Micros, server_error: Option<&str>| LoadError::Unreachable {
            targets: targets.join(", "),
            seconds: waited.0 / 1_000_000,
            protocol: *protocol,
            complaint: server_error.map_or_default(|words| format!(" ({words})")),
        };
        let until = self.clock.now() + client_options.operation_timeout;
        let mut doubt_at = Some(self.clock.now() + WRONG_PROTOCOL_PROBE_DELAY);
        while let Some(waiting) = self.clients.iter().find(|state| !state.client.is_ready()) {
            if let Some(reason) = waiting.client.refusal() {
                return Err(LoadError::Refused(reason.to_owned()));
            }
            let (now, server_error) = (self.clock.now(), waiting.client.complaint());
            if now >= until {
                return Err(unreachable(client_options.operation_timeout, server_error));
            }
            if doubt_at.take_if(|at| now >= *at).is_some() {
                let wrong =
                    describe_wrong_ports(targets, *protocol != Protocol::Native, auth_and_tls);
                let no_cluster = server_error.filter(|it| it.contains("cluster support disabled"));
                if let Some(cause) = wrong.as_deref().or(no_cluster) {
                    return Err(unreachable(WRONG_PROTOCOL_PROBE_DELAY, Some(cause)));
                }
            }
            self.poll_once(until);
        }
        Ok(())
    }

    /// Writes every key before the measurement starts.
    pub(super) fn preload(&mut self) {
        let (mut next, count) = (0, self.generator.preload_write_count());
        while next < count || self.in_flight > 0 {
            let now = self.clock.now();
            for position in 0..self.clients.len() {
                while next < count && self.has_capacity(position) {
                    let choice = self.generator.plan_preload_write(next);
                    self.start_command(position, choice, now, now);
                    next += 1;
                }
            }
            self.poll_once(Time(u64::MAX));
        }
    }

    /// Runs for the configured duration, or until `keep_running` returns false, and returns the report.
    pub(super) fn run_benchmark(
        mut self,
        keep_running: &mut dyn FnMut(Progress) -> bool,
    ) -> Result<Report, LoadError> {
        let start = self.clock.now();
        self.warmup_end = start + self.options.warmup;
        let mut end = self.warmup_end + self.options.duration;
        let next_report_at = start + SECOND;
        let mut timer =
            ProgressTimer { next_report_at, last_report_at: start, ops_at_last_report: 0 };
        let mut cpu_before = None;
        let mut intended = start;
        while self.clock.now() < end || self.in_flight > 0 || intended < end {
            let now = self.clock.now();
            if now >= self.warmup_end && cpu_before.is_none() {
                cpu_before = Some(process_cpu_time());
            }
            let wake = match self.options.rate {
                Some(rate) => self.fill_open_loop(now, end, rate, start, &mut intended),
                None => self.fill_closed_loop(now, end, &mut intended),
            };
            self.poll_once(wake.min(timer.next_report_at));
            if self.clock.now() >= timer.next_report_at
                && !keep_running(self.progress_report(start, &mut timer))
            {
                end = end.min(self.clock.now());
                // When stopped early, a fixed-rate run that is behind schedule drops the commands that it has not started.
                intended = end;
            }
        }
        let cpu = process_cpu_time().0 - cpu_before.unwrap_or_default().0;
        let report = self.final_report(end, Micros(cpu));
        let now = self.clock.now();
        let recorded = self.recorder.take().map_or(Ok(()), |recorder| recorder.finish(now));
        self.shut_down();
        recorded.map(|()| report)
    }

    /// Tops up every client to its in-flight limit until `end`. Returns the next wake-up time.
    fn fill_closed_loop(&mut self, now: Time, end: Time, intended: &mut Time) -> Time {
        *intended = end;
        if now >= end {
            return Time(u64::MAX);
        }
        for position in 0..self.clients.len() {
            while self.has_capacity(position) {
                let choice = self.generator.plan_next_command();
                self.start_command(position, choice, now, now);
            }
        }
        end
    }

    /// Starts all commands that are due, up to the in-flight limit, and returns when the next is due. A delayed
    /// command's latency still counts from its scheduled start.
    fn fill_open_loop(
        &mut self,
        now: Time,
        end: Time,
        rate: u64,
        start: Time,
        intended: &mut Time,
    ) -> Time {
        while *intended <= now && *intended < end {
            let Some(position) = self.next_free_client() else { return Time(u64::MAX) };
            let choice = self.generator.plan_next_command();
            self.start_command(position, choice, *intended, now);
            self.stats.started_commands += 1;
            *intended = start + Micros(self.stats.started_commands * 1_000_000 / rate);
        }
        if *intended < end { *intended } else { Time(u64::MAX) }
    }

    fn has_capacity(&self, position: usize) -> bool {
        let client = &self.clients[position];
        client.in_flight < client.in_flight_max
    }

    /// Returns the next client, in round-robin order, that is below its in-flight limit.
    fn next_free_client(&mut self) -> Option<usize> {
        for _ in 0..self.clients.len() {
            let position = self.next_client;
            self.next_client = (position + 1) % self.clients.len();
            if self.has_capacity(position) {
                return Some(position);
            }
        }
        None
    }

    fn start_command(&mut self, position: usize, plan: CommandPlan, started_at: Time, now: Time) {
        let ticket_id = self.free_command_indexes.pop().expect("shares add up to the slots");
        self.pending_commands[ticket_id as usize] = PendingCommand { plan, started_at };
        let state = &mut self.clients[position];
        state.in_flight += 1;
        self.in_flight += 1;
        let ticket = u64::from(ticket_id);
        let recorder = &mut self.recorder;
        self.generator.build_and_submit(plan, |command| {
            if let Some(recorder) = recorder {
                recorder.record_start(ticket, position as u64, &command, now);
            }
            state.client.submit(now, ticket, command);
        });
    }

    /// Runs one event-loop iteration: sends, waits for I/O or `until`, and collects replies.
    fn poll_once(&mut self, mut until: Time) {
        let now = self.clock.now();
        let mut answered = false;
        for (owner, ClientState { client, .. }) in self.clients.iter_mut().enumerate() {
            self.sockets.perform(owner, client, now);
            answered |= client.has_ended();
            until = until.min(client.deadline().unwrap_or(until));
        }
        self.sockets.wait(Some(if answered { Micros(0) } else { capped_sleep_time(now, until) }));
        let now = self.clock.now();
        while let Some(ready) = self.sockets.take_ready() {
            self.sockets.handle(ready, &mut self.clients[ready.owner].client, now);
        }
        for position in 0..self.clients.len() {
            self.clients[position].client.handle_timeout(now);
            self.collect_results(position, now);
        }
    }

    fn collect_results(&mut self, position: usize, now: Time) {
        let state = &mut self.clients[position];
        // Reread the clock, so that the history file never records a reply as received earlier than it was.
        let taken = self.recorder.as_ref().map(|_| self.clock.now());
        while let Some(ended) = state.client.take_ended() {
            let ended = match ended {
                CommandResult::Completed(Completion {
                    ticket,
                    outcome: Outcome::Applied(it),
                    ..
                }) if self.are_results_resp_encoded => CommandResult::from_reply(ticket, it.value),
                ended => ended,
            };
            if let (Some(recorder), Some(taken)) = (&mut self.recorder, taken) {
                recorder.record_result(&ended, taken);
            }
            let index = u32::try_from(ended.ticket()).expect("a place in slots");
            let slot = self.pending_commands[index as usize];
            self.free_command_indexes.push(index);
            state.in_flight -= 1;
            self.in_flight -= 1;
            if let CommandResult::Completed(completion) = &ended
                && let Outcome::Applied(applied) = &completion.outcome
            {
                self.generator.handle_reply(slot.plan, applied);
            }
            if slot.started_at >= self.warmup_end {
                self.stats.record_result(&slot, &ended, now);
            } else {
                self.stats.count_if_failed(&ended);
            }
        }
    }

    fn progress_report(&mut self, start: Time, timer: &mut ProgressTimer) -> Progress {
        let now = self.clock.now();
        let stats = &mut self.stats;
        let span = to_seconds(now.since(timer.last_report_at));
        let progress = Progress {
            elapsed_s: to_seconds(now.since(start)),
            ops_per_s: per_second(stats.succeeded_ops - timer.ops_at_last_report, span),
            p50_us: stats.recent_latencies.value_at_quantile(0.5),
            p99_us: stats.recent_latencies.value_at_quantile(0.99),
            errors: stats.errors,
            unknown: stats.unknown_outcomes,
            in_flight: self.in_flight,
            warmup: now < self.warmup_end,
        };
        stats.merge_recent_latencies();
        let next_report_at = timer.next_report_at + SECOND;
        *timer = ProgressTimer {
            next_report_at,
            last_report_at: now,
            ops_at_last_report: stats.succeeded_ops,
        };
        progress
    }

    fn final_report(&mut self, end: Time, cpu: Micros) -> Report {
        self.stats.merge_recent_latencies();
        let stats = &mut self.stats;
        let latencies = std::mem::replace(&mut stats.earlier_latencies, latency_histogram());
        let span = to_seconds(stats.last_reply_at.max(end).since(self.warmup_end));
        let counters = || self.clients.iter().map(|state| state.client.counters());
        Report {
            r#loop: if self.options.rate.is_some() { "open" } else { "closed" },
            protocol: self.options.protocol.name(),
            nodes: self.clients[0].client.server_count(),
            ops: stats.succeeded_ops,
            ops_per_s: per_second(stats.succeeded_ops, span),
            p50_us: latencies.value_at_quantile(0.5),
            p99_us: latencies.value_at_quantile(0.99),
            p999_us: latencies.value_at_quantile(0.999),
            max_us: latencies.max(),
            errors: stats.errors,
            unknown: stats.unknown_outcomes,
            reads: stats.reads,
            writes: stats.succeeded_ops - stats.reads,
            cpu_s: to_seconds(cpu),
            duration_s: span,
            frames_repeated: counters().map(|counters| counters.frames_repeated).sum(),
            connections_lost: counters().map(|counters| counters.connections_lost).sum(),
            first_failure: stats.first_failure.take(),
            latencies,
        }
    }

    /// Closes the clients' sessions, waiting briefly for confirmation.
    fn shut_down(mut self) {
        let until = self.clock.now() + SHUTDOWN_TIMEOUT;
        for state in &mut self.clients {
            state.client.shut_down(self.clock.now());
        }
        while self.clock.now() < until && !self.clients.iter().all(|it| it.client.is_closed()) {
            self.poll_once(until);
        }
    }
}

/// When the next progress report is due, and the time and command count of the last one.
struct ProgressTimer {
    next_report_at: Time,
    last_report_at: Time,
    ops_at_last_report: u64,
}

const SECOND: Micros = Micros::from_secs(1);

/// How long to wait for sessions to close at the end of a run.
const SHUTDOWN_TIMEOUT: Micros = Micros::from_millis(500);

impl RunStats {
    fn new() -> Self {
        Self {
            succeeded_ops: 0,
            reads: 0,
            started_commands: 0,
            errors: 0,
            unknown_outcomes: 0,
            first_failure: None,
            last_reply_at: Time(0),
            recent_latencies: latency_histogram(),
            earlier_latencies: latency_histogram(),
        }
    }

    fn record_result(&mut self, slot: &PendingCommand, ended: &CommandResult<'_>, now: Time) {
        self.last_reply_at = now;
        if self.count_if_failed(ended) {
            return;
        }
        self.succeeded_ops += 1;
        self.reads += u64::from(slot.plan.kind == CommandKind::Get);
        self.recent_latencies.saturating_record(now.since(slot.started_at).0);
    }

    /// Counts the command if it failed, and returns whether it did.
    fn count_if_failed(&mut self, ended: &CommandResult<'_>) -> bool {
        let (count, failure) = match ended {
            CommandResult::Completed(completion) => match &completion.outcome {
                Outcome::Applied(_) => return false,
                Outcome::Rejected(reason) => (&mut self.errors, format!("rejected: {reason}")),
                Outcome::Unknown(doubt) => {
                    (&mut self.unknown_outcomes, format!("outcome unknown: {doubt}"))
                }
            },
            CommandResult::ErrorReply { message, .. } => {
                (&mut self.errors, format!("rejected: {message}"))
            }
        };
        *count += 1;
        self.first_failure.get_or_insert(failure);
        true
    }

    fn merge_recent_latencies(&mut self) {
        self.earlier_latencies.add(&self.recent_latencies).expect("both have the same bounds");
        self.recent_latencies.reset();
    }
}

/// Creates a latency histogram in microseconds, up to ten minutes, with three significant digits.
fn latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 600_000_000, 3).expect("sound bounds")
}

#[expect(clippy::cast_precision_loss, reason = "counts of a load fit 52 bits")]
fn per_second(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { count as f64 / seconds } else { 0.0 }
}
