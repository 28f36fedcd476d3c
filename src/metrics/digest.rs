//! One node's part of the status page.
//!
//! Nodes of different versions exchange this as JSON: add fields, but never change the type of one.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Index, Micros, NodeId, Term};
use sunstar_placement::{Forecast, SlotRange};
use sunstar_reactor::{GroupMembers, GroupStatus};

use crate::report::CoreReport;
use crate::rules::{self, Severity};
use crate::sample::{Sample, Span, Volume};
use crate::usage::{GroupSlots, Usage};

/// A node's state, problems and recent history. Times are Unix milliseconds by its own clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Digest {
    pub(crate) at_ms: u64,
    pub(crate) load: Load,
    /// The groups that it leads.
    pub(crate) groups: Vec<Leadership>,
    /// The replicas here that know no leader, each with its keys.
    pub(crate) leaderless: Vec<(GroupId, u64)>,
    /// The bytes and commands of the groups that it leads.
    pub(crate) usage: Usage,
    /// The slots that these are still to receive or to give up.
    pub(crate) in_transit: Vec<SlotRange>,
    /// What the shard master last told it of spreading.
    #[serde(skip)]
    pub(crate) forecast: Option<Forecast>,
    /// The first few of each rule.
    pub(crate) problems: Vec<Problem>,
    /// The full number for each rule that has any.
    pub(crate) problem_counts: BTreeMap<String, usize>,
    /// Oldest first.
    pub(crate) history: Vec<(u64, Rates)>,
    pub(crate) events: Vec<Event>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Load {
    pub version: String,
    pub uptime_s: u64,
    pub volume: Option<Volume>,
    pub cores: Vec<CoreLoad>,
    /// Absent until the node has had a part in any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cross_group: Option<CrossLoad>,
    /// Unknown for nodes of older releases.
    pub redis_listeners: Option<Vec<RedisListener>>,
}

/// One of a node's addresses for Redis clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RedisListener {
    /// Where clients reach it.
    pub address: String,
    /// Whether it serves every key instead of answering `MOVED`.
    pub forward: bool,
}

impl RedisListener {
    /// A listener with its mode.
    pub const fn new(address: String, forward: bool) -> Self {
        Self { address, forward }
    }
}

/// Transactions across groups: those that the node's gateway runs, and their holds in the groups that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CrossLoad {
    /// Since the node started.
    pub transactions: u64,
    pub conflicts: u64,
    pub transactions_per_s: u64,
    pub conflicts_per_s: u64,
    pub held_slots: u64,
    pub oldest_hold_ms: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CoreLoad {
    pub busy_percent: u64,
    pub state_bytes: u64,
    pub memory_max: u64,
    pub replicas: usize,
    pub leads: usize,
}

/// A group as its leader sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Leadership {
    pub group: GroupId,
    pub leader: NodeId,
    pub term: Term,
    pub commit_index: Index,
    pub keys: u64,
    pub sessions: u64,
    pub bytes: u64,
    pub commands_per_s: u64,
    /// Each member, and the entries that it lacks unless it is down.
    pub lags: Vec<(NodeId, Option<u64>)>,
    pub learners: Vec<NodeId>,
}

/// Commands and errors per second; the median and the 99th percentile of command durations, and the 99th percentile
/// of log writes, in µs or zero; the busiest core's load in percent. An array, because there are many.
pub(crate) type Rates = [u64; 6];

/// So many of the first [`Rates`] add up over nodes. Of the others the maximum counts.
pub(crate) const ADDITIVE_RATES: usize = 2;

/// A finding that has outlasted its rule's grace period.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// The name of the rule.
    pub rule: String,
    /// How urgent it is.
    pub severity: Severity,
    /// What it concerns. Equal rule and subject mean the same problem, whichever node reports it.
    pub subject: String,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
    /// For how many seconds it has lasted.
    pub for_s: u64,
    /// The nodes that report it.
    pub nodes: Vec<NodeId>,
    /// The rule under which [`fold`](crate::causes::fold) has summed it up; empty until then.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Event {
    pub at_ms: u64,
    pub node: NodeId,
    pub severity: Severity,
    pub text: String,
}

impl Digest {
    /// The bytes for other nodes.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a digest is plain data")
    }

    /// The problems that need attention but do not affect readiness.
    pub fn warnings(&self) -> Vec<String> {
        let warns =
            |it: &&Problem| it.severity > Severity::Notice && !rules::decides_readiness(&it.rule);
        self.problems.iter().filter(warns).map(|problem| problem.message.clone()).collect()
    }

    /// The state at the end of `span`, without problems or history.
    pub(crate) fn of(span: &Span<'_>, redis_listeners: &[RedisListener], usage: Usage) -> Self {
        let report = &span.to.report;
        let core = |core: &CoreReport| CoreLoad {
            busy_percent: span.busy_percent(core),
            state_bytes: core.status.state_bytes,
            memory_max: core.status.memory_max,
            replicas: core.status.groups.len(),
            leads: core.meters.led.len(),
        };
        let in_transit = report.cores.iter().flat_map(|core| &core.meters.in_transit);
        let leaderless = report.replicas().filter(|it| it.leader.is_none());
        Self {
            load: Load {
                version: report.version.to_owned(),
                uptime_s: report.uptime_s,
                volume: span.to.host.volume,
                cores: report.cores.iter().map(core).collect(),
                cross_group: CrossLoad::of(span),
                redis_listeners: Some(redis_listeners.to_vec()),
            },
            forecast: report.keys.forecast,
            groups: report.led().map(|led| Leadership::of(led, &usage)).collect(),
            leaderless: leaderless.map(|it| (it.group, it.keys)).collect(),
            usage,
            in_transit: in_transit.map(|run| (run.first, run.last, run.group)).collect(),
            ..Self::default()
        }
    }

    /// Converts all times to a clock that is `by_ms` ahead.
    pub(crate) fn shifted(mut self, by_ms: i64) -> Self {
        let points = self.history.iter_mut().map(|(at_ms, _)| at_ms);
        let events = self.events.iter_mut().map(|event| &mut event.at_ms);
        for at_ms in points.chain(events).chain([&mut self.at_ms]) {
            *at_ms = at_ms.saturating_add_signed(by_ms);
        }
        self
    }
}

impl CrossLoad {
    fn of(span: &Span<'_>) -> Option<Self> {
        let transactions = |it: &Sample| it.report.sum(|core| core.meters.cross.committed);
        let conflicts = |it: &Sample| it.report.sum(|core| core.meters.cross.conflicts);
        let ages = span.to.report.cores.iter().map(|core| core.meters.cross.oldest_hold_ms);
        let load = Self {
            transactions: transactions(span.to),
            conflicts: conflicts(span.to),
            transactions_per_s: span.per_second(span.growth(transactions)),
            conflicts_per_s: span.per_second(span.growth(conflicts)),
            held_slots: span.to.report.sum(|core| core.meters.cross.held_slots),
            oldest_hold_ms: ages.max().unwrap_or(0),
        };
        (load != Self::default()).then_some(load)
    }
}

impl Leadership {
    fn of((members, replica): (&GroupMembers, &GroupStatus), usage: &Usage) -> Self {
        let GroupMembers { group, leader, term, commit_index, .. } = *members;
        let GroupStatus { keys, sessions, .. } = *replica;
        let (bytes, commands_per_s) = usage.of_group(group).map_or((0, 0), GroupSlots::totals);
        let lags = members.replicas.iter().map(|it| (it.node, it.up.then_some(it.lag))).collect();
        Self {
            group,
            leader,
            term,
            commit_index,
            keys,
            sessions,
            bytes,
            commands_per_s,
            lags,
            learners: members.learners.clone(),
        }
    }
}

pub(crate) fn rates_of(span: &Span<'_>) -> Rates {
    let (durations, micros) =
        (span.command_durations(), |it: Option<Micros>| it.map_or(0, |it| it.0));
    [
        span.per_second(span.growth(|it| it.commands.count())),
        span.per_second(span.growth(|it| it.commands.error_count())),
        micros(durations.percentile(50)),
        micros(durations.percentile(99)),
        micros(span.log_writes().percentile(99)),
        span.to.report.cores.iter().map(|core| span.busy_percent(core)).max().unwrap_or(0),
    ]
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message, rule, remedy, nodes, .. } = self;
        write!(f, "{message} ({rule} on {}). {remedy}", rules::named(nodes))
    }
}
