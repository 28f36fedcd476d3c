//! Tests when a leader's own entries are written to its log.

use sunstar_base::{Bytes, WallTime};

use super::*;

const LED_GROUP: GroupId = GroupId(1);
const FOLLOWED_GROUP: GroupId = GroupId(2);

/// A log on a simulated disk whose writes complete instantly.
struct TestLog {
    persistence: Persistence,
    last_indices: [Index; 3],
}

impl TestLog {
    /// Creates a log that has just written a follower's entry, at time 1,000.
    fn with_follower_entry_written() -> Self {
        let owner = wal::LogOwner::default();
        let log = wal::Log::new(wal::LogConfig { owner, segment_bytes: 1 << 20, salt_seed: 1 });
        let mut bench =
            Self { persistence: Persistence::new(log, 4), last_indices: Default::default() };
        bench.run_turn(0);
        bench.stage_next_entry(FOLLOWED_GROUP, StagingRole::Follower(Time(1_000)));
        assert_eq!(bench.run_turn(1_000), [FOLLOWED_GROUP]);
        bench
    }

    fn stage_next_entry(&mut self, group: GroupId, role: StagingRole) {
        let index = &mut self.last_indices[group.0 as usize];
        *index = index.next();
        let (term, timestamp, kind) = (Term(1), WallTime(index.0), raft::EntryKind::Command);
        let mut output = raft::Output::default();
        let (index, payload) = (*index, Bytes::default());
        output.entries.push(raft::Entry { term, index, timestamp, kind, payload });
        self.persistence.stage(group, &mut output, role);
    }

    /// Returns the groups whose entries have become durable.
    fn run_turn(&mut self, now: u64) -> Vec<GroupId> {
        let mut effects = Effects::default();
        self.persistence.issue_writes(Time(now), &mut effects);
        for CreateSegment { segment } in effects.segments_to_create {
            self.persistence.segment_ready(segment);
        }
        let releases =
            effects.log_writes.iter().flat_map(|it| self.persistence.write_completed(it.write_id));
        releases
            .filter_map(|it| {
                if let DeferredAction::ReportDurable(group, ..) = it { Some(group) } else { None }
            })
            .collect()
    }
}

#[test]
fn leader_entries_share_the_write_of_a_follower_entry() {
    let mut bench = TestLog::with_follower_entry_written();
    let (before, ..) = bench.persistence.write_stats();
    for now in [1_100, 1_200] {
        assert!(bench.persistence.can_write());
        bench.stage_next_entry(LED_GROUP, StagingRole::LeaderWithFollowerQuorum);
        assert_eq!(bench.run_turn(now), []);
    }
    bench.stage_next_entry(FOLLOWED_GROUP, StagingRole::Follower(Time(1_300)));
    assert_eq!(bench.run_turn(1_300), [LED_GROUP, LED_GROUP, FOLLOWED_GROUP]);
    assert_eq!(bench.persistence.write_stats().0, before + 1);
    assert_eq!(bench.persistence.delayed_write_deadline(), None);
}

#[test]
fn a_delayed_leader_entry_is_written_even_if_no_follower_entry_joins_it() {
    let mut bench = TestLog::with_follower_entry_written();
    bench.stage_next_entry(LED_GROUP, StagingRole::LeaderWithFollowerQuorum);
    assert_eq!(bench.run_turn(1_999), []);
    assert_eq!(bench.persistence.deadline(), Some(Time(2_000)));
    assert_eq!(bench.run_turn(2_000), [LED_GROUP]);
    bench.stage_next_entry(LED_GROUP, StagingRole::LeaderWithFollowerQuorum);
    assert_eq!(bench.run_turn(2_001), [LED_GROUP]);
}

#[test]
fn an_entry_needed_for_the_majority_is_not_delayed() {
    let mut bench = TestLog::with_follower_entry_written();
    bench.stage_next_entry(LED_GROUP, StagingRole::Other);
    assert_eq!(bench.run_turn(1_001), [LED_GROUP]);
}
