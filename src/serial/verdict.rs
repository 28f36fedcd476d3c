//! The stages of the check, and its result.

use crate::accesses::Accesses;
use crate::anomaly::{Anomaly, Cited, Findings, Kind, Names};
use crate::graph::{Builder, Graph};
use crate::history::{History, Usage};
use crate::lists::Lists;
use crate::search::{Ending, search};
use crate::{chain, counters, cycles, explanation, registers, replay};

/// Whether a history is strictly serializable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// It is.
    #[non_exhaustive]
    Serializable {
        /// The indexes of transactions, in an order that was executed and gave every recorded result.
        order: Vec<usize>,
    },
    /// It is not.
    #[non_exhaustive]
    Violated {
        /// A few examples of each kind that was found, and at least one.
        anomalies: Vec<Anomaly>,
        /// How many were found. There may be more, because the check ends with the first stage that finds any.
        count: usize,
    },
    /// No anomaly was found, but no order either before the search reached its limit.
    #[non_exhaustive]
    Undecided {
        /// The search did not get past this transaction.
        furthest: Cited,
    },
}

/// Judges `history`. Equal histories get equal verdicts.
pub fn check(history: &History) -> Verdict {
    check_with_effort(history, 1)
}

/// Like [`check`], but lets the search take `effort` times as many steps. With 0 it makes no choice.
pub fn check_with_effort(history: &History, effort: u32) -> Verdict {
    let mut findings = Findings::new(history);
    let mut accesses = Accesses::of(history, &mut findings);
    let lists = Lists::check(&mut accesses, &mut findings);
    check_values(&mut accesses, &mut findings);
    // Dependencies mean something only if every value that was read can be traced.
    if findings.count > 0 {
        return violated(findings);
    }
    let graph = dependencies(&accesses, &lists);
    for cycle in cycles::find(&graph) {
        explanation::report(&graph, &cycle, &mut findings);
    }
    if findings.count > 0 {
        return violated(findings);
    }
    match search(&accesses, &graph, effort) {
        Ending::Order(order) => {
            assert!(replay::explains(history, &order), "the search found a wrong order");
            Verdict::Serializable { order }
        }
        Ending::Exhausted(furthest) => {
            findings.add(Kind::NoOrder, |names| {
                let furthest = names.transaction(furthest);
                format!("The search ruled out every order. None of them got past {furthest}.")
            });
            violated(findings)
        }
        Ending::Stopped(furthest) => {
            Verdict::Undecided { furthest: Names::new(history).cite(furthest) }
        }
    }
}

fn check_values(accesses: &mut Accesses<'_>, findings: &mut Findings<'_>) {
    counters::check_totals(accesses, findings);
    for (number, key) in accesses.history.keys.iter().enumerate() {
        match key.usage {
            Usage::List => {}
            Usage::Counter => counters::check(accesses, number, findings),
            _ => registers::check(accesses, number, findings),
        }
        chain::check_updates(accesses, number, findings);
    }
}

fn dependencies(accesses: &Accesses<'_>, lists: &Lists<'_>) -> Graph {
    let mut graph = Builder::new(accesses.history.records.len());
    for (number, key) in accesses.history.keys.iter().enumerate() {
        if key.usage == Usage::List {
            lists.link(accesses, number, &mut graph);
        } else if key.usage == Usage::Counter {
            chain::link(accesses, number, &chain::of_results(accesses, number), None, &mut graph);
        }
    }
    registers::link(accesses, &mut graph);
    graph.add_real_time(accesses);
    graph.finish()
}

fn violated(findings: Findings<'_>) -> Verdict {
    Verdict::Violated { anomalies: findings.anomalies, count: findings.count }
}
