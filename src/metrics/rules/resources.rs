//! Rules about a node's disk, memory, CPUs and file descriptors.

use sunstar_reactor::RamLevel;

use super::rule::{Check, Rule, RuleInput, per_core, violation_for};
use crate::problem::Severity::{Critical, Warning};
use crate::sample::DiskSpace;

const DISK_FULL_MESSAGE: &str =
    "the disk is full: writes are refused until there is room, which is noticed within a second";

const RAM_REMEDY: &str = "Give the node more RAM, stop other processes there or delete keys.";

/// The approximate number of descriptors that a core needs besides its connections.
const FILES_PER_CORE: u64 = 32;

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "disk_full",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("30s"),
        description: "The log cannot grow",
        remedy: "Free space on the volume of the data directory.",
        check: Check::Readiness(|report| {
            let is_full = report.cores.iter().any(|core| core.status.disk_full);
            Vec::from_iter(violation_for(
                report.node,
                is_full.then(|| DISK_FULL_MESSAGE.to_owned()),
            ))
        }),
    },
    Rule {
        name: "disk_low",
        severity: Warning,
        grace_s: 4,
        alert_after: Some("5m"),
        description: "Free space is under 5%, or under the state plus two segments per core",
        remedy: "Free space or enlarge the volume.",
        check: Check::Node(check_disk_space),
    },
    Rule {
        name: "disk_stalled",
        severity: Critical,
        grace_s: 2,
        alert_after: Some("30s"),
        description: "A log write has been in flight for 5 seconds",
        remedy: "Check the device and the kernel log.",
        check: Check::Readiness(|report| {
            per_core(report, |core| {
                let seconds = core.meters.oldest_write_age.0 / 1_000_000;
                (seconds >= 5).then(|| format!("has waited {seconds} s for a log write"))
            })
        }),
    },
    Rule {
        name: "disk_slow",
        severity: Warning,
        grace_s: 10,
        alert_after: Some("5m"),
        description: "The median of 10 or more log writes in a minute is over 100 ms",
        remedy: "Check the device, its I/O limits and its other users.",
        check: Check::Node(|facts| {
            let writes = facts.last_minute.log_write_times();
            let millis = writes.percentile(50).filter(|_| writes.count() >= 10)?.0 / 1_000;
            (millis > 100).then(|| format!("log writes on {} take {millis} ms", facts.node))
        }),
    },
    Rule {
        name: "memory_full",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("30s"),
        description: "A node has used its `--memory`",
        remedy: "Delete keys, raise `--memory` or add nodes.",
        check: Check::Node(|facts| {
            let node = facts.node;
            is_memory_full(facts).then(|| {
                format!("{node} is out of memory: its groups refuse writes that need more")
            })
        }),
    },
    Rule {
        name: "memory_high",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A node has used 90% of its `--memory`",
        remedy: "Delete keys, raise `--memory` or add nodes.",
        check: Check::Node(|facts| {
            let (used, max) = state_bytes_and_limit(facts);
            let percent = (used * 100).checked_div(max).filter(|_| !is_memory_full(facts))?;
            (percent >= 90).then(|| format!("{} has used {percent}% of its memory", facts.node))
        }),
    },
    Rule {
        name: "ram_full",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("30s"),
        description: "A node takes no more data, because its cgroup or machine is out of memory",
        remedy: RAM_REMEDY,
        check: Check::Node(|facts| {
            Some(
                check_ram(facts, RamLevel::Full)?
                    + ": it falls behind, or its groups refuse writes",
            )
        }),
    },
    Rule {
        name: "ram_low",
        severity: Warning,
        grace_s: 4,
        alert_after: Some("5m"),
        description: "A node's cgroup or machine has less than twice the node's margin of memory free",
        remedy: RAM_REMEDY,
        check: Check::Node(|facts| check_ram(facts, RamLevel::Low)),
    },
    Rule {
        name: "replica_stalled",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("30s"),
        description: "A replica applies nothing, because its node has no memory for the next entry",
        remedy: "Raise `--memory` or the RAM, delete keys or move groups to other nodes.",
        check: Check::PerReplica(|it| {
            it.stalled.then(|| format!("its replica of {} waits for memory", it.group))
        }),
    },
    Rule {
        name: "core_stalling",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A core stalled for over a second three times within a minute",
        remedy: "Look for CPU throttling, swapping or a paused machine.",
        check: Check::PerCore(|facts, core| {
            let stalls = facts.last_minute.counter_increase_on_core(core, |it| it.stalls);
            (stalls >= 3).then(|| format!("stalled {stalls} times in the last minute"))
        }),
    },
    Rule {
        name: "core_saturated",
        severity: Warning,
        grace_s: 10,
        alert_after: Some("15m"),
        description: "A core was over 90% busy during the last minute",
        remedy: "Spread the load over more groups, cores or nodes.",
        check: Check::PerCore(|facts, core| {
            let percent = facts.last_minute.busy_percent(core);
            (percent > 90).then(|| format!("is {percent}% busy"))
        }),
    },
    Rule {
        name: "connections_high",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "Connections and files take about 75% of the descriptor limit",
        remedy: "Raise the limit on open files, or look for leaked connections.",
        check: Check::Node(check_descriptors),
    },
];

/// Reports low disk space. The threshold includes the state size, because freeing a segment may require new snapshots
/// of all groups.
fn check_disk_space(input: &RuleInput<'_>) -> Option<String> {
    let host = &input.last_interval.to.host;
    let DiskSpace { size, available } = host.disk_space.filter(|volume| volume.size > 0)?;
    let needed = input.report.sum(|core| core.status.state_bytes + 2 * host.segment_bytes);
    (available < needed.max(size / 20)).then(|| {
        format!("the disk of {} has {} of {} MiB free", input.node, available >> 20, size >> 20)
    })
}

/// Describes the node's RAM, if `level` is the worst that any core reports.
fn check_ram(input: &RuleInput<'_>, level: RamLevel) -> Option<String> {
    let worst = input.report.cores.iter().map(|core| core.meters.ram_level).max()?;
    let usage = input.report.ram_usage().filter(|_| worst == level)?;
    let (charged, limit) = (usage.charged_bytes() >> 20, usage.limit_bytes >> 20);
    Some(format!(
        "the cgroup or machine of {} has used {charged} of {limit} MiB of memory",
        input.node
    ))
}

fn check_descriptors(input: &RuleInput<'_>) -> Option<String> {
    let (node, max) = (input.node, input.last_interval.to.host.descriptors_max?);
    let connections = input.report.sum(|core| core.connections as u64);
    let files = input.report.sum(|core| FILES_PER_CORE + core.status.log_segments);
    (connections + files >= max / 4 * 3)
        .then(|| format!("{node} has {connections} connections and may open {max} files"))
}

/// Returns the bytes of the node's replica states without their histories, which give way to writes, and its `--memory` limit.
fn state_bytes_and_limit(input: &RuleInput<'_>) -> (u64, u64) {
    let report = input.report;
    let kept = report.sum(|core| core.status.state_bytes.saturating_sub(core.status.history_bytes));
    (kept, report.sum(|core| core.status.memory_max))
}

fn is_memory_full(input: &RuleInput<'_>) -> bool {
    let (used, max) = state_bytes_and_limit(input);
    used > max || input.report.cores.iter().any(|core| core.status.memory_full)
}
