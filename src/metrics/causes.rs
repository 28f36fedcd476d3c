//! Sums problems up by their cause: one lost node is one line, not one for each group that misses it.
//!
//! The rules stay independent, because alerts and scripts ask for each by name. Only what people read is folded.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sunstar_base::NodeId;
use sunstar_base::collections::ColdSort;

use crate::digest::Problem;
use crate::rules::{self, named};

/// What `ctl health` notices itself, without a rule: the shard master or a node does not answer, or is not ready.
pub const SYMPTOM: &str = "symptom";

/// A rule whose problems account for those of others.
struct Explanation {
    cause: &'static str,
    /// Rules that it explains on the nodes that it names.
    on_its_nodes: &'static [&'static str],
    /// Rules that it explains wherever they apply.
    anywhere: &'static [&'static str],
}

/// The first one that applies takes a problem.
const EXPLANATIONS: &[Explanation] = &[
    Explanation {
        cause: "node_refused",
        on_its_nodes: &["node_down", "replica_down", "replica_in_doubt"],
        anywhere: &["awaiting_members", "no_leader", SYMPTOM],
    },
    Explanation {
        cause: "awaiting_members",
        on_its_nodes: &["node_down", "replica_down"],
        anywhere: &["majority_down", "no_leader", "replica_in_doubt", SYMPTOM],
    },
    Explanation {
        cause: "majority_down",
        on_its_nodes: &["node_down", "replica_down"],
        anywhere: &[
            "no_leader",
            "commit_stalled",
            "lane_lagging",
            "move_stalled",
            "slot_held",
            SYMPTOM,
        ],
    },
    Explanation {
        cause: "node_down",
        on_its_nodes: &["replica_down"],
        anywhere: &["no_leader", SYMPTOM],
    },
    Explanation { cause: "drained_node_down", on_its_nodes: &["replica_down"], anywhere: &[] },
    Explanation { cause: "catching_up", on_its_nodes: &["replica_lagging"], anywhere: &[] },
    Explanation { cause: "disk_stalled", on_its_nodes: &["replica_lagging"], anywhere: &[] },
    Explanation { cause: "no_leader", on_its_nodes: &[], anywhere: &[SYMPTOM] },
];

/// Returns one summary for each cause, the most urgent first, and sets each problem's `cause` to its summary's rule.
pub fn fold(problems: &mut [Problem]) -> Vec<Problem> {
    for problem in &mut *problems {
        problem.cause.clone_from(&problem.rule);
    }
    for explanation in EXPLANATIONS {
        explanation.apply(problems);
    }
    let mut causes: Vec<&str> = problems.iter().map(|it| it.cause.as_str()).collect();
    causes.cold_sort();
    causes.dedup();
    let mut summaries: Vec<_> = causes.into_iter().map(|it| summary(it, problems)).collect();
    let position = |problem: &Problem| rules::all().position(|it| it.name == problem.rule);
    summaries.cold_sort_by_key(|summary| (Reverse(summary.severity), position(summary)));
    summaries
}

impl Explanation {
    fn apply(&self, problems: &mut [Problem]) {
        let mut own = problems.iter().filter(|it| it.cause == self.cause).peekable();
        let Some(&first) = own.peek() else { return };
        // A node that none of them names keeps its own line.
        let nodes: Vec<NodeId> = match nodes_in(&first.subject).next() {
            Some(_) => own.flat_map(|it| nodes_in(&it.subject)).collect(),
            None => own.flat_map(|it| nodes_in(&it.message)).collect(),
        };
        for problem in problems.iter_mut().filter(|it| it.cause == it.rule) {
            let rule = problem.rule.as_str();
            let is_there = nodes_in(&problem.subject).any(|node| nodes.contains(&node));
            if self.anywhere.contains(&rule) || is_there && self.on_its_nodes.contains(&rule) {
                self.cause.clone_into(&mut problem.cause);
            }
        }
    }
}

fn summary(cause: &str, problems: &[Problem]) -> Problem {
    let all = || problems.iter().filter(|it| it.cause == cause);
    let of_rule = |rule: &str| merged(&all().filter(|it| it.rule == rule).collect::<Vec<_>>());
    let mut summary = of_rule(cause);
    // The summary has only the first message, and must hide no node that is down.
    let shown: Vec<_> = nodes_in(&summary.message).collect();
    let down = all().filter(|it| it.rule == rules::NODE_DOWN.name && it.rule != cause);
    let hidden = down.flat_map(|it| nodes_in(&it.subject)).filter(|it| !shown.contains(it));
    let hidden = Vec::from_iter(hidden.collect::<BTreeSet<_>>());
    if !hidden.is_empty() {
        summary.message = format!("{}; also down: {}", summary.message, named(&hidden));
    }
    let worst = all().min_by_key(|it| Reverse(it.severity));
    if let Some(worst) = worst.filter(|it| it.severity > summary.severity) {
        summary.message = format!("{}; {}", summary.message, of_rule(&worst.rule).message);
        summary.severity = worst.severity;
    }
    summary
}

/// Problems of one rule as one: the first message, and the subjects of the others.
fn merged(problems: &[&Problem]) -> Problem {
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
        merged.message = format!("{} (also {})", merged.message, named(&others));
    }
    merged
}

/// Problems of older nodes carry nothing but their texts, so nodes are read from those.
fn nodes_in(text: &str) -> impl Iterator<Item = NodeId> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric());
    words.filter_map(|word| word.strip_prefix('n')?.parse().ok().map(NodeId))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(problems: &[(&str, &str, &str)]) -> Vec<String> {
        let problem = |&(name, subject, message): &(&str, &str, &str)| {
            let rule = rules::all().find(|rule| rule.name == name).expect("a rule");
            rule.problem(NodeId(1), subject, message)
        };
        let summaries = fold(&mut problems.iter().map(problem).collect::<Vec<_>>());
        summaries.iter().map(|it| format!("{}: {}", it.severity.name(), it.message)).collect()
    }

    #[test]
    fn explanations_name_rules() {
        for it in EXPLANATIONS {
            for &name in [&[it.cause], it.on_its_nodes, it.anywhere].into_iter().flatten() {
                assert!(name == SYMPTOM || rules::all().any(|rule| rule.name == name), "{name}");
            }
        }
    }

    #[test]
    fn a_lost_node_is_one_line_and_hides_no_other_trouble() {
        let problems = [
            ("replica_down", "g1/n2", "g1 misses n2"),
            ("replica_down", "g2/n2", "g2 misses n2"),
            ("replica_down", "g2/n12", "g2 misses n12"),
            ("node_down", "n2", "n2 is down"),
            ("disk_full", "n1/c0", "full"),
        ];
        assert_eq!(
            lines(&problems),
            ["critical: full", "warning: n2 is down", "warning: g2 misses n12"]
        );
    }

    #[test]
    fn a_lost_majority_takes_only_the_nodes_that_it_names() {
        let problems = [
            ("majority_down", "g0", "g0 has no majority without n2,n3"),
            ("majority_down", "g1", "g1 has no majority without n3,n4"),
            ("no_leader", "g0", "group g0 has no leader"),
            ("node_down", "n2", "n2 is down"),
            ("node_down", "n3", "n3 is down"),
            ("node_down", "n4", "n4 is down"),
            ("node_down", "n5", "n5 is down"),
        ];
        assert_eq!(
            lines(&problems),
            [
                "critical: g0 has no majority without n2,n3 (also g1); also down: n4",
                "warning: n5 is down"
            ]
        );
    }

    #[test]
    fn a_cause_is_as_urgent_as_its_worst_effect_and_names_it() {
        let problems = [
            ("no_leader", "g0", "group g0 has no leader"),
            ("no_leader", "g1", "group g1 has no leader"),
            ("node_down", "n2", "n2 is down"),
            ("node_down", "n3", "n3 is down"),
        ];
        assert_eq!(
            lines(&problems),
            ["critical: n2 is down (also n3); group g0 has no leader (also g1)"]
        );
    }
}
