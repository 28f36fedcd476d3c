//! Runs the stages of the serializability check, and defines its result.

use crate::accesses::Accesses;
use crate::anomaly::{Anomaly, Findings, Kind, TxnAndKeyLabeler, TxnRef};
use crate::graph::{Graph, GraphBuilder};
use crate::history::{History, KeyType};
use crate::lists::ListChecker;
use crate::search::{SearchResult, search};
use crate::{counters, cycles, explanation, registers, replay, writer_chain};

/// Whether a history is strictly serializable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The history is strictly serializable.
    #[non_exhaustive]
    Serializable {
        /// The indexes of transactions, in an order that was executed and gave every recorded result.
        order: Vec<usize>,
    },
    /// The history is not strictly serializable.
    #[non_exhaustive]
    Violated {
        /// A few examples of each kind of anomaly that was found; never empty.
        anomalies: Vec<Anomaly>,
        /// The number of anomalies found. There may be more, because the check ends with the first stage that finds any.
        anomaly_count: usize,
    },
    /// Inconclusive: no anomaly was found, but the search hit its step limit before finding a valid serial order.
    #[non_exhaustive]
    Undecided {
        /// The transaction that the search was unable to add to the serial order.
        unplaceable_txn: TxnRef,
    },
}

/// Checks whether `history` is strictly serializable. The verdict is deterministic.
pub fn check(history: &History) -> Verdict {
    check_with_search_budget(history, 1)
}

/// Like [`check`], but multiplies the search's step limit by `effort`. With 0, the search makes no guesses.
pub fn check_with_search_budget(history: &History, effort: u32) -> Verdict {
    let mut findings = Findings::new(history);
    let mut accesses = Accesses::new(history, &mut findings);
    let lists = ListChecker::check(&mut accesses, &mut findings);
    check_values(&mut accesses, &mut findings);
    // Stop here, because the dependency graph is valid only if every value read can be traced to a writer.
    if findings.total_count > 0 {
        return violation_verdict(findings);
    }
    let graph = dependency_graph(&accesses, &lists);
    for cycle in cycles::find_cycles(&graph) {
        explanation::report_cycle(&graph, &cycle, &mut findings);
    }
    if findings.total_count > 0 {
        return violation_verdict(findings);
    }
    match search(&accesses, &graph, effort) {
        SearchResult::OrderFound(order) => {
            assert!(replay::is_valid_order(history, &order), "the search found a wrong order");
            Verdict::Serializable { order }
        }
        SearchResult::NoValidOrder(furthest) => {
            findings.add(Kind::NoSerialOrder, |names| {
                let furthest = names.txn_label(furthest);
                format!("The search ruled out every order. None of them got past {furthest}.")
            });
            violation_verdict(findings)
        }
        SearchResult::StepLimitReached(furthest) => {
            Verdict::Undecided { unplaceable_txn: TxnAndKeyLabeler::new(history).txn_ref(furthest) }
        }
    }
}

fn check_values(accesses: &mut Accesses<'_>, findings: &mut Findings<'_>) {
    counters::check_transfer_totals(accesses, findings);
    for (number, key) in accesses.history.keys.iter().enumerate() {
        match key.kind {
            KeyType::List => {}
            KeyType::Counter => counters::check_bounds(accesses, number, findings),
            _ => registers::check_reads(accesses, number, findings),
        }
        writer_chain::check_lost_updates(accesses, number, findings);
    }
}

fn dependency_graph(accesses: &Accesses<'_>, lists: &ListChecker<'_>) -> Graph {
    let mut graph = GraphBuilder::new(accesses.history.records.len());
    for (number, key) in accesses.history.keys.iter().enumerate() {
        if key.kind == KeyType::List {
            lists.add_dependency_edges(accesses, number, &mut graph);
        } else if key.kind == KeyType::Counter {
            let writers = writer_chain::infer_writer_order(accesses, number);
            writer_chain::add_dependency_edges(accesses, number, &writers, None, &mut graph);
        }
    }
    registers::add_dependency_edges(accesses, &mut graph);
    graph.add_real_time_edges(accesses);
    graph.finish()
}

fn violation_verdict(findings: Findings<'_>) -> Verdict {
    Verdict::Violated { anomalies: findings.anomalies, anomaly_count: findings.total_count }
}
