//! Orders the readers and writers of keys whose states never repeat, such as a list's length.

use crate::accesses::Accesses;
use crate::anomaly::{Findings, Kind};
use crate::graph::{DependencyKind, GraphBuilder};

/// One key's writers whose order is known, as sorted `(key state before the write, transaction)` pairs.
pub(crate) type OrderedKeyWriters = Vec<(i64, usize)>;

/// Returns the writers of `key` in order, including only those that first read a value that the key had just once.
pub(crate) fn infer_writer_order(accesses: &Accesses<'_>, key: usize) -> OrderedKeyWriters {
    let writers = accesses.of_key(key).filter(|access| access.effect.is_some());
    let placed = writers.filter_map(|access| Some((access.observed_state?, access.transaction)));
    let mut chain: OrderedKeyWriters =
        placed.filter(|&(state, _)| accesses.key_cannot_return_to_state(key, state)).collect();
    chain.sort_unstable();
    chain
}

/// Reports lost updates: pairs of transactions that saw the same value of `key` and both changed it.
pub(crate) fn check_lost_updates(accesses: &Accesses<'_>, key: usize, findings: &mut Findings<'_>) {
    for pair in infer_writer_order(accesses, key).windows(2).filter(|pair| pair[0].0 == pair[1].0) {
        findings.add(Kind::LostUpdate, |names| {
            let (one, other) = (names.txn_label(pair[0].1), names.txn_label(pair[1].1));
            let key = names.key_label(key);
            format!("{one} and {other} both changed {key} from the same state, so neither saw the other.")
        });
    }
}

/// Adds edges that order the writers of `chain`, and put each reader of `key` between two of them. The auxiliary node
/// `end_node` follows them all.
pub(crate) fn add_dependency_edges(
    accesses: &Accesses<'_>,
    key: usize,
    chain: &[(i64, usize)],
    end_node: Option<usize>,
    graph: &mut GraphBuilder,
) {
    let writers = || chain.iter().map(|&(_, writer)| writer);
    for (earlier, later) in writers().zip(writers().skip(1).chain(end_node)) {
        graph.add_edge(earlier, later, DependencyKind::WriteWrite, key);
    }
    for access in accesses.of_key(key) {
        let (reader, Some(found)) = (access.transaction, access.observed_state) else { continue };
        let seen = chain.partition_point(|&(before, _)| before < found);
        if let Some(&(_, writer)) = chain[..seen].last() {
            graph.add_edge(writer, reader, DependencyKind::WriteRead, key);
        }
        let missed = chain.get(seen).map(|&(_, writer)| writer).or(end_node);
        if let Some(missed) = missed.filter(|&missed| missed != reader) {
            graph.add_edge(reader, missed, DependencyKind::ReadWrite, key);
        }
    }
}
