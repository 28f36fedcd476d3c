//! Tracks one node's health over time: persistent rule violations, events, rates, and its reports to the shard master.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use sunstar_base::collections::ColdSort;
use sunstar_base::{Micros, NodeId, Time, WallTime};
use sunstar_placement::{CoreLoad, GroupUsage, META, MemberMismatch, NodeLoad, NodeState};
use sunstar_reactor::{GroupMembers, GroupStatus};

use crate::digest::{HealthDigest, HealthEvent, HistoryPoint, point_of};
use crate::problem::{LISTED_ITEMS_MAX, Problem, Severity, join_truncated};
use crate::report::{CoreReport, NodeReport, RedisListener};
use crate::rules::{self, Finding, Rule, RuleInput};
use crate::sample::{Sample, SampleInterval};
use crate::usage::{CommandRates, GroupSlotUsage};

/// How often a node is sampled.
pub const SAMPLE_INTERVAL: Micros = Micros::from_secs(2);
/// The number of history points kept, which covers five minutes.
pub(crate) const HISTORY_MAX: usize = 150;
/// The longest interval over which health rules count recent events.
const LOOKBACK_WINDOW: Micros = Micros::from_secs(60);
/// How often a metrics sample is saved. Health checks count recent events by comparing with these older samples.
const BASELINE_SAMPLE_INTERVAL: Micros = Micros::from_secs(10);
const EVENTS_MAX: usize = 50;

/// The state from which a node's [`HealthDigest`] is built. It uses monotonic time, so clock changes do not affect it.
#[derive(Debug, Default)]
pub struct HealthMonitor {
    node: NodeId,
    redis_listeners: Vec<RedisListener>,
    last_sample: Option<(Time, Arc<Sample>)>,
    /// One sample per `BASELINE_SAMPLE_INTERVAL` within `LOOKBACK_WINDOW`, oldest first, for rules that count recent events.
    baseline_samples: VecDeque<(Time, Arc<Sample>)>,
    /// The current violations of each health rule, by subject.
    findings: BTreeMap<&'static str, BTreeMap<String, ActiveFinding>>,
    /// The health summary of the latest sample, without problems or history.
    health_digest: HealthDigest,
    command_rates: CommandRates,
    history: VecDeque<(u64, HistoryPoint)>,
    events: VecDeque<HealthEvent>,
}

#[derive(Debug)]
struct ActiveFinding {
    message: String,
    first_seen: Time,
    /// The number of consecutive samples with this finding. Grace periods count samples, so they do not elapse while
    /// the process is paused.
    sample_count: u64,
}

impl HealthMonitor {
    /// Creates a monitor without any samples.
    pub fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }

    /// Sets the Redis listeners that the node reports.
    #[must_use]
    pub fn with_redis_listeners(self, redis_listeners: Vec<RedisListener>) -> Self {
        Self { redis_listeners, ..self }
    }

    /// Records a sample, or `None` if a core did not respond, and returns the updated health summary. Call this every
    /// [`SAMPLE_INTERVAL`].
    pub fn observe(&mut self, now: Time, wall: WallTime, sample: Option<Sample>) -> HealthDigest {
        if let Some(sample) = sample {
            self.record_sample(now, wall, sample);
        } else {
            let (rule, node) = (&rules::CORE_UNRESPONSIVE, self.node);
            let finding = rule.new_finding(node, format!("a core of {node} does not answer"));
            self.update_findings(now, rule, vec![finding]);
        }
        let mut digest = HealthDigest {
            at_ms: now.0 / 1_000,
            history: self.history.iter().copied().collect(),
            events: self.events.iter().cloned().collect(),
            ..self.health_digest.clone()
        };
        rules::all_rules().for_each(|rule| self.list_problems(now, rule, &mut digest));
        digest.shift_timestamps(wall.0.wrapping_sub(now.0).cast_signed() / 1_000)
    }

    /// Returns the load between the previous sample and `sample`, if slot placement is automatic.
    pub fn load_since_last_sample(&self, now: Time, sample: &Sample) -> Option<NodeLoad> {
        let (at, from) =
            self.last_sample.as_ref().filter(|_| sample.report.map.layout.is_automatic())?;
        Some(node_load(&SampleInterval { from, to: sample, duration: now.since(*at) }))
    }

    /// Returns the node state to report to the shard master.
    pub fn node_state(&self) -> Option<NodeState> {
        let report = &self.last_sample.as_ref()?.1.report;
        (!report.removed).then(|| node_state(report, &self.health_digest))
    }

    fn record_sample(&mut self, now: Time, wall_time: WallTime, mut sample: Sample) {
        let cores =
            sample.report.cores.iter_mut().map(|core| std::mem::take(&mut core.meters.slot_usage));
        let (cores, sample): (Vec<_>, _) = (cores.collect(), &Arc::new(sample));
        self.baseline_samples.retain(|(at, _)| now.since(*at) <= LOOKBACK_WINDOW);
        let newest = self.baseline_samples.back();
        if newest.is_none_or(|(at, _)| now.since(*at) >= BASELINE_SAMPLE_INTERVAL) {
            self.baseline_samples.push_back((now, sample.clone()));
        }
        let (oldest, last) =
            (self.baseline_samples[0].clone(), self.last_sample.replace((now, sample.clone())));
        let [last_interval, last_minute] = [last.as_ref().unwrap_or(&oldest), &oldest]
            .map(|(at, from)| SampleInterval { from, to: sample, duration: now.since(*at) });
        if last.is_none() {
            let text = format!("started, version {}", sample.report.version);
            self.record_event(now, Severity::Notice, text);
        }
        self.record_change_events(now, &last_interval);
        push_bounded(&mut self.history, (now.0 / 1_000, point_of(&last_interval)), HISTORY_MAX);
        let usage = self.command_rates.update(&cores, last_interval.duration);
        self.health_digest =
            HealthDigest::from_sample_interval(&last_interval, &self.redis_listeners, usage);
        let report = &sample.report;
        let input = RuleInput { node: self.node, report, wall_time, last_interval, last_minute };
        for rule in rules::all_rules() {
            self.update_findings(now, rule, rule.evaluate(&input));
        }
    }

    fn record_change_events(&mut self, now: Time, step: &SampleInterval<'_>) {
        let (before, after) = (&step.from.report, &step.to.report);
        if after.epoch != before.epoch {
            let text = format!("adopted epoch {} of the shard map", after.epoch);
            self.record_event(now, Severity::Notice, text);
        }
        if after.stalls > before.stalls {
            self.record_event(
                now,
                Severity::Warning,
                "a core stalled for over a second".to_owned(),
            );
        }
        let led = after.led_groups().map(|(members, _)| members).filter(|it| {
            let old = before.replica(it.group);
            old.is_none_or(|old| (old.term, old.leader) != (it.term, Some(it.leader)))
        });
        let mut groups: Vec<_> = led.map(|members| members.group).collect();
        groups.cold_sort();
        if !groups.is_empty() {
            let text = format!("became leader of {}", join_truncated(&groups));
            self.record_event(now, Severity::Notice, text);
        }
    }

    /// Stores the current violations of a health rule, and adds those that began or ended to the event history.
    fn update_findings(&mut self, now: Time, rule: &'static Rule, findings: Vec<Finding>) {
        let mut before = self.findings.remove(rule.name).unwrap_or_default();
        let mut after = BTreeMap::new();
        for Finding { subject, message, .. } in findings {
            let (first_seen, samples) =
                before.remove(&subject).map_or((now, 0), |it| (it.first_seen, it.sample_count));
            let finding = ActiveFinding { message, first_seen, sample_count: samples + 1 };
            after.entry(subject).or_insert(finding);
        }
        let needed = samples_until_reported(rule);
        if let Some(text) = summarize(after.values().filter(|it| it.sample_count == needed)) {
            self.record_event(now, rule.severity, text);
        }
        if let Some(text) = summarize(before.values().filter(|it| it.sample_count >= needed)) {
            self.record_event(now, Severity::Notice, format!("resolved: {text}"));
        }
        self.findings.insert(rule.name, after);
    }

    fn list_problems(&self, now: Time, rule: &Rule, digest: &mut HealthDigest) {
        let open = self.findings.get(rule.name).into_iter().flatten();
        let persistent = open.filter(|(_, it)| it.sample_count >= samples_until_reported(rule));
        if let count @ 1.. = persistent.clone().count() {
            digest.problem_counts.insert(rule.name.to_owned(), count);
        }
        digest.problems.extend(persistent.take(LISTED_ITEMS_MAX).map(|(subject, open)| Problem {
            for_s: now.since(open.first_seen).0 / 1_000_000,
            ..rule.new_problem(self.node, subject, &open.message)
        }));
    }

    fn record_event(&mut self, now: Time, severity: Severity, text: String) {
        let event = HealthEvent { at_ms: now.0 / 1_000, node: self.node, severity, text };
        push_bounded(&mut self.events, event, EVENTS_MAX);
    }
}

const fn samples_until_reported(rule: &Rule) -> u64 {
    Micros::from_secs(rule.grace_s).0 / SAMPLE_INTERVAL.0 + 1
}

fn summarize<'a>(mut findings: impl Iterator<Item = &'a ActiveFinding>) -> Option<String> {
    let first = &findings.next()?.message;
    Some(match findings.count() {
        0 => first.clone(),
        others => format!("{first} (and {others} more)"),
    })
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

/// Computes the node's load during `span`, for its report to the shard master.
pub(crate) fn node_load(span: &SampleInterval<'_>) -> NodeLoad {
    let rate = |count| u32::try_from(span.per_second(count)).unwrap_or(u32::MAX);
    let core = |core| {
        let rate_of =
            |counter: fn(&CoreReport) -> u64| rate(span.counter_increase_on_core(core, counter));
        CoreLoad {
            cpu: rate_of(|it| it.meters.busy_time.0),
            queued: rate_of(|it| it.meters.run_queue_time.0),
            commands: rate_of(|it| it.status.commands + it.status.reads),
            multi_slot: rate_of(|it| it.meters.slot_locality.multi_slot_calls),
            samples: rate_of(|it| it.meters.slot_locality.samples),
            repeats: rate_of(|it| it.meters.slot_locality.same_slot_samples),
            new_keys: rate_of(|it| it.status.groups.iter().map(|group| group.keys).sum()),
            new_bytes: rate_of(|it| it.status.state_bytes),
        }
    };
    let Sample { report, host, .. } = span.to;
    let allowed = host.cpu_quota.map_or(u64::MAX, |cpus| cpus as u64 * span.duration.0);
    let unused = allowed.saturating_sub(span.increase(|it| it.host.cpu_time.0));
    let idle = span.increase(|it| it.host.idle_time.0).min(unused);
    NodeLoad {
        cores: report.cores.iter().map(core).collect(),
        machine: host.machine_id,
        spare_cpu: rate(
            idle + span.increase(|it| it.report.sum(|core| core.meters.busy_poll_time.0)),
        ),
        pipelined: rate(span.increase(|it| {
            it.report.sum(|core| core.meters.txn_stats.cross_slot_ordered_commands)
        })),
    }
}

/// Builds the measured fields of a node's state report. The caller adds the configured fields.
fn node_state(report: &NodeReport, digest: &HealthDigest) -> NodeState {
    let group = |(members, replica): (&GroupMembers, &GroupStatus)| {
        let slots = digest.usage.find_group(members.group);
        let is_stable = replica.arriving + replica.leaving == 0 && slots.is_some();
        (members.group.lane() == 0).then(|| GroupUsage {
            group: members.group,
            epoch: if is_stable { replica.epoch } else { 0 },
            reached: members.replicas.iter().filter(|it| it.up).map(|it| it.node).collect(),
            parts: slots.map_or_default(GroupSlotUsage::slot_ranges),
        })
    };
    let refused = report.refused.iter().map(|it| it.node);
    let is_alone = |node: &NodeId| report.refused.iter().filter(|it| it.node == *node).count() == 1;
    let (maxmemory, evicts) = report.cores.first().map_or_default(|it| it.status.data_limit);
    let replicas = || report.replicas().filter(|it| it.group.lane() == 0);
    let is_partial = |it: &&GroupStatus| {
        it.catching_up > 0 || it.doubt.is_some() || it.epoch == 0 && it.group != META
    };
    let deviations =
        report.led_groups().filter_map(|(members, _)| membership_mismatch(report, members));
    NodeState {
        partial: replicas().filter(is_partial).map(|it| it.group).collect(),
        program: report.version.to_owned(),
        uptime_s: report.uptime_s,
        memory: report.sum(|core| core.status.memory_max),
        maxmemory: maxmemory.unwrap_or(0),
        evicts,
        replicas: replicas().map(|it| (it.group, it.state_bytes)).collect(),
        kept: replicas().filter(|_| evicts).map(|it| (it.group, it.kept_bytes)).collect(),
        busy_percent: digest.load.cores.iter().map(|core| core.busy_percent).max().unwrap_or(0),
        down: report.peers.iter().filter(|it| !it.up).map(|it| (it.node, it.down_s)).collect(),
        refused: refused.filter(is_alone).collect(),
        groups: report.led_groups().filter_map(group).collect(),
        reads: digest.usage.followed.iter().map(|it| (it.group, it.slot_ranges())).collect(),
        deviations: deviations.collect(),
        ..NodeState::default()
    }
}

/// Returns how a group's members, as its leader sees them, differ from the shard map or have outdated data directory IDs.
fn membership_mismatch(report: &NodeReport, members: &GroupMembers) -> Option<MemberMismatch> {
    let GroupMembers { group, voters, learners, incarnations, .. } = members;
    let has_another =
        |node, named| report.peer(node).is_some_and(|it| it.up && it.incarnation != named);
    let uncounted = incarnations.iter().filter(|&(&node, &named)| has_another(node, named));
    let uncounted: Vec<NodeId> = uncounted.map(|(&node, _)| node).collect();
    let differs = report.map.group(*group)?.members != *voters || !uncounted.is_empty();
    let (voters, learners) = (voters.clone(), learners.clone());
    differs.then_some(MemberMismatch { group: *group, voters, learners, uncounted })
}
