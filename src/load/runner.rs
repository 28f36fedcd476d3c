//! A load's threads, as the calling thread directs them. They share nothing, and report by messages.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, Scope};
use std::time::Duration;

use sunstar_base::{Micros, Time};
use sunstar_client::blocking::Clock;
use sunstar_client::core::Core;
use sunstar_history::Record;

use super::client::Client;
use super::engine::{Engine, Interval, Order, Setup};
use super::generator::Generator;
use super::interval_log::IntervalLog;
use super::keys::Keys;
use super::limit::{self, Observed};
use super::nodes::{self, NodeUse};
use super::options::{LoadError, LoadOptions, Protocol};
use super::recorder::{HistoryFile, create_history};
use super::report::{Phase, Progress, Report, ratio, seconds};
use super::resp::RespClient;
use super::schedule::Task;
use super::tally::Tally;
use super::workload::Mix;

/// Gets the progress once a second, and `None` in between. It ends the task by returning false.
pub(super) type Observer<'a> = &'a mut dyn FnMut(Option<Progress>) -> bool;

/// How often an [`Observer`] is asked.
const OBSERVER_PERIOD: Duration = Duration::from_millis(50);

/// Connected clients, which can run one task after another.
pub(super) struct Runner<'a> {
    setup: Setup<'a>,
    threads: Vec<(Sender<Order>, Receiver<Interval>)>,
    /// The admin ports that answer.
    admin_addresses: Vec<String>,
    history: Option<HistoryFile>,
    interval_log: Option<IntervalLog>,
    /// What no report has had yet.
    tally: Tally,
    has_filled: bool,
}

impl Runner<'_> {
    /// Connects, calls `body`, and disconnects.
    pub(super) fn with<R>(
        options: &LoadOptions,
        body: impl FnOnce(&mut Runner<'_>) -> R,
    ) -> Result<R, LoadError> {
        options.check()?;
        let mix = Mix::new(options)?;
        let keys = Keys::new(options, mix.key_letter);
        let setup = Setup { options, mix: &mix, keys: &keys, clock: Clock::new() };
        let history = options.history_path.as_deref().map(create_history).transpose();
        let interval_log =
            options.interval_log_path.as_deref().map(IntervalLog::create).transpose();
        thread::scope(|scope| {
            let mut runner = Runner {
                setup,
                threads: Vec::new(),
                admin_addresses: Vec::new(),
                history: history.map_err(history_error(options))?,
                interval_log: interval_log.map_err(interval_log_error(options))?,
                tally: Tally::new(mix.templates.len()),
                has_filled: false,
            };
            match options.protocol {
                Protocol::Native => runner.connect::<Core>(scope, setup),
                Protocol::Resp | Protocol::RespCluster => {
                    runner.connect::<RespClient>(scope, setup)
                }
            }?;
            runner.admin_addresses = nodes::find_admin_ports(options);
            Ok(body(&mut runner))
        })
    }

    fn connect<'scope, C: Client>(
        &mut self,
        scope: &'scope Scope<'scope, '_>,
        setup: Setup<'scope>,
    ) -> Result<(), LoadError> {
        let (ready, all_ready) = channel();
        for number in 0..setup.options.threads {
            let ((to_thread, orders), (intervals, from_thread)) = (channel(), channel());
            let ready = ready.clone();
            let run = move || match Engine::<C>::connect(setup, number) {
                Ok(engine) => {
                    _ = ready.send(Ok(()));
                    drop(ready);
                    engine.serve(&orders, &intervals);
                }
                Err(error) => _ = ready.send(Err(error)),
            };
            thread::Builder::new().name(format!("load-{number}")).spawn_scoped(scope, run)?;
            self.threads.push((to_thread, from_thread));
        }
        drop(ready);
        all_ready.iter().collect()
    }

    pub(super) const fn reads_metrics(&self) -> bool {
        !self.admin_addresses.is_empty()
    }

    /// Runs an open loop at `rate`, or else a closed one. The first run makes the keys that its reads need.
    pub(super) fn measure(
        &mut self,
        rate: Option<u64>,
        observer: Observer<'_>,
    ) -> Result<Report, LoadError> {
        let Setup { options, mix, keys, clock } = self.setup;
        let mut stopped_at = None;
        if !std::mem::replace(&mut self.has_filled, true) && !mix.fillers.is_empty() {
            let rounds = mix.fillers.len() as u64 * u64::from(mix.filled_elements);
            stopped_at = self.perform(Task::Fill(keys.count().saturating_mul(rounds)), observer)?;
        }
        let start = clock.now();
        let measured_from = start + options.warmup;
        let end = measured_from + options.duration;
        let mut node_uses = Vec::new();
        if stopped_at.is_none() {
            let (task, addresses) =
                (Task::Measure { rate, start, measured_from, end }, self.admin_addresses.clone());
            (stopped_at, node_uses) =
                nodes::watch(self.setup, &addresses, measured_from..end, || {
                    self.perform(task, observer)
                })?;
        }
        let tally = self.tally.take();
        let span = stopped_at.unwrap_or(end).min(end).max(tally.last_reply_at).since(measured_from);
        let mut report = Report::new(self.setup, &tally, rate, span);
        report.stopped = stopped_at.is_some();
        report.limit = self.find_limit(&report, &tally, rate, &node_uses);
        Ok(report)
    }

    fn find_limit(
        &self,
        report: &Report,
        tally: &Tally,
        rate: Option<u64>,
        nodes: &[NodeUse],
    ) -> Option<limit::Limit> {
        let Setup { options, mix, keys, .. } = self.setup;
        let is_limited = rate.is_none_or(|rate| report.falls_behind(rate));
        // A short run shows mostly its start, and one that fails something else than its limit.
        (is_limited && report.duration_s >= 0.9 && report.ops > report.errors + report.unknown)
            .then(|| {
                limit::find(&Observed {
                    threads: &tally.usage,
                    nodes,
                    // Little's law. Unlike the latencies of an open loop, it leaves out the wait in this program.
                    latency_s: ratio(options.in_flight as u64, 1) / report.ops_per_s,
                    hottest_slot: Generator::new(options, mix, keys, 0).hottest_slot(),
                })
            })?
    }

    /// Deletes every key that this load could have made. Returns why some may be left.
    pub(super) fn remove_keys(&mut self, observer: Observer<'_>) -> Result<(), String> {
        let count = self.setup.keys.count().saturating_mul(self.setup.mix.removers.len() as u64);
        match self.perform(Task::Remove(count), observer).map_err(|it| it.to_string())? {
            Some(_) => Err("it was stopped".to_owned()),
            None => self.tally.take().first_failure.map_or(Ok(()), Err),
        }
    }

    /// Has all threads perform a task. Returns when the observer stopped it, if it did.
    fn perform(&mut self, task: Task, observer: Observer<'_>) -> Result<Option<Time>, LoadError> {
        let clock = self.setup.clock;
        let start = if let Task::Measure { start, .. } = task { start } else { clock.now() };
        self.threads.iter().for_each(|it| _ = it.0.send(Order::Begin(task, start)));
        let mut running: Vec<usize> = (0..self.threads.len()).collect();
        let (mut stopped_at, mut last_report_at, mut answered) = (None, start, 0);
        let mut written = Ok(());
        while !running.is_empty() {
            let (mut second, mut in_flight) = (Tally::new(self.tally.kinds.len()), 0);
            let mut records = Vec::new();
            for number in std::mem::take(&mut running) {
                let interval = loop {
                    match self.threads[number].1.recv_timeout(OBSERVER_PERIOD) {
                        Ok(interval) => break interval,
                        Err(RecvTimeoutError::Timeout) => {
                            self.stop_unless(observer(None), &mut stopped_at);
                        }
                        Err(RecvTimeoutError::Disconnected) => {
                            panic!("a thread of the load has failed")
                        }
                    }
                };
                running.extend((!interval.is_last).then_some(number));
                in_flight += interval.in_flight;
                second.add(interval.tally);
                records.extend(interval.records);
            }
            let now = clock.now();
            let span = now.since(std::mem::replace(&mut last_report_at, now));
            written = written.and_then(|()| self.write_files(&records, &second, span));
            self.stop_unless(written.is_ok(), &mut stopped_at);
            answered += second.answered;
            let (rate, latencies) =
                (ratio(second.answered, span.0) * 1e6, second.total().latencies);
            self.tally.add(second);
            let (total, elapsed_s) = (self.tally.total(), seconds(now.since(start)));
            let walk_s = |count: u64| elapsed_s * ratio(count.saturating_sub(answered), answered);
            let (phase, remaining_s) = match task {
                Task::Fill(count) => (Phase::Filling, walk_s(count)),
                Task::Remove(count) => (Phase::Removing, walk_s(count)),
                Task::Measure { measured_from, end, .. } => {
                    let phase = if now < measured_from { Phase::WarmUp } else { Phase::Measuring };
                    (phase, seconds(end.since(now)))
                }
            };
            let progress = Progress {
                phase,
                elapsed_s,
                remaining_s,
                ops_per_s: rate,
                p50_us: latencies.value_at_quantile(0.5),
                p99_us: latencies.value_at_quantile(0.99),
                errors: total.errors,
                unknown: total.unknown,
                in_flight,
            };
            if !running.is_empty() {
                self.stop_unless(observer(Some(progress)), &mut stopped_at);
            }
        }
        written.map(|()| stopped_at)
    }

    fn write_files(
        &mut self,
        records: &[Record],
        tally: &Tally,
        span: Micros,
    ) -> Result<(), LoadError> {
        let Setup { options, mix, .. } = self.setup;
        if let Some(history) = &mut self.history {
            let written = records.iter().try_for_each(|it| history.write(it));
            written.and_then(|()| history.flush()).map_err(history_error(options))?;
        }
        let mut log = self.interval_log.iter_mut();
        log.try_for_each(|it| it.write(mix, tally, span)).map_err(interval_log_error(options))
    }

    fn stop_unless(&self, goes_on: bool, stopped_at: &mut Option<Time>) {
        if !goes_on && stopped_at.is_none() {
            *stopped_at = Some(self.setup.clock.now());
            self.threads.iter().for_each(|it| _ = it.0.send(Order::Stop));
        }
    }
}

fn history_error(options: &LoadOptions) -> impl FnOnce(io::Error) -> LoadError {
    write_error("history", options.history_path.as_ref())
}

fn interval_log_error(options: &LoadOptions) -> impl FnOnce(io::Error) -> LoadError {
    write_error("interval log", options.interval_log_path.as_ref())
}

fn write_error(what: &'static str, path: Option<&PathBuf>) -> impl FnOnce(io::Error) -> LoadError {
    move |cause| LoadError::Write { what, path: path.cloned().unwrap_or_default(), cause }
}
