//! Registers. A read names its writer if the value is unique, but nothing gives the order of all writes.
//!
//! A *version* is one write with the reads that are known to have seen it. One version precedes another if:
//!
//! - it is the key's initial absence;
//! - the other's writer read it;
//! - one of its transactions ended before one of the other's began;
//! - a reader of the other saw its writer's effect on another key.
//!
//! All of the earlier version then precede the later one's writer. The last two rules can hold for
//! quadratically many pairs, so only the closest pairs get edges. The search enforces the rest.

use crate::accesses::{Access, Accesses, ValueOrigin, key_state_to_index};
use crate::anomaly::Findings;
use crate::graph::{DependencyKind, GraphBuilder, WriteOrderEvidence};
use crate::history::{KeyType, to_u32};

/// Reports reads of `key` whose value has no valid writer. Marks the sole writer of a read value as committed.
pub(crate) fn check_reads(accesses: &mut Accesses<'_>, key: usize, findings: &mut Findings<'_>) {
    for &index in &accesses.by_key[key] {
        let read = accesses.all[index];
        let Some(item) = read.observed_state.map(key_state_to_index) else { continue };
        match accesses.value_origins[item] {
            ValueOrigin::OneWriter { access_index, .. } if access_index == index => {
                read.report_read_before_write(findings);
            }
            ValueOrigin::OneWriter { access_index, .. } => {
                accesses.is_committed[accesses.all[access_index].transaction] = true;
            }
            _ => _ = accesses.report_invalid_read(read.transaction, key, item, findings),
        }
    }
}

/// Adds to `graph` the dependencies that follow from reads and writes of all register keys.
pub(crate) fn add_dependency_edges(accesses: &Accesses<'_>, graph: &mut GraphBuilder) {
    let keys = accesses.history.keys.iter().enumerate();
    let version_index_by_write = vec![0; accesses.all.len()];
    let mut versions =
        RegisterVersions { accesses, graph, versions: Vec::new(), version_index_by_write };
    for (key, _) in keys.filter(|(_, key)| key.kind == KeyType::Register) {
        let initial = versions.add_writers(key);
        versions.add_readers(key, initial);
        for written in initial + 1..versions.versions.len() {
            versions.add_edge(initial, written, None);
        }
        versions.order_by_later_writes(initial + 1);
        versions.order_by_later_reads(initial + 1);
    }
    for &reader in &accesses.txns_by_end {
        versions.order_writes_by_atomicity(reader);
    }
}

#[derive(Default)]
struct RegisterVersion {
    key: usize,
    /// The transaction that wrote this version; `None` for the key's initial absence.
    writer: Option<usize>,
    /// The helper graph node that is ordered after this value's writer and all its readers; `None` without readers.
    after_readers_node: Option<usize>,
    /// The transaction that read this version and overwrote it. Two of them would have been reported as a lost update.
    next_writer: Option<usize>,
    /// The start time of the transaction that wrote this version.
    writer_start: u64,
    /// The end time and index of the first transaction to end among this value's writer and readers.
    earliest_txn_end: (u64, usize),
    /// The start time and index of the last transaction to start among those that wrote or read this value.
    latest_txn_start: (u64, usize),
}

struct RegisterVersions<'a> {
    accesses: &'a Accesses<'a>,
    graph: &'a mut GraphBuilder,
    /// The versions of all keys processed so far: each key's initial version, then the rest by writer start time.
    versions: Vec<RegisterVersion>,
    /// For each access that is a committed write, the index of its version in `all`.
    version_index_by_write: Vec<u32>,
}

impl RegisterVersions<'_> {
    /// Adds the initial version of `key`, and one for each committed write. Returns the index of the initial version.
    fn add_writers(&mut self, key: usize) -> usize {
        let (accesses, initial) = (self.accesses, self.versions.len());
        let blank = || RegisterVersion { key, ..RegisterVersion::default() };
        self.versions.push(blank());
        for &index in &accesses.by_key[key] {
            let Access { transaction, effect, .. } = accesses.all[index];
            if effect.is_some() && accesses.is_committed[transaction] {
                let record = &accesses.history.records[transaction];
                self.version_index_by_write[index] = to_u32(self.versions.len());
                self.versions.push(RegisterVersion {
                    writer: Some(transaction),
                    writer_start: record.start,
                    earliest_txn_end: (record.deadline(), transaction),
                    latest_txn_start: (record.start, transaction),
                    ..blank()
                });
            }
        }
        initial
    }

    fn add_readers(&mut self, key: usize, initial: usize) {
        let accesses = self.accesses;
        let mut reads: Vec<(&Access, usize)> = Vec::new();
        for access in accesses.of_key(key) {
            let is_initial =
                |found| accesses.value_origins[key_state_to_index(found)] == ValueOrigin::Initial;
            let absence = access.observed_state.is_some_and(is_initial).then_some(initial);
            reads.extend(self.version_read_by(access).or(absence).map(|version| (access, version)));
        }
        for &(access, version) in reads.iter().filter(|(access, _)| access.effect.is_some()) {
            self.versions[version].next_writer = Some(access.transaction);
        }
        for (access, version) in reads {
            let (reader, version, graph) =
                (access.transaction, &mut self.versions[version], &mut *self.graph);
            let record = &accesses.history.records[reader];
            version.earliest_txn_end = version.earliest_txn_end.min((record.end, reader));
            version.latest_txn_start = version.latest_txn_start.max((record.start, reader));
            let end = *version.after_readers_node.get_or_insert_with(|| {
                let end = graph.add_auxiliary_node();
                if let Some(writer) = version.writer {
                    graph.add_edge(writer, end, DependencyKind::WriteWrite, key);
                }
                end
            });
            graph.add_edge(reader, end, DependencyKind::ReadWrite, key);
            if let Some(writer) = version.writer {
                graph.add_edge(writer, reader, DependencyKind::WriteRead, key);
            }
            if let Some(successor) = version.next_writer.filter(|&it| it != reader) {
                graph.add_edge(reader, successor, DependencyKind::ReadWrite, key);
            }
        }
    }

    /// Returns the index of the version that `access` read, if it read a register value with a single writer.
    fn version_read_by(&self, access_index: &Access) -> Option<usize> {
        let is_register = self.accesses.history.keys[access_index.key].kind == KeyType::Register;
        let value_id = key_state_to_index(access_index.observed_state.filter(|_| is_register)?);
        let origin = self.accesses.value_origins[value_id];
        let ValueOrigin::OneWriter { access_index, .. } = origin else { return None };
        Some(self.version_index_by_write[access_index] as usize)
    }

    /// Adds real-time ordering edges for `versions[first..]`. Among the writes that began after a
    /// version was first seen, the edge goes to the one that was itself seen first.
    fn order_by_later_writes(&mut self, first: usize) {
        let mut soonest: Vec<usize> = (first..self.versions.len()).collect();
        let first_seen = |version: usize| self.versions[version].earliest_txn_end;
        for at in (1..soonest.len()).rev() {
            if first_seen(soonest[at]) < first_seen(soonest[at - 1]) {
                soonest[at - 1] = soonest[at];
            }
        }
        for earlier in first..self.versions.len() {
            let (time, ended) = self.versions[earlier].earliest_txn_end;
            let next = self.versions[first..].partition_point(|it| it.writer_start <= time);
            // A written value that was never read needs no edge, because the real-time edges already imply the order.
            let was_read = self.versions[earlier].after_readers_node.is_some();
            if was_read && let Some(&later) = soonest.get(next) {
                let later_txn = self.versions[later].writer.expect("a written version");
                let evidence = WriteOrderEvidence::RealTime { earlier_txn: ended, later_txn };
                self.add_edge(earlier, later, Some(evidence));
            }
        }
    }

    /// Infers write order for `versions[first..]`: if a value was still read after a concurrent write had ended, that
    /// write must have come before the value's own.
    fn order_by_later_reads(&mut self, first: usize) {
        let mut by_end: Vec<usize> = (first..self.versions.len()).collect();
        by_end.sort_by_key(|&version| self.versions[version].earliest_txn_end);
        for later in first..self.versions.len() {
            let RegisterVersion { writer_start, earliest_txn_end, .. } = self.versions[later];
            let (time, later_txn) = self.versions[later].latest_txn_start;
            let ended_before =
                |time| by_end.partition_point(|&it| self.versions[it].earliest_txn_end.0 < time);
            let ended_between = &by_end[ended_before(writer_start)..ended_before(time)];
            for &earlier in ended_between.iter().take(WRITES_COMPARED_PER_READ_MAX) {
                // Skip a write that began after the value `later` was already visible. Reading `later` after such a
                // write is reported as a stale read instead, whose dependency cycle is easier to understand.
                if self.versions[earlier].writer_start <= earliest_txn_end.0 {
                    let ended = self.versions[earlier].earliest_txn_end.1;
                    let evidence = WriteOrderEvidence::RealTime { earlier_txn: ended, later_txn };
                    self.add_edge(earlier, later, Some(evidence));
                }
            }
        }
    }

    /// Infers the order of writes from atomicity: a reader that saw one write of a transaction saw its other writes
    /// too, or later ones.
    fn order_writes_by_atomicity(&mut self, reader: usize) {
        let accesses = self.accesses;
        let reads = accesses.of_transaction(reader);
        let versions = reads.iter().filter_map(|access| self.version_read_by(access));
        let mut sources: Vec<usize> = versions.filter_map(|it| self.versions[it].writer).collect();
        sources.sort_unstable();
        sources.dedup();
        let writes = sources.into_iter().flat_map(|source| accesses.txn_access_range(source));
        for index in writes.take(reads.len() * WRITES_COMPARED_PER_READ_MAX) {
            let write = &accesses.all[index];
            if write.effect.is_some()
                && let Ok(at) = reads.binary_search_by_key(&write.key, |read| read.key)
                && let Some(later) = self.version_read_by(&reads[at])
                && accesses.history.records[write.transaction].deadline()
                    >= self.versions[later].writer_start
            {
                let evidence = WriteOrderEvidence::ConsistentRead { reader };
                self.add_edge(self.version_index_by_write[index] as usize, later, Some(evidence));
            }
        }
    }

    fn add_edge(&mut self, earlier: usize, later: usize, evidence: Option<WriteOrderEvidence>) {
        let (version, writer) = (&self.versions[earlier], self.versions[later].writer);
        // If the later writer itself read the earlier value, the graph already orders the two. An edge from that
        // value's readers would lead from the writer to itself, a false cycle.
        if earlier == later || version.next_writer == writer {
            return;
        }
        let (from, dependency) = match (version.after_readers_node, version.writer) {
            (Some(end), _) => (end, DependencyKind::FromAuxiliaryNode),
            (None, Some(writer)) => (writer, DependencyKind::WriteWrite),
            (None, None) => return,
        };
        self.graph.add_edge(from, writer.expect("a written version"), dependency, version.key);
        if let Some(evidence) = evidence {
            self.graph.attach_evidence(evidence);
        }
    }
}

const WRITES_COMPARED_PER_READ_MAX: usize = 32;
