//! When a leader's own copy is written.

use sunstar_base::{Bytes, WallTime};

use super::*;

const LED: GroupId = GroupId(1);
const FOLLOWED: GroupId = GroupId(2);

/// A log whose disk is instant.
struct Bench {
    persistence: Persistence,
    last: [Index; 3],
}

impl Bench {
    /// It has just written a follower's entry, at the time 1,000.
    fn following() -> Self {
        let identity = wal::Identity::default();
        let log = wal::Log::new(wal::LogConfig { identity, segment_bytes: 1 << 20, seed: 1 });
        let mut bench = Self { persistence: Persistence::new(log, 4), last: Default::default() };
        bench.turn(0);
        bench.stage(FOLLOWED, Stager::Follower(Time(1_000)));
        assert_eq!(bench.turn(1_000), [FOLLOWED]);
        bench
    }

    fn stage(&mut self, group: GroupId, by: Stager) {
        let index = &mut self.last[group.0 as usize];
        *index = index.next();
        let (term, timestamp, kind) = (Term(1), WallTime(index.0), raft::EntryKind::Command);
        let mut output = raft::Output::default();
        output.entries.push(raft::Entry {
            term,
            index: *index,
            timestamp,
            kind,
            payload: Bytes::default(),
        });
        self.persistence.stage(group, &mut output, by);
    }

    /// Returns the groups whose entries have become durable.
    fn turn(&mut self, now: u64) -> Vec<GroupId> {
        let mut effects = Effects::default();
        self.persistence.issue(Time(now), &mut effects);
        for PrepareSegment { segment } in effects.prepare_segments {
            self.persistence.segment_ready(segment);
        }
        let releases = effects.log_writes.iter().flat_map(|it| self.persistence.written(it.write));
        releases
            .filter_map(|it| if let Release::Appended(group, ..) = it { Some(group) } else { None })
            .collect()
    }
}

#[test]
fn own_copies_share_the_write_of_a_followers_entry() {
    let mut bench = Bench::following();
    let (before, ..) = bench.persistence.totals();
    for now in [1_100, 1_200] {
        assert!(bench.persistence.accepts());
        bench.stage(LED, Stager::SpareLeader);
        assert_eq!(bench.turn(now), []);
    }
    bench.stage(FOLLOWED, Stager::Follower(Time(1_300)));
    assert_eq!(bench.turn(1_300), [LED, LED, FOLLOWED]);
    assert_eq!((bench.persistence.totals().0, bench.persistence.write_due()), (before + 1, None));
}

#[test]
fn an_own_copy_is_written_alone_once_no_follower_is_expected() {
    let mut bench = Bench::following();
    bench.stage(LED, Stager::SpareLeader);
    assert_eq!(bench.turn(1_999), []);
    assert_eq!(bench.persistence.deadline(), Some(Time(2_000)));
    assert_eq!(bench.turn(2_000), [LED]);
    bench.stage(LED, Stager::SpareLeader);
    assert_eq!(bench.turn(2_001), [LED]);
}

#[test]
fn a_copy_that_the_majority_needs_does_not_wait() {
    let mut bench = Bench::following();
    bench.stage(LED, Stager::Other);
    assert_eq!(bench.turn(1_001), [LED]);
}
