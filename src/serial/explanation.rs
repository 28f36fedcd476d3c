//! Classifies a dependency cycle, and describes its edges.

use crate::anomaly::{Findings, Kind, TxnAndKeyLabeler};
use crate::graph::{DependencyKind, Edge, Graph, WriteOrderEvidence};

/// A dependency between two transactions: one edge, or a path through auxiliary junction nodes.
struct TxnDependency {
    from: usize,
    to: usize,
    kind: DependencyKind,
    key: usize,
    write_order_evidence: Option<WriteOrderEvidence>,
}

/// Reports `cycle`, which begins at a transaction.
pub(crate) fn report_cycle(graph: &Graph, cycle: &[Edge], findings: &mut Findings<'_>) {
    let paths = cycle.chunk_by(|_, next| graph.is_auxiliary_node(next.from()));
    let link = |path: &[Edge]| {
        let (first, last) = (&path[0], &path[path.len() - 1]);
        let (from, to, key) = (first.from(), last.to(), first.key());
        let write_order_evidence = graph.write_order_evidence(last);
        TxnDependency { from, to, kind: first.dependency, key, write_order_evidence }
    };
    let links: Vec<TxnDependency> = paths.map(link).collect();
    findings.add(classify_cycle(&links), |names| {
        let shown = &links[..links.len().min(CYCLE_EDGES_SHOWN_MAX)];
        // Label the cycle's transactions first, so that they get the lowest numbers in the report.
        for link in shown {
            names.txn_label(link.from);
        }
        let mut text: Vec<String> =
            shown.iter().map(|link| describe_dependency(link, names)).collect();
        if shown.len() < links.len() {
            text.push(format!("{} more steps lead back to T1.", links.len() - shown.len()));
        }
        text.join("\n")
    });
}

fn classify_cycle(links: &[TxnDependency]) -> Kind {
    let count = |dependency| links.iter().filter(|link| link.kind == dependency).count();
    let (missed, seen) = (count(DependencyKind::ReadWrite), count(DependencyKind::WriteRead));
    let is_timed = count(DependencyKind::RealTime) > 0;
    if let [one, other] = links {
        let is_torn = |link: &TxnDependency| {
            matches!(link.write_order_evidence, Some(WriteOrderEvidence::ConsistentRead { .. }))
        };
        if is_torn(one) || is_torn(other) || (missed, seen) == (1, 1) && one.key != other.key {
            return Kind::PartlyApplied;
        }
        if (missed, count(DependencyKind::WriteWrite)) == (1, 1) && one.key == other.key {
            return Kind::LostUpdate;
        }
    }
    match missed {
        0 if is_timed => Kind::RealTimeViolation,
        _ if is_timed => Kind::StaleRead,
        0 if seen == 0 => Kind::WriteCycle,
        0 => Kind::CircularFlow,
        1 => Kind::ReadSkew,
        _ => Kind::WriteSkew,
    }
}

fn describe_dependency(link: &TxnDependency, names: &mut TxnAndKeyLabeler<'_>) -> String {
    let (from, to) = (names.txn_label(link.from), names.txn_label(link.to));
    let reason = match link.kind {
        DependencyKind::WriteWrite => {
            format!("{to} wrote {} after {from} did", names.key_label(link.key))
        }
        DependencyKind::WriteRead => {
            format!("{to} saw {from}'s write to {}", names.key_label(link.key))
        }
        DependencyKind::ReadWrite => {
            format!("{from} missed {to}'s write to {}", names.key_label(link.key))
        }
        DependencyKind::RealTime => format!("{from} ended before {to} began"),
        DependencyKind::FromAuxiliaryNode => unreachable!("a link begins at a transaction"),
    };
    let evidence = link.write_order_evidence.map(|evidence| {
        format!("\n  {to}'s value is the newer one: {}.", describe_evidence(evidence, link, names))
    });
    format!("{from} precedes {to}, because {reason}.{}", evidence.unwrap_or_default())
}

fn describe_evidence(
    evidence: WriteOrderEvidence,
    link: &TxnDependency,
    names: &mut TxnAndKeyLabeler<'_>,
) -> String {
    match evidence {
        WriteOrderEvidence::RealTime { earlier_txn: ended, later_txn: started } => {
            let verb = if started == link.to { "wrote" } else { "read" };
            let (ended, started) = (names.txn_label(ended), names.txn_label(started));
            format!(
                "{started} {verb} it after the end of {ended}, which wrote or read the older one"
            )
        }
        WriteOrderEvidence::ConsistentRead { reader } => {
            let reader = names.txn_label(reader);
            format!("{reader} read it, and read another key from the writer of the older one")
        }
    }
}

const CYCLE_EDGES_SHOWN_MAX: usize = 20;
