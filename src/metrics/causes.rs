//! Groups health problems by root cause, so that a lost node yields one line instead of one per affected group.
//!
//! The rules stay independent, because alerts and scripts refer to each by name. Only human-readable output is grouped.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sunstar_base::NodeId;
use sunstar_base::collections::ColdSort;

pub use crate::problem::SYMPTOM_RULE;
use crate::problem::{Problem, join_truncated};
use crate::rules;

/// A health rule that is a root cause, and the rules whose problems it explains.
struct RootCause {
    rule_name: &'static str,
    /// The health rules whose problems this root cause explains, if they concern the same nodes as the cause.
    same_node_symptoms: &'static [&'static str],
    /// The health rules that count as symptoms of this cause on any node.
    any_node_symptoms: &'static [&'static str],
}

/// The root causes in priority order. A problem is attributed to the first one that matches.
const ROOT_CAUSES: &[RootCause] = &[
    RootCause {
        rule_name: "node_refused",
        same_node_symptoms: &["node_down", "replica_down", "replica_in_doubt"],
        any_node_symptoms: &["awaiting_members", "no_leader", SYMPTOM_RULE],
    },
    RootCause {
        rule_name: "node_too_old",
        same_node_symptoms: &["catching_up", "replica_lagging"],
        any_node_symptoms: &["awaiting_members", "no_leader", "upgrade_pending", SYMPTOM_RULE],
    },
    RootCause {
        rule_name: "awaiting_members",
        same_node_symptoms: &["node_down", "replica_down"],
        any_node_symptoms: &["majority_down", "no_leader", "replica_in_doubt", SYMPTOM_RULE],
    },
    RootCause {
        rule_name: "majority_down",
        same_node_symptoms: &["node_down", "replica_down"],
        any_node_symptoms: &[
            "no_leader",
            "commit_stalled",
            "lane_lagging",
            "move_stalled",
            "slot_held",
            SYMPTOM_RULE,
        ],
    },
    RootCause {
        rule_name: "node_down",
        same_node_symptoms: &["replica_down"],
        any_node_symptoms: &["no_leader", SYMPTOM_RULE],
    },
    RootCause {
        rule_name: "drained_node_down",
        same_node_symptoms: &["replica_down"],
        any_node_symptoms: &[],
    },
    RootCause {
        rule_name: "catching_up",
        same_node_symptoms: &["replica_lagging"],
        any_node_symptoms: &[],
    },
    RootCause {
        rule_name: "disk_stalled",
        same_node_symptoms: &["replica_lagging"],
        any_node_symptoms: &[],
    },
    RootCause {
        rule_name: "no_leader",
        same_node_symptoms: &[],
        any_node_symptoms: &[SYMPTOM_RULE],
    },
];

/// Returns one summary for each cause, the most urgent first, and sets each problem's `cause` to its summary's rule.
pub fn group_by_cause(problems: &mut [Problem]) -> Vec<Problem> {
    for problem in &mut *problems {
        problem.cause.clone_from(&problem.rule);
    }
    for explanation in ROOT_CAUSES {
        explanation.attribute_problems(problems);
    }
    let mut causes: Vec<&str> = problems.iter().map(|it| it.cause.as_str()).collect();
    causes.cold_sort();
    causes.dedup();
    let mut summaries: Vec<_> =
        causes.into_iter().map(|it| summarize_cause(it, problems)).collect();
    let position = |problem: &Problem| rules::all_rules().position(|it| it.name == problem.rule);
    summaries.cold_sort_by_key(|summary| (Reverse(summary.severity), position(summary)));
    summaries
}

impl RootCause {
    fn attribute_problems(&self, problems: &mut [Problem]) {
        let mut caused = problems.iter().filter(|it| it.cause == self.rule_name).peekable();
        let Some(&first) = caused.peek() else { return };
        // Collect the nodes that the root cause names. A symptom on any other node is not attributed to it.
        let nodes: Vec<NodeId> = match extract_node_ids(&first.subject).next() {
            Some(_) => caused.flat_map(|it| extract_node_ids(&it.subject)).collect(),
            None => caused.flat_map(|it| extract_node_ids(&it.message)).collect(),
        };
        for problem in problems.iter_mut().filter(|it| it.cause == it.rule) {
            let rule = problem.rule.as_str();
            let is_affected = extract_node_ids(&problem.subject).any(|node| nodes.contains(&node));
            let is_local_effect = is_affected && self.same_node_symptoms.contains(&rule);
            if is_local_effect || self.any_node_symptoms.contains(&rule) {
                self.rule_name.clone_into(&mut problem.cause);
            }
        }
    }
}

fn summarize_cause(cause: &str, problems: &[Problem]) -> Problem {
    let all = || problems.iter().filter(|it| it.cause == cause);
    let merge_rule =
        |rule: &str| merge_problems(&all().filter(|it| it.rule == rule).collect::<Vec<_>>());
    let mut summary = merge_rule(cause);
    // The summary shows only the first problem's message, so append any down nodes that it omits.
    let shown: Vec<_> = extract_node_ids(&summary.message).collect();
    let down = all().filter(|it| it.rule == rules::NODE_DOWN.name && it.rule != cause);
    let hidden = down.flat_map(|it| extract_node_ids(&it.subject)).filter(|it| !shown.contains(it));
    let hidden = Vec::from_iter(hidden.collect::<BTreeSet<_>>());
    if !hidden.is_empty() {
        summary.message = format!("{}; also down: {}", summary.message, join_truncated(&hidden));
    }
    let worst = all().min_by_key(|it| Reverse(it.severity));
    if let Some(worst) = worst.filter(|it| it.severity > summary.severity) {
        summary.message = format!("{}; {}", summary.message, merge_rule(&worst.rule).message);
        summary.severity = worst.severity;
    }
    summary
}

/// Merges problems of one rule, keeping the first message and listing the other subjects.
fn merge_problems(problems: &[&Problem]) -> Problem {
    let mut merged = problems[0].clone();
    let mut others = Vec::new();
    for problem in problems {
        merged.for_s = merged.for_s.max(problem.for_s);
        merged.nodes.extend(&problem.nodes);
        if problem.subject != merged.subject && !others.contains(&&problem.subject) {
            others.push(&problem.subject);
        }
    }
    merged.nodes.cold_sort();
    merged.nodes.dedup();
    if !others.is_empty() {
        merged.message = format!("{} (also {})", merged.message, join_truncated(&others));
    }
    merged
}

/// Extracts the node IDs from a problem's subject or message.
fn extract_node_ids(text: &str) -> impl Iterator<Item = NodeId> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric());
    words.filter_map(|word| word.strip_prefix('n')?.parse().ok().map(NodeId))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary_lines(problems: &[(&str, &str, &str)]) -> Vec<String> {
        let problem = |&(name, subject, message): &(&str, &str, &str)| {
            let rule = rules::all_rules().find(|rule| rule.name == name).expect("a rule");
            rule.new_problem(NodeId(1), subject, message)
        };
        let summaries = group_by_cause(&mut problems.iter().map(problem).collect::<Vec<_>>());
        summaries.iter().map(|it| format!("{}: {}", it.severity.name(), it.message)).collect()
    }

    #[test]
    fn root_causes_refer_to_existing_rules() {
        for it in ROOT_CAUSES {
            for name in [&[it.rule_name], it.same_node_symptoms, it.any_node_symptoms].concat() {
                let exists = rules::all_rules().any(|rule| rule.name == name);
                assert!(name == SYMPTOM_RULE || exists, "{name}");
            }
        }
    }

    #[test]
    fn lost_node_is_summarized_once_and_other_problems_still_show() {
        let problems = [
            ("replica_down", "g1/n2", "g1 misses n2"),
            ("replica_down", "g2/n2", "g2 misses n2"),
            ("replica_down", "g2/n12", "g2 misses n12"),
            ("node_down", "n2", "n2 is down"),
            ("disk_full", "n1/c0", "full"),
        ];
        let expected = ["critical: full", "warning: n2 is down", "warning: g2 misses n12"];
        assert_eq!(summary_lines(&problems), expected);
    }

    #[test]
    fn lost_majority_is_the_root_cause_only_for_its_missing_nodes() {
        let problems = [
            ("majority_down", "g0", "g0 has no majority without n2,n3"),
            ("majority_down", "g1", "g1 has no majority without n3,n4"),
            ("no_leader", "g0", "group g0 has no leader"),
            ("node_down", "n2", "n2 is down"),
            ("node_down", "n3", "n3 is down"),
            ("node_down", "n4", "n4 is down"),
            ("node_down", "n5", "n5 is down"),
        ];
        let expected = [
            "critical: g0 has no majority without n2,n3 (also g1); also down: n4",
            "warning: n5 is down",
        ];
        assert_eq!(summary_lines(&problems), expected);
    }

    #[test]
    fn a_root_cause_takes_the_severity_of_its_worst_symptom_and_names_it() {
        let problems = [
            ("no_leader", "g0", "group g0 has no leader"),
            ("no_leader", "g1", "group g1 has no leader"),
            ("node_down", "n2", "n2 is down"),
            ("node_down", "n3", "n3 is down"),
        ];
        let expected = ["critical: n2 is down (also n3); group g0 has no leader (also g1)"];
        assert_eq!(summary_lines(&problems), expected);
    }
}
