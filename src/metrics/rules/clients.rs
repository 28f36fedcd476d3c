//! Health rules about client commands, sessions and connections.

use sunstar_base::limits::SESSIONS_MAX;

use super::rule::{Check, Rule, RuleInput};
use crate::problem::Severity::Warning;

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "slot_held",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("2m"),
        description: "A transaction across groups has locked keys for over 30 s, so commands on them fail",
        remedy: "The transaction is very large, or another of its groups is down. Bring that group back, and the keys are freed.",
        check: Check::PerCore(|_, core| {
            let millis = core.meters.txn_stats.oldest_prepare_age_ms;
            (millis > 30_000)
                .then(|| format!("has a slot that a transaction has held for {} s", millis / 1_000))
        }),
    },
    Rule {
        name: "overloaded",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "100 commands in a minute got `Overloaded` or `TRYAGAIN`",
        remedy: "Keep fewer commands in flight, or add capacity.",
        check: Check::CountPerMinute(100, "commands told to retry later", |it| {
            it.command_stats.error_count_by_name("overloaded")
                + it.command_stats.error_count_by_name("TRYAGAIN")
        }),
    },
    Rule {
        name: "commands_failing",
        severity: Warning,
        grace_s: 4,
        alert_after: Some("5m"),
        description: "Over 10% of the commands in a minute failed, and at least 20",
        remedy: "Look up the error, and check the application.",
        check: Check::Node(check_error_rate),
    },
    Rule {
        name: "commands_slow",
        severity: Warning,
        grace_s: 10,
        alert_after: Some("5m"),
        description: "Over 10% of 20 or more commands in a minute took over 500 ms",
        remedy: "Check log write times, round trips and core load.",
        check: Check::Node(check_command_latency),
    },
    Rule {
        name: "sessions_high",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A group holds 90% of the native sessions it may",
        remedy: "Reuse clients, and close them when done.",
        check: Check::PerLeaderReplica(|_, it| {
            (it.sessions >= SESSIONS_MAX as u64 * 9 / 10)
                .then(|| format!("{} holds {} of {SESSIONS_MAX} sessions", it.group, it.sessions))
        }),
    },
    Rule {
        name: "clients_dropped",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A client was closed for its buffers within the last minute",
        remedy: "Make clients read their replies, or raise `--memory`.",
        check: Check::CountPerMinute(1, "clients closed for oversized buffers", |it| {
            it.report.sum(|core| core.meters.overflowed_clients)
        }),
    },
    Rule {
        name: "protocol_errors",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("10m"),
        description: "10 connections in a minute sent malformed frames or were refused",
        remedy: "The log names their addresses. Check ports and cluster names.",
        check: Check::CountPerMinute(10, "malformed or refused connections", |it| {
            it.report.sum(|core| core.meters.protocol_errors)
        }),
    },
];

fn check_error_rate(RuleInput { node, last_minute, .. }: &RuleInput<'_>) -> Option<String> {
    let errors = last_minute.increase(|it| it.command_stats.error_count());
    if errors < 20 || errors <= last_minute.increase(|it| it.command_stats.command_count()) / 10 {
        return None;
    }
    let names = last_minute.to.command_stats.application_errors.keys();
    let name = names
        .max_by_key(|name| last_minute.increase(|it| it.command_stats.error_count_by_name(name)))?;
    Some(format!("{errors} commands failed on {node} in the last minute, most often with {name}"))
}

fn check_command_latency(RuleInput { node, last_minute, .. }: &RuleInput<'_>) -> Option<String> {
    let durations = last_minute.command_durations();
    let millis = durations.percentile(90).filter(|_| durations.count() >= 20)?.0 / 1_000;
    (millis > 500).then(|| format!("a tenth of the commands on {node} take over {millis} ms"))
}
