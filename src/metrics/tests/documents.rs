//! Checks the files generated from the metric and rule tables. `UPDATE_EXPECT=1 cargo test -p sunstar-metrics` rewrites
//! them.

use std::collections::BTreeSet;

use expect_test::expect_file;
use prometheus_client::metrics::MetricType;

use crate::families::{METRIC_SECTIONS, MetricFamily};
use crate::rules::{self, Rule};

/// The marker that ends the handwritten part of a generated file.
const GENERATED_MARKER: &str = "The rest is generated";

#[test]
fn the_manual_lists_every_metric_and_rule() {
    let mut text = String::new();
    for (title, families) in METRIC_SECTIONS {
        let table_head = "\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n";
        text.extend(["\n## ", title, table_head]);
        text.extend(families.iter().map(metric_row));
    }
    text.push_str("\n## Health rules\n\nSee [Monitoring](monitoring.md#health-rules) for how they are applied.\n\n");
    text.push_str("| Rule | Severity | Condition | Grace | Alert after | Remedy |\n|---|---|---|---|---|---|\n");
    text.extend(rules::all_rules().map(rule_row));
    assert_generated("docs/metrics.md", &text);
}

#[test]
fn alert_file_matches_the_rules() {
    let alerts: String = rules::all_rules().filter_map(prometheus_alert).collect();
    assert_generated("tools/monitoring/alerts.yml", &alerts);
}

#[test]
fn the_dashboard_uses_only_metrics_that_exist() {
    let known: BTreeSet<_> =
        METRIC_SECTIONS.iter().flat_map(|(_, it)| *it).map(prometheus_name).collect();
    let dashboard =
        std::fs::read_to_string(repository_path("tools/monitoring/dashboard.json")).unwrap();
    let words = dashboard.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let used: Vec<_> = words.filter(|word| word.starts_with("sunstar_")).collect();
    assert!(used.len() > 20);
    for name in used {
        let family = name.trim_end_matches("_bucket").trim_end_matches("_count");
        assert!(known.contains(family), "{name}");
    }
}

fn assert_generated(file: &str, generated: &str) {
    let text = std::fs::read_to_string(repository_path(file)).unwrap();
    let mark = text.find(GENERATED_MARKER).unwrap();
    let head = &text[..=mark + text[mark..].find('\n').unwrap()];
    expect_file![repository_path(file)].assert_eq(&format!("{head}{generated}"));
}

fn repository_path(file: &str) -> String {
    format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"))
}

fn prometheus_name(family: &MetricFamily) -> String {
    [family.name, if matches!(family.kind, MetricType::Counter) { "_total" } else { "" }].concat()
}

fn metric_row(family: &MetricFamily) -> String {
    let labels: Vec<_> = family.source.labels().iter().map(|it| format!("`{it}`")).collect();
    let (name, kind) = (prometheus_name(family), family.kind.as_str());
    format!("| `{name}` | {kind} | {} | {} |\n", labels.join(", "), family.help)
}

fn rule_row(rule: &Rule) -> String {
    let Rule { name, description: condition, grace_s, remedy, .. } = rule;
    let (severity, after) = (rule.severity.name(), rule.alert_after.unwrap_or("never"));
    let unready = if rules::decides_readiness(name) { ", not ready" } else { "" };
    format!("| `{name}` | {severity}{unready} | {condition} | {grace_s}s | {after} | {remedy} |\n")
}

fn prometheus_alert(rule: &Rule) -> Option<String> {
    let Rule { name, description: condition, remedy, .. } = rule;
    let title: String = name.split('_').map(|it| it[..1].to_uppercase() + &it[1..]).collect();
    let (severity, after) = (rule.severity.name(), rule.alert_after?);
    Some(format!(
        r#"      - alert: Sunstar{title}
        expr: sunstar_health_problems{{rule="{name}"}} > 0
        for: {after}
        labels:
          severity: {severity}
        annotations:
          summary: "{condition}"
          description: "{remedy} The status page of {{{{ $labels.instance }}}} has the details."
"#
    ))
}
