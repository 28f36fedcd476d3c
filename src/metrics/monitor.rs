//! Follows one node over time: which findings last, what happened, and the rates of the last minutes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterVersion, Micros, NodeId, Time, WallTime};
use sunstar_placement::{NodeLoad, NodeState};

use crate::digest::{Digest, Event, Problem, Rates, RedisListener, rates_of};
use crate::keys::load_of;
use crate::rules::{self, Facts, Finding, Rule, Severity};
use crate::sample::{Sample, Span};
use crate::supervision::state_of;
use crate::usage::Averages;

/// How often a node is sampled.
pub const SAMPLE_INTERVAL: Micros = Micros::from_secs(2);
/// Points of history: five minutes.
pub(crate) const POINTS_MAX: usize = 150;
/// How far back the rules that count events look, at most.
const WINDOW: Micros = Micros::from_secs(60);
/// The window begins at a whole sample, and one is kept for each such period.
const WINDOW_STEP: Micros = Micros::from_secs(10);
const EVENTS_MAX: usize = 50;
/// Problems and groups that are named, at most, where thousands may have the same to say.
pub(crate) const NAMED_MAX: usize = 8;

/// The memory behind a node's [`Digest`]. It keeps monotonic times, so setting the clock disturbs nothing.
#[derive(Debug)]
pub struct Monitor {
    node: NodeId,
    redis_listeners: Vec<RedisListener>,
    last: Option<(Time, Arc<Sample>)>,
    /// Earlier samples within the window, oldest first.
    marks: VecDeque<(Time, Arc<Sample>)>,
    /// The current findings of each rule, by subject.
    open: BTreeMap<&'static str, BTreeMap<String, Open>>,
    /// The part of the digest that comes from the last sample.
    state: Digest,
    averages: Averages,
    history: VecDeque<(u64, Rates)>,
    events: VecDeque<Event>,
}

#[derive(Debug)]
struct Open {
    message: String,
    since: Time,
    /// Consecutive samples that found it. Grace periods count these, so a paused process does not use them up.
    samples: u64,
}

impl Monitor {
    /// A monitor that has seen nothing.
    pub fn new(node: NodeId) -> Self {
        let (last, marks, open, state, averages, history, events) = Default::default();
        Self {
            node,
            redis_listeners: Vec::new(),
            last,
            marks,
            open,
            state,
            averages,
            history,
            events,
        }
    }

    /// The same for a node that serves Redis clients.
    #[must_use]
    pub fn with_redis(self, redis_listeners: Vec<RedisListener>) -> Self {
        Self { redis_listeners, ..self }
    }

    /// Takes the next sample, or none if a core did not answer. Call this every [`SAMPLE_INTERVAL`].
    pub fn observe(&mut self, now: Time, wall: WallTime, sample: Option<Sample>) -> Digest {
        if let Some(sample) = sample {
            self.take_sample(now, wall, sample);
        } else {
            self.update(now, &rules::CORE_UNRESPONSIVE, vec![rules::unresponsive(self.node)]);
        }
        let mut digest = Digest {
            at_ms: now.0 / 1_000,
            history: self.history.iter().copied().collect(),
            events: self.events.iter().cloned().collect(),
            ..self.state.clone()
        };
        rules::all().for_each(|rule| self.list_problems(now, rule, &mut digest));
        digest.shifted(wall.0.wrapping_sub(now.0).cast_signed() / 1_000)
    }

    /// The load between the last sample and this next one, if the cluster may spread its slots by itself.
    pub fn load_until(&self, now: Time, sample: &Sample) -> Option<NodeLoad> {
        let (at, from) = self.last.as_ref().filter(|_| sample.report.map.layout.is_automatic())?;
        Some(load_of(&Span { from, to: sample, length: now.since(*at) }))
    }

    /// What the shard master is to know of the last sample, once the cluster's version has a use for it.
    pub fn state(&self) -> Option<NodeState> {
        let report = &self.last.as_ref()?.1.report;
        // A node without replicas has no version of its own.
        let version = report.cluster_version().map_or(ClusterVersion::NEWEST, ClusterVersion);
        (version.rules().has_policy() && !report.removed).then(|| state_of(report, &self.state))
    }

    fn take_sample(&mut self, now: Time, wall: WallTime, mut sample: Sample) {
        let cores =
            sample.report.cores.iter_mut().map(|core| std::mem::take(&mut core.meters.usage));
        let (cores, sample): (Vec<_>, _) = (cores.collect(), &Arc::new(sample));
        self.marks.retain(|(at, _)| now.since(*at) <= WINDOW);
        if self.marks.back().is_none_or(|(at, _)| now.since(*at) >= WINDOW_STEP) {
            self.marks.push_back((now, sample.clone()));
        }
        let (oldest, last) = (self.marks[0].clone(), self.last.replace((now, sample.clone())));
        let [step, minute] = [last.as_ref().unwrap_or(&oldest), &oldest].map(|(at, from)| Span {
            from,
            to: sample,
            length: now.since(*at),
        });
        if last.is_none() {
            self.note(now, Severity::Notice, format!("started, version {}", sample.report.version));
        }
        self.note_changes(now, &step);
        push_bounded(&mut self.history, (now.0 / 1_000, rates_of(&step)), POINTS_MAX);
        self.state =
            Digest::of(&step, &self.redis_listeners, self.averages.update(&cores, step.length));
        let facts = Facts { node: self.node, report: &sample.report, wall, step, minute };
        for rule in rules::all() {
            self.update(now, rule, rule.apply(&facts));
        }
    }

    fn note_changes(&mut self, now: Time, step: &Span<'_>) {
        let (before, after) = (&step.from.report, &step.to.report);
        if after.epoch != before.epoch {
            self.note(
                now,
                Severity::Notice,
                format!("adopted epoch {} of the shard map", after.epoch),
            );
        }
        if after.stalls > before.stalls {
            self.note(now, Severity::Warning, "a core stalled for over a second".to_owned());
        }
        let led = after.led().map(|(members, _)| members).filter(|it| {
            before
                .replica(it.group)
                .is_none_or(|old| (old.term, old.leader) != (it.term, Some(it.leader)))
        });
        let mut groups: Vec<_> = led.map(|members| members.group).collect();
        groups.cold_sort();
        if !groups.is_empty() {
            self.note(now, Severity::Notice, format!("became leader of {}", rules::named(&groups)));
        }
    }

    /// Replaces the findings of `rule`, and notes the problems that began or ended.
    fn update(&mut self, now: Time, rule: &'static Rule, findings: Vec<Finding>) {
        let mut before = self.open.remove(rule.name).unwrap_or_default();
        let mut after = BTreeMap::new();
        for Finding { subject, message, .. } in findings {
            let (since, samples) =
                before.remove(&subject).map_or((now, 0), |it| (it.since, it.samples));
            after.entry(subject).or_insert(Open { message, since, samples: samples + 1 });
        }
        let needed = samples_needed(rule);
        if let Some(text) = summary(after.values().filter(|it| it.samples == needed)) {
            self.note(now, rule.severity, text);
        }
        if let Some(text) = summary(before.values().filter(|it| it.samples >= needed)) {
            self.note(now, Severity::Notice, format!("resolved: {text}"));
        }
        self.open.insert(rule.name, after);
    }

    fn list_problems(&self, now: Time, rule: &Rule, digest: &mut Digest) {
        let open = self.open.get(rule.name).into_iter().flatten();
        let lasting = open.filter(|(_, it)| it.samples >= samples_needed(rule));
        if let count @ 1.. = lasting.clone().count() {
            digest.problem_counts.insert(rule.name.to_owned(), count);
        }
        digest.problems.extend(lasting.take(NAMED_MAX).map(|(subject, open)| Problem {
            for_s: now.since(open.since).0 / 1_000_000,
            ..rule.problem(self.node, subject, &open.message)
        }));
    }

    fn note(&mut self, now: Time, severity: Severity, text: String) {
        let event = Event { at_ms: now.0 / 1_000, node: self.node, severity, text };
        push_bounded(&mut self.events, event, EVENTS_MAX);
    }
}

const fn samples_needed(rule: &Rule) -> u64 {
    Micros::from_secs(rule.grace_s).0 / SAMPLE_INTERVAL.0 + 1
}

fn summary<'a>(mut findings: impl Iterator<Item = &'a Open>) -> Option<String> {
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
