//! Rules about passwords and certificates.

use super::rule::{Check, Rule, RuleInput};
use crate::problem::Severity::{Critical, Warning};

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

pub(super) const RULES: &[Rule] = &[
    Rule {
        name: "no_password",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("10m"),
        description: "The node listens beyond loopback and requires no password",
        remedy: "Set a password, or turn protected mode back on.",
        check: Check::Node(|facts| {
            let message = || format!("{} serves other hosts without a password", facts.node);
            facts.report.security.open.then(message)
        }),
    },
    Rule {
        name: "certificate_expired",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("0s"),
        description: "The node's certificate or one of its authorities has expired",
        remedy: "Replace the certificate and send SIGHUP.",
        check: Check::Node(|facts| {
            (certificate_seconds_left(facts)? == 0)
                .then(|| format!("the certificate of {} has expired", facts.node))
        }),
    },
    Rule {
        name: "certificate_expiring",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("10m"),
        description: "The node's certificate or one of its authorities expires within 14 days",
        remedy: "Replace the certificate and send SIGHUP.",
        check: Check::Node(|facts| {
            let (node, days) =
                (facts.node, certificate_seconds_left(facts)?.div_ceil(SECONDS_PER_DAY));
            let unit = if days == 1 { "day" } else { "days" };
            (1..=14)
                .contains(&days)
                .then(|| format!("the certificate of {node} expires within {days} {unit}"))
        }),
    },
    Rule {
        name: "logins_failing",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "10 logins failed within a minute",
        remedy: "Look for an outdated password, or for somebody guessing.",
        check: Check::CountPerMinute(10, "failed logins", |it| it.report.security.failed_logins),
    },
    Rule {
        name: "commands_denied",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "10 commands were denied within a minute",
        remedy: "Compare the user's rights with what the application does.",
        check: Check::CountPerMinute(10, "commands denied", |it| {
            it.report.security.denied_commands
        }),
    },
    Rule {
        name: "handshakes_failing",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "10 TLS handshakes failed within a minute",
        remedy: "Check the certificates and authorities on both sides.",
        check: Check::CountPerMinute(10, "failed TLS handshakes", |it| {
            it.report.security.failed_handshakes
        }),
    },
];

fn certificate_seconds_left(input: &RuleInput<'_>) -> Option<u64> {
    let expires_at = input.report.security.certificate_expires_at?;
    Some(expires_at.saturating_sub(input.wall_time.0 / 1_000_000))
}
