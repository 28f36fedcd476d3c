//! Lists that only grow. The longest read of a list gives the order of its appends, and every other read
//! must be a prefix of it.

use crate::accesses::{Accesses, KeyEffect, ValueOrigin, index_to_key_state, key_state_to_index};
use crate::anomaly::{Findings, Kind};
use crate::graph::{DependencyKind, GraphBuilder};
use crate::history::{History, InternedOp, KeyType};
use crate::writer_chain::{self, OrderedKeyWriters};

#[derive(Clone, Copy, Default)]
struct ListRead<'a> {
    reader: usize,
    key: usize,
    elements: &'a [u32],
}

/// The origin of a list element: the transaction that appended it, and its position among that one's appends.
#[derive(Clone, Copy)]
struct AppendedElement {
    writer: usize,
    index_in_txn: usize,
    append_count: usize,
}

/// Checks the reads of list keys. It keeps each list's longest read, which reveals the order of its appends.
pub(crate) struct ListChecker<'a> {
    /// The longest read of each key; empty for keys that are not lists.
    longest_list_read_by_key: Vec<ListRead<'a>>,
}

impl<'a> ListChecker<'a> {
    /// Reports list reads that no sequence of atomic transactions explains, and marks the writer of every element that
    /// was read as committed.
    pub(crate) fn check(accesses: &mut Accesses<'a>, findings: &mut Findings<'_>) -> Self {
        let history = accesses.history;
        let mut longest = vec![ListRead::default(); history.keys.len()];
        for read in list_reads(history) {
            if read.elements.len() > longest[read.key].elements.len() {
                longest[read.key] = read;
            }
        }
        let mut is_valid = vec![false; longest.len()];
        for (key, read) in longest.iter().enumerate() {
            is_valid[key] = check_elements(accesses, read, findings);
        }
        for read in list_reads(history) {
            let other = &longest[read.key];
            if is_valid[read.key] && !other.elements.starts_with(read.elements) {
                is_valid[read.key] = false;
                if check_elements(accesses, &read, findings) {
                    report_divergence(&read, other, findings);
                }
            }
        }
        for (key, read) in longest.iter().enumerate() {
            if is_valid[key] && history.keys[key].kind == KeyType::List {
                check_appends_are_atomic(accesses, key, read.elements, findings);
                for &item in read.elements {
                    let writer = look_up_element(accesses, item).writer;
                    accesses.is_committed[writer] = true;
                }
            }
        }
        Self { longest_list_read_by_key: longest }
    }

    /// Adds graph edges that order the transactions on the list `key`. Appends that no read saw may be in any order.
    pub(crate) fn add_dependency_edges(
        &self,
        accesses: &Accesses<'_>,
        key: usize,
        graph: &mut GraphBuilder,
    ) {
        let elements = self.longest_list_read_by_key[key].elements;
        let placed = (0..).zip(elements.iter().map(|&item| look_up_element(accesses, item)));
        let mut chain: OrderedKeyWriters =
            placed.filter(|(_, it)| it.index_in_txn == 0).map(|(at, it)| (at, it.writer)).collect();
        let mut seen: Vec<usize> = chain.iter().map(|&(_, writer)| writer).collect();
        seen.sort_unstable();
        let mut end_node = None;
        for access in accesses.of_key(key).filter(|access| access.effect.is_some()) {
            let writer = access.transaction;
            if !accesses.is_committed[writer] || seen.binary_search(&writer).is_ok() {
                continue;
            }
            let end = index_to_key_state(elements.len());
            if access.observed_state == Some(end) {
                chain.push((end, writer));
            } else {
                let junction = *end_node.get_or_insert_with(|| graph.add_auxiliary_node());
                graph.add_edge(junction, writer, DependencyKind::FromAuxiliaryNode, key);
            }
        }
        writer_chain::add_dependency_edges(accesses, key, &chain, end_node, graph);
    }
}

fn list_reads(history: &History) -> impl Iterator<Item = ListRead<'_>> {
    (0..history.records.len()).flat_map(move |reader| {
        history.steps_of(reader).iter().filter_map(move |step| match &step.action {
            InternedOp::ReadList(range) => {
                Some(ListRead { reader, key: step.key, elements: history.list_elements_in(range) })
            }
            _ => None,
        })
    })
}

fn look_up_element(accesses: &Accesses<'_>, item: u32) -> AppendedElement {
    let ValueOrigin::OneWriter { access_index: access, index_in_txn } =
        accesses.value_origins[item as usize]
    else {
        unreachable!("the origin of element {item} was checked");
    };
    let access = &accesses.all[access];
    let Some(KeyEffect::Append { count }) = access.effect else { unreachable!("{access:?}") };
    AppendedElement { writer: access.transaction, index_in_txn, append_count: count }
}

/// Checks that each element was appended, appears once, and is adjacent to its transaction's other appends. Returns
/// whether the read is valid.
fn check_elements(
    accesses: &Accesses<'_>,
    read: &ListRead<'_>,
    findings: &mut Findings<'_>,
) -> bool {
    let &ListRead { reader, key, elements } = read;
    let mut items = elements.iter().map(|&item| item as usize);
    if items.any(|item| accesses.report_invalid_read(reader, key, item, findings)) {
        return false;
    }
    let mut sorted = elements.to_vec();
    sorted.sort_unstable();
    if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        findings.add(Kind::Duplicate, |names| {
            let (reader, key) = (names.txn_label(reader), names.key_label(key));
            let writer = names.txn_label(look_up_element(accesses, pair[0]).writer);
            let item = names.format_value(pair[0] as usize);
            format!("{reader} read {item} twice in {key}, but {writer} appended it once.")
        });
        return false;
    }
    let Some(torn) = first_interleaved_append(accesses, elements) else { return true };
    let present =
        elements.iter().filter(|&&it| look_up_element(accesses, it).writer == torn.writer).count();
    let (kind, flaw) = if present == torn.append_count {
        (Kind::WriteCycle, "are not side by side in their order")
    } else {
        (Kind::PartlyApplied, "are there only in part")
    };
    findings.add(kind, |names| {
        let (reader, key) = (names.txn_label(reader), names.key_label(key));
        let writer = names.txn_label(torn.writer);
        format!("{reader} read {key}, and the appends of {writer} {flaw}.")
    });
    false
}

/// Returns an element of the first transaction whose appends are not contiguous. The last transaction may be incomplete.
fn first_interleaved_append(accesses: &Accesses<'_>, elements: &[u32]) -> Option<AppendedElement> {
    let mut unfinished: Option<AppendedElement> = None;
    for &item in elements {
        let next = look_up_element(accesses, item);
        match unfinished {
            Some(last)
                if (next.writer, next.index_in_txn) != (last.writer, last.index_in_txn + 1) =>
            {
                return Some(last);
            }
            None if next.index_in_txn != 0 => return Some(next),
            _ => unfinished = (next.index_in_txn + 1 < next.append_count).then_some(next),
        }
    }
    None
}

/// Checks that no reader saw only some of another transaction's appends to the list.
fn check_appends_are_atomic(
    accesses: &Accesses<'_>,
    key: usize,
    elements: &[u32],
    findings: &mut Findings<'_>,
) {
    for access in accesses.of_key(key) {
        let Some(&item) =
            access.observed_state.and_then(|it| elements[..key_state_to_index(it)].last())
        else {
            continue;
        };
        let last = look_up_element(accesses, item);
        if last.writer == access.transaction {
            access.report_read_before_write(findings);
        } else if last.index_in_txn + 1 < last.append_count {
            findings.add(Kind::IntermediateRead, |names| {
                let (reader, key) = (names.txn_label(access.transaction), names.key_label(key));
                let (writer, item) =
                    (names.txn_label(last.writer), names.format_value(item as usize));
                format!(
                    "{reader} read {key} up to {item}, but {writer} appended that and more at once."
                )
            });
        }
    }
}

fn report_divergence(read: &ListRead<'_>, longer: &ListRead<'_>, findings: &mut Findings<'_>) {
    findings.add(Kind::DivergentList, |names| {
        let same = read.elements.iter().zip(longer.elements).take_while(|(a, b)| a == b).count();
        let [one, other] = [read, longer].map(|it| {
            let reader = names.txn_label(it.reader);
            format!("{reader} read {}", names.format_value(it.elements[same] as usize))
        });
        format!("At index {same} of {}, {one} and {other}.", names.key_label(read.key))
    });
}
