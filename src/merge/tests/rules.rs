//! Tests each rule in the crate's documentation.

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};

use crate::{Content, Cut, Entry, LaneView, Merge, MergeConfig, Merged, Refusal};

const A: GroupId = GroupId(1);
const B: GroupId = GroupId(2);
const LANE_C: GroupId = GroupId(3);
const LANE_D: GroupId = GroupId(4);

const NOW: WallTime = WallTime(1_000);

const CONFIG: MergeConfig = MergeConfig { clock_ahead_max: Micros(500), backlog_bytes_max: 400 };

fn new_merge(lanes: &[GroupId]) -> Merge {
    Merge::new(CONFIG, Cut::first(lanes.iter().copied()))
}

fn make_entry(index: u64, timestamp: u64, content: Content) -> Entry {
    Entry { index: Index(index), term: Term(1), timestamp: WallTime(timestamp), content }
}

fn command_entry(index: u64, timestamp: u64) -> Entry {
    make_entry(index, timestamp, Content::Commands(Bytes::copy_of(b"set")))
}

fn empty_entry(index: u64, timestamp: u64) -> Entry {
    make_entry(index, timestamp, Content::Nothing)
}

/// Takes all entries that can be merged, and returns the lane and timestamp of each.
fn drain_merged(merge: &mut Merge) -> Vec<(GroupId, u64)> {
    let merged = std::iter::from_fn(|| merge.take_merged(NOW));
    merged.map(|Merged { lane, entry, .. }| (lane, entry.timestamp.0)).collect()
}

#[test]
fn stamps_rise_along_a_log_whatever_the_clock_shows() {
    let mut merge = new_merge(&[A, B]);
    assert_eq!(merge.stamp(NOW, WallTime(10)), NOW);
    assert_eq!(merge.stamp(NOW, NOW), WallTime(1_001), "twice in one microsecond");
    assert_eq!(merge.stamp(WallTime(3), NOW), WallTime(1_001), "a clock that was set back");
    merge.appended(NOW, B, WallTime(1_200));
    assert_eq!(merge.stamp(NOW, NOW), WallTime(1_200), "another lane's clock is ahead");
    merge.heard(NOW, B, WallTime(1_300));
    assert_eq!(merge.stamp(NOW, NOW), WallTime(1_300));
    merge.appended(NOW, B, WallTime(90_000));
    assert_eq!(merge.stamp(NOW, NOW), WallTime(1_300), "one that is wrong is not followed");
}

#[test]
fn only_committed_entries_advance_a_lane() {
    let mut merge = new_merge(&[A, B]);
    merge.committed(NOW, A, command_entry(1, 100));
    merge.appended(NOW, B, WallTime(150));
    merge.heard(NOW, B, WallTime(200));
    assert_eq!(drain_merged(&mut merge), []);
    // Lane B's uncommitted entry is lost when its leader fails, and the next leader assigns a lower timestamp.
    merge.committed(NOW, B, command_entry(1, 90));
    assert_eq!(drain_merged(&mut merge), [(B, 90)]);
    merge.committed(NOW, B, empty_entry(2, 100));
    assert_eq!(drain_merged(&mut merge), [(A, 100), (B, 100)]);
}

#[test]
fn the_order_is_that_of_timestamps_and_then_of_lanes() {
    let lanes = [(A, [10, 20, 40]), (B, [20, 21, 40]), (LANE_C, [5, 20, 40])];
    let expected = [
        (LANE_C, 5),
        (A, 10),
        (A, 20),
        (B, 20),
        (LANE_C, 20),
        (B, 21),
        (A, 40),
        (B, 40),
        (LANE_C, 40),
    ];
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut merge, mut merged, mut next) = (new_merge(&[A, B, LANE_C]), Vec::new(), [0; 3]);
        while next != [3; 3] {
            let at = random.usize(0..3);
            let (lane, timestamps) = lanes[at];
            if let Some(&timestamp) = timestamps.get(next[at]) {
                next[at] += 1;
                let now = WallTime(random.u64(0..99));
                merge.committed(now, lane, command_entry(next[at] as u64, timestamp));
            }
            if random.bool() {
                merged.extend(drain_merged(&mut merge));
            }
        }
        merged.extend(drain_merged(&mut merge));
        assert_eq!(merged, expected, "seed {seed}");
    }
}

#[test]
fn an_idle_lane_appends_one_empty_entry_to_catch_up() {
    let mut merge = new_merge(&[A, B]);
    assert_eq!((merge.wanted(A, WallTime(0)), merge.wanted(B, WallTime(0))), (None, None));
    // Log B is asked to reach the timestamp of log A's entry before that commits, so both leaders write concurrently.
    merge.appended(NOW, A, WallTime(100));
    assert_eq!(merge.wanted(A, WallTime(100)), None);
    assert_eq!(merge.wanted(B, WallTime(0)), Some(WallTime(100)));
    merge.appended(NOW, B, WallTime(100));
    assert_eq!((merge.wanted(A, WallTime(100)), merge.wanted(B, WallTime(100))), (None, None));
    merge.committed(NOW, B, empty_entry(1, 100));
    merge.committed(NOW, A, command_entry(1, 100));
    assert_eq!(drain_merged(&mut merge), [(A, 100), (B, 100)], "at rest nothing is left");
}

#[test]
fn a_write_may_be_answered_when_nothing_can_come_before_it() {
    let mut merge = new_merge(&[A, B]);
    merge.committed(NOW, A, command_entry(1, 100));
    merge.committed(NOW, A, command_entry(2, 110));
    assert_eq!(merge.fixed_index(A), Index(0), "what B stamps next may be lower");
    merge.committed(NOW, B, command_entry(1, 105));
    assert_eq!((merge.fixed_index(A), merge.fixed_index(B)), (Index(1), Index(1)));
    // These entries' order was already final, so taking them out must not move that boundary (`fixed_index`).
    assert_eq!(drain_merged(&mut merge), [(A, 100), (B, 105)]);
    assert_eq!((merge.fixed_index(A), merge.fixed_index(B)), (Index(1), Index(1)));
}

#[test]
fn order_is_not_final_after_a_pending_lane_change() {
    let mut merge = new_merge(&[A, B]);
    merge.committed(NOW, A, make_entry(1, 50, Content::RemoveLane(B)));
    merge.committed(NOW, B, command_entry(1, 60));
    merge.committed(NOW, A, command_entry(2, 70));
    assert_eq!(merge.fixed_index(B), Index(0), "it never happens");
    assert_eq!(drain_merged(&mut merge), [(A, 50), (A, 70)]);
    assert_eq!(merge.fixed_index(B), Index(0));
    assert_eq!(merge.admit(B, 1), Err(Refusal::NoPart(B)));
    // Log `B` was removed from the merge, so the entries that it commits afterwards are ignored.
    merge.committed(NOW, B, command_entry(2, 80));
    merge.committed(NOW, A, make_entry(3, 80, Content::RemoveLane(A)));
    merge.committed(NOW, A, command_entry(4, 90));
    assert_eq!(drain_merged(&mut merge), [(A, 80), (A, 90)], "the last lane stays");
}

#[test]
fn a_read_waits_for_all_entries_up_to_its_timestamp() {
    let mut merge = new_merge(&[A, B, LANE_C]);
    assert_eq!(merge.read_index(B, Index(1)), Ok(None), "not known here yet");
    // Suppose a client's write to log C at timestamp 100 was acknowledged, after logs A and B had also reached 100.
    merge.committed(NOW, B, empty_entry(1, 100));
    merge.committed(NOW, A, empty_entry(1, 101));
    assert_eq!(drain_merged(&mut merge), []);
    assert_eq!(merge.read_index(B, Index(1)), Ok(None));
    merge.committed(NOW, LANE_C, command_entry(1, 100));
    assert_eq!(merge.read_index(B, Index(1)), Ok(None), "known, and not handed out");
    assert_eq!(merge.take_merged(NOW).map(|merged| merged.lane), Some(B));
    assert_eq!(merge.read_index(B, Index(1)), Ok(None), "C's entry is of the same moment");
    assert_eq!(merge.take_merged(NOW).map(|merged| merged.lane), Some(LANE_C));
    assert_eq!(merge.read_index(B, Index(1)), Ok(Some(Index(2))));
    assert_eq!(merge.read_index(B, Index(0)), Ok(Some(Index(2))), "older ones need no more");
    assert_eq!(merge.read_index(LANE_D, Index(1)), Err(Refusal::NoPart(LANE_D)));
}

#[test]
fn a_stalled_lane_blocks_the_merge_until_new_commands_are_rejected() {
    let mut merge = new_merge(&[A, B]);
    let large = Content::Commands(Bytes::copy_of(&[7; 200]));
    assert_eq!(merge.admit(A, 1_000), Ok(()), "alone, anything passes");
    merge.committed(NOW, A, make_entry(1, 100, large));
    assert_eq!(merge.admit(A, 100), Ok(()));
    let refused = merge.admit(A, 200).expect_err("too much");
    assert_eq!(refused, Refusal::Stalled { lane: B, bytes: 264 });
    let text = refused.to_string();
    assert_eq!(text, "264 bytes of commands wait for lane g2, which has fallen silent");
    merge.heard(NOW, B, WallTime(900));
    let (frontier, lag) = (WallTime(0), Micros(100));
    let view = LaneView { lane: B, frontier, lag, waiting: 0, skew_us: Some(-100) };
    assert_eq!(merge.views().last(), Some(view));
    // Log B has a leader again. Its empty entry advances B's time, so log A's waiting entry can be merged.
    merge.committed(NOW, B, empty_entry(1, 100));
    let waited = merge.take_merged(WallTime(1_700)).map(|merged| merged.waited);
    assert_eq!((waited, merge.admit(A, 200)), (Some(Micros(700)), Ok(())));
}

#[test]
fn snapshot_positions_of_all_logs_are_mutually_consistent() {
    let mut merge = new_merge(&[A, B]);
    let members = Bytes::copy_of(b"n1 n2 n3");
    merge.committed(NOW, A, make_entry(1, 100, Content::Configuration(members.clone())));
    merge.committed(NOW, A, command_entry(2, 110));
    merge.committed(NOW, B, empty_entry(1, 105));
    assert_eq!(drain_merged(&mut merge), [(A, 100), (B, 105)]);
    let cut = merge.cut();
    assert_eq!(cut.index, Index(2));
    assert_eq!((cut.lanes[&A].index, cut.lanes[&B].index), (Index(1), Index(1)));
    assert_eq!((&cut.lanes[&A].configuration, cut.lanes[&A].timestamp), (&members, WallTime(100)));
    // A replica that restarts from a snapshot skips the entries that the snapshot covers, and merges later ones.
    let mut restarted = Merge::new(CONFIG, cut.clone());
    restarted.committed(NOW, A, make_entry(1, 100, Content::Configuration(members)));
    restarted.committed(NOW, A, command_entry(2, 110));
    restarted.committed(NOW, B, empty_entry(2, 120));
    assert_eq!(drain_merged(&mut restarted), [(A, 110)]);
    assert!(!restarted.install(cut), "an older state is not wanted");
    // A lagging replica installs a snapshot, and keeps the later entries that it has queued.
    merge.committed(NOW, A, command_entry(3, 130));
    assert!(merge.install(restarted.cut()));
    merge.committed(NOW, B, empty_entry(2, 130));
    assert_eq!(drain_merged(&mut merge), [(A, 130), (B, 130)]);
}

#[test]
fn a_lane_joins_at_a_fixed_merge_position() {
    let mut merge = new_merge(&[A, B]);
    assert_eq!(merge.admit(LANE_C, 1), Err(Refusal::NoPart(LANE_C)));
    // Log C's first entry is skipped, because it is older than the `AddLane` entry that adds C to the merge.
    merge.committed(NOW, LANE_C, empty_entry(1, 1));
    merge.committed(NOW, A, make_entry(1, 100, Content::AddLane(LANE_C)));
    merge.committed(NOW, B, empty_entry(1, 120));
    assert_eq!(drain_merged(&mut merge), [], "what C holds up to there is not known yet");
    assert_eq!(merge.wanted(LANE_C, WallTime(1)), Some(WallTime(100)));
    assert_eq!(merge.wanted(LANE_D, WallTime(1)), None);
    merge.committed(NOW, LANE_C, empty_entry(2, 100));
    assert_eq!(drain_merged(&mut merge), [(A, 100)]);
    assert_eq!((merge.admit(LANE_C, 1), merge.cut().lanes[&LANE_C].index), (Ok(()), Index(2)));
    merge.committed(NOW, LANE_C, command_entry(3, 110));
    merge.committed(NOW, A, make_entry(2, 120, Content::AddLane(LANE_C)));
    assert_eq!(drain_merged(&mut merge), [(LANE_C, 110)]);
    merge.committed(NOW, LANE_C, empty_entry(4, 120));
    assert_eq!(drain_merged(&mut merge), [(A, 120), (B, 120), (LANE_C, 120)], "once is enough");
}
