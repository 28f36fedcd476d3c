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

use crate::accesses::{Access, Accesses, Origin, item_of};
use crate::anomaly::Findings;
use crate::graph::{Builder, Dependency, Evidence};
use crate::history::{Usage, narrow};

/// Reports reads of `key` that have no writer, and notes that the only writer of a value that was read has
/// committed.
pub(crate) fn check(accesses: &mut Accesses<'_>, key: usize, findings: &mut Findings<'_>) {
    for &index in &accesses.by_key[key] {
        let read = accesses.all[index];
        let Some(item) = read.found.map(item_of) else { continue };
        match accesses.origins[item] {
            Origin::Only { access, .. } if access == index => read.report_own_future(findings),
            Origin::Only { access, .. } => {
                accesses.is_committed[accesses.all[access].transaction] = true;
            }
            _ => _ = accesses.report_origin(read.transaction, key, item, findings),
        }
    }
}

/// Adds the dependencies through all registers.
pub(crate) fn link(accesses: &Accesses<'_>, graph: &mut Builder) {
    let keys = accesses.history.keys.iter().enumerate();
    let mut versions =
        Versions { accesses, graph, all: Vec::new(), numbers: vec![0; accesses.all.len()] };
    for (key, _) in keys.filter(|(_, key)| key.usage == Usage::Register) {
        let initial = versions.add_writers(key);
        versions.add_readers(key, initial);
        for written in initial + 1..versions.all.len() {
            versions.order(initial, written, None);
        }
        versions.order_by_later_writes(initial + 1);
        versions.order_by_later_reads(initial + 1);
    }
    for &reader in &accesses.by_end {
        versions.order_by_snapshot(reader);
    }
}

struct Version {
    key: usize,
    /// `None` for the initial absence.
    writer: Option<usize>,
    /// The junction after the writer and all readers. It exists once there is a reader.
    end: Option<usize>,
    /// The reader that also wrote the key. A second one was reported as a lost update.
    successor: Option<usize>,
    /// The start of the writer.
    start: u64,
    /// The earliest end of the writer and the readers, and whose it is.
    first_end: (u64, usize),
    /// The latest start among them, and whose it is.
    last_start: (u64, usize),
}

struct Versions<'a> {
    accesses: &'a Accesses<'a>,
    graph: &'a mut Builder,
    /// For each key so far: its initial version, and then the others by `start`.
    all: Vec<Version>,
    /// By access: the index in `all` of the version that it wrote, if it is a committed write.
    numbers: Vec<u32>,
}

impl Versions<'_> {
    /// Returns the index of the initial version.
    fn add_writers(&mut self, key: usize) -> usize {
        let (accesses, initial) = (self.accesses, self.all.len());
        let blank = || Version {
            key,
            writer: None,
            end: None,
            successor: None,
            start: 0,
            first_end: (0, 0),
            last_start: (0, 0),
        };
        self.all.push(blank());
        for &index in &accesses.by_key[key] {
            let Access { transaction, effect, .. } = accesses.all[index];
            if effect.is_some() && accesses.is_committed[transaction] {
                let record = &accesses.history.records[transaction];
                self.numbers[index] = narrow(self.all.len());
                self.all.push(Version {
                    writer: Some(transaction),
                    start: record.start,
                    first_end: (record.deadline(), transaction),
                    last_start: (record.start, transaction),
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
            let is_initial = |found| accesses.origins[item_of(found)] == Origin::Initial;
            let absence = access.found.is_some_and(is_initial).then_some(initial);
            reads.extend(self.read_by(access).or(absence).map(|version| (access, version)));
        }
        for &(access, version) in reads.iter().filter(|(access, _)| access.effect.is_some()) {
            self.all[version].successor = Some(access.transaction);
        }
        for (access, version) in reads {
            let (reader, version, graph) =
                (access.transaction, &mut self.all[version], &mut *self.graph);
            let record = &accesses.history.records[reader];
            version.first_end = version.first_end.min((record.end, reader));
            version.last_start = version.last_start.max((record.start, reader));
            let end = *version.end.get_or_insert_with(|| {
                let end = graph.junction();
                if let Some(writer) = version.writer {
                    graph.add(writer, end, Dependency::WriteWrite, key);
                }
                end
            });
            graph.add(reader, end, Dependency::ReadWrite, key);
            if let Some(writer) = version.writer {
                graph.add(writer, reader, Dependency::WriteRead, key);
            }
            if let Some(successor) = version.successor.filter(|&it| it != reader) {
                graph.add(reader, successor, Dependency::ReadWrite, key);
            }
        }
    }

    /// The written version that `access` found, if it read a register's unique value.
    fn read_by(&self, access: &Access) -> Option<usize> {
        let is_register = self.accesses.history.keys[access.key].usage == Usage::Register;
        match self.accesses.origins[item_of(access.found.filter(|_| is_register)?)] {
            Origin::Only { access, .. } => Some(self.numbers[access] as usize),
            _ => None,
        }
    }

    /// Puts each version from `first` on before the write that most surely replaced it: of those that began
    /// after it had been seen, the one that was seen first.
    fn order_by_later_writes(&mut self, first: usize) {
        let mut soonest: Vec<usize> = (first..self.all.len()).collect();
        for at in (1..soonest.len()).rev() {
            if self.all[soonest[at]].first_end < self.all[soonest[at - 1]].first_end {
                soonest[at - 1] = soonest[at];
            }
        }
        for earlier in first..self.all.len() {
            let (time, ended) = self.all[earlier].first_end;
            let next = self.all[first..].partition_point(|it| it.start <= time);
            // Without readers, real time says the same.
            if let Some(&later) = soonest.get(next).filter(|_| self.all[earlier].end.is_some()) {
                let began = self.all[later].writer.expect("a written version");
                self.order(earlier, later, Some(Evidence::Time { ended, began }));
            }
        }
    }

    /// Puts each version from `first` on after the concurrent writes that had ended when it was still read.
    fn order_by_later_reads(&mut self, first: usize) {
        let mut by_end: Vec<usize> = (first..self.all.len()).collect();
        by_end.sort_by_key(|&version| self.all[version].first_end);
        for later in first..self.all.len() {
            let Version { start, first_end, last_start: (time, began), .. } = self.all[later];
            let ended_before = |time| by_end.partition_point(|&it| self.all[it].first_end.0 < time);
            for &earlier in by_end[ended_before(start)..ended_before(time)].iter().take(RIVALS_MAX)
            {
                // A write that began later still makes this a stale read, which has a plainer cycle.
                if self.all[earlier].start <= first_end.0 {
                    let ended = self.all[earlier].first_end.1;
                    self.order(earlier, later, Some(Evidence::Time { ended, began }));
                }
            }
        }
    }

    /// A reader that saw one write of a transaction saw its other writes too, or later ones.
    fn order_by_snapshot(&mut self, reader: usize) {
        let accesses = self.accesses;
        let reads = accesses.of_transaction(reader);
        let versions = reads.iter().filter_map(|access| self.read_by(access));
        let mut sources: Vec<usize> = versions.filter_map(|it| self.all[it].writer).collect();
        sources.sort_unstable();
        sources.dedup();
        let writes = sources.into_iter().flat_map(|source| accesses.indexes(source));
        for index in writes.take(reads.len() * RIVALS_MAX) {
            let write = &accesses.all[index];
            if write.effect.is_some()
                && let Ok(at) = reads.binary_search_by_key(&write.key, |read| read.key)
                && let Some(later) = self.read_by(&reads[at])
                && accesses.history.records[write.transaction].deadline() >= self.all[later].start
            {
                self.order(
                    self.numbers[index] as usize,
                    later,
                    Some(Evidence::Snapshot { reader }),
                );
            }
        }
    }

    fn order(&mut self, earlier: usize, later: usize, evidence: Option<Evidence>) {
        let (version, writer) = (&self.all[earlier], self.all[later].writer);
        // A successor has its edges already. It also precedes `end`, so one more would be a false cycle.
        if earlier == later || version.successor == writer {
            return;
        }
        let (from, dependency) = match (version.end, version.writer) {
            (Some(end), _) => (end, Dependency::Onward),
            (None, Some(writer)) => (writer, Dependency::WriteWrite),
            (None, None) => return,
        };
        self.graph.add(from, writer.expect("a written version"), dependency, version.key);
        if let Some(evidence) = evidence {
            self.graph.justify(evidence);
        }
    }
}

/// Writes that are compared with one read, at most.
const RIVALS_MAX: usize = 32;
