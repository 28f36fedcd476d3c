//! A node's health summary, from which the status page is built.
//!
//! Nodes of different versions exchange this as JSON: add fields, but never change the type of one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Index, Micros, NodeId, Term};
use sunstar_placement::{LoadForecast, SlotRange};
use sunstar_reactor::{GroupMembers, GroupStatus};

use crate::problem::{Problem, Severity};
use crate::report::{CoreReport, RedisListener};
use crate::rules;
use crate::sample::{DiskSpace, Sample, SampleInterval};
use crate::usage::{GroupSlotUsage, KeyspaceUsage};

/// A node's state, problems and recent history. Times are Unix milliseconds by its own clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthDigest {
    pub(crate) at_ms: u64,
    pub(crate) load: NodeStats,
    /// The groups that the node leads.
    pub(crate) groups: Vec<LeaderReport>,
    /// The node's replicas that know no leader, with their key counts.
    pub(crate) leaderless: Vec<(GroupId, u64)>,
    /// The data sizes and command rates of the groups that the node leads.
    pub(crate) usage: KeyspaceUsage,
    /// The slots still migrating into or out of the groups that the node leads.
    pub(crate) in_transit: Vec<SlotRange>,
    /// The shard master's latest forecast for spreading the slots over more groups.
    #[serde(skip)]
    pub(crate) forecast: Option<LoadForecast>,
    /// The first few problems of each health rule.
    pub(crate) problems: Vec<Problem>,
    /// The total number of problems for each rule that has any.
    pub(crate) problem_counts: BTreeMap<String, usize>,
    /// Recent rates with their timestamps, oldest first.
    pub(crate) history: Vec<(u64, HistoryPoint)>,
    pub(crate) events: Vec<HealthEvent>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStats {
    pub version: String,
    pub uptime_s: u64,
    /// Whether `/readyz` passes.
    pub ready: bool,
    /// The first reason that `/readyz` gives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unready_reason: Option<String>,
    pub volume: Option<DiskSpace>,
    pub cores: Vec<CoreLoad>,
    /// Cross-group transaction statistics; `None` until the node has taken part in one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cross_group: Option<CrossGroupTxnStats>,
    /// The node's Redis listeners.
    pub redis_listeners: Vec<RedisListener>,
}

/// Statistics of the cross-group transactions that the node coordinates, and of the prepared ones in groups that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CrossGroupTxnStats {
    /// The transactions committed since the node started.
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
    /// This counter and the next two are those of `/status`.
    pub commands: u64,
    pub reads: u64,
    pub stalls: u64,
}

/// A group's Raft state, size and load, as reported by its leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LeaderReport {
    pub group: GroupId,
    pub leader: NodeId,
    pub term: Term,
    pub commit_index: Index,
    pub keys: u64,
    pub sessions: u64,
    pub bytes: u64,
    pub commands_per_s: u64,
    /// Each member's replication lag in entries; `None` if the member is down.
    pub lags: Vec<(NodeId, Option<u64>)>,
    pub learners: Vec<NodeId>,
    /// Whether the group has handed over all slots that the map takes from it.
    pub has_given_all: bool,
}

/// One history point, as an array for compactness: commands per second, errors per second, median and p99 command
/// latency, p99 log write latency (all in µs, or zero), and the busiest core's load in percent.
pub(crate) type HistoryPoint = [u64; 6];

/// The number of leading [`HistoryPoint`] elements that are summed across nodes. The rest use the maximum.
pub(crate) const SUMMED_HISTORY_FIELD_COUNT: usize = 2;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthEvent {
    pub at_ms: u64,
    pub node: NodeId,
    pub severity: Severity,
    pub text: String,
}

impl HealthDigest {
    /// Encodes the digest as JSON for other nodes.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a digest is plain data")
    }

    /// Returns a copy for a node that is now unready for this `reason`, or else ready; `None` if that is no change.
    pub fn with_readiness(&self, reason: Option<&str>) -> Option<Self> {
        let mut digest = (self.load.ready == reason.is_some()).then(|| self.clone())?;
        (digest.load.ready, digest.load.unready_reason) =
            (reason.is_none(), reason.map(str::to_owned));
        Some(digest)
    }

    /// The problems that need attention but do not affect readiness.
    pub fn warnings(&self) -> Vec<String> {
        let warns =
            |it: &&Problem| it.severity > Severity::Notice && !rules::decides_readiness(&it.rule);
        self.problems.iter().filter(warns).map(|problem| problem.message.clone()).collect()
    }

    /// Builds a health summary from the sample at the end of `span`, without problems or history.
    pub(crate) fn from_sample_interval(
        span: &SampleInterval<'_>,
        redis_listeners: &[RedisListener],
        usage: KeyspaceUsage,
    ) -> Self {
        let report = &span.to.report;
        let core = |core: &CoreReport| CoreLoad {
            busy_percent: span.busy_percent(core),
            state_bytes: core.status.state_bytes,
            memory_max: core.status.memory_max,
            replicas: core.status.groups.len(),
            leads: core.meters.led_groups.len(),
            commands: core.status.commands,
            reads: core.status.reads,
            stalls: core.stalls,
        };
        let in_transit = report.cores.iter().flat_map(|core| &core.meters.migrating_slots);
        let leader_report =
            |(members, status)| LeaderReport::from_status(members, status, &usage, report.epoch);
        let unready_reason = report.unready_reasons().into_iter().next();
        let leaderless = report.replicas().filter(|it| it.leader.is_none());
        Self {
            load: NodeStats {
                version: report.version.to_owned(),
                uptime_s: report.uptime_s,
                ready: unready_reason.is_none(),
                unready_reason,
                volume: span.to.host.disk_space,
                cores: report.cores.iter().map(core).collect(),
                cross_group: CrossGroupTxnStats::from_sample_interval(span),
                redis_listeners: redis_listeners.to_vec(),
            },
            forecast: report.keys.forecast,
            groups: report.led_groups().map(leader_report).collect(),
            leaderless: leaderless.map(|it| (it.group, it.keys)).collect(),
            usage,
            in_transit: in_transit.map(|run| (run.first, run.last, run.group)).collect(),
            ..Self::default()
        }
    }

    /// Adds `by_ms` to all timestamps in the health summary, to correct for the clock offset between nodes.
    pub(crate) fn shift_timestamps(mut self, by_ms: i64) -> Self {
        let points = self.history.iter_mut().map(|(at_ms, _)| at_ms);
        let events = self.events.iter_mut().map(|event| &mut event.at_ms);
        for at_ms in points.chain(events).chain([&mut self.at_ms]) {
            *at_ms = at_ms.saturating_add_signed(by_ms);
        }
        self
    }
}

impl CrossGroupTxnStats {
    fn from_sample_interval(span: &SampleInterval<'_>) -> Option<Self> {
        let transactions = |it: &Sample| it.report.sum(|core| core.meters.txn_stats.committed);
        let conflicts = |it: &Sample| it.report.sum(|core| core.meters.txn_stats.conflicts);
        let ages =
            span.to.report.cores.iter().map(|core| core.meters.txn_stats.oldest_prepare_age_ms);
        let load = Self {
            transactions: transactions(span.to),
            conflicts: conflicts(span.to),
            transactions_per_s: span.per_second(span.increase(transactions)),
            conflicts_per_s: span.per_second(span.increase(conflicts)),
            held_slots: span.to.report.sum(|core| core.meters.txn_stats.slots_with_prepared_txns),
            oldest_hold_ms: ages.max().unwrap_or(0),
        };
        (load != Self::default()).then_some(load)
    }
}

impl LeaderReport {
    fn from_status(
        members: &GroupMembers,
        replica: &GroupStatus,
        usage: &KeyspaceUsage,
        epoch: u64,
    ) -> Self {
        let (bytes, commands_per_s) =
            usage.find_group(members.group).map_or((0, 0), GroupSlotUsage::totals);
        Self {
            group: members.group,
            leader: members.leader,
            term: members.term,
            commit_index: members.commit_index,
            keys: replica.keys,
            sessions: replica.sessions,
            bytes,
            commands_per_s,
            lags: members.replicas.iter().map(|it| (it.node, it.up.then_some(it.lag))).collect(),
            learners: members.learners.clone(),
            has_given_all: replica.epoch >= epoch && replica.leaving == 0,
        }
    }
}

pub(crate) fn point_of(span: &SampleInterval<'_>) -> HistoryPoint {
    let (durations, micros) =
        (span.command_durations(), |it: Option<Micros>| it.map_or(0, |it| it.0));
    [
        span.per_second(span.increase(|it| it.command_stats.command_count())),
        span.per_second(span.increase(|it| it.command_stats.error_count())),
        micros(durations.percentile(50)),
        micros(durations.percentile(99)),
        micros(span.log_write_times().percentile(99)),
        span.to.report.cores.iter().map(|core| span.busy_percent(core)).max().unwrap_or(0),
    ]
}
