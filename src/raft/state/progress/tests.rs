use sunstar_base::GroupId;

use super::HeartbeatAction::{NoProbe, Probe};
use super::*;

const HEARTBEAT: Micros = Micros(100);

fn config_with_window(messages: usize, bytes: usize) -> RaftConfig {
    let defaults = RaftConfig::new(GroupId(1), NodeId(1));
    RaftConfig { in_flight_messages_max: messages, in_flight_bytes_max: bytes, ..defaults }
}

/// Returns the progress of a follower that has acknowledged the leader's whole log of five entries.
fn replicating_progress() -> Progress {
    let mut progress = Progress::new(NodeId(2), Index(5), Time(0));
    progress.record_sent_append(Time(0), Index(5), 0);
    progress.count_ack_for_quorum(Index(5));
    progress.handle_ack(Time(0), Index(5), Index(0));
    progress
}

#[test]
fn only_one_probe_is_in_flight() {
    let mut progress = Progress::new(NodeId(2), Index(5), Time(0));
    assert!(progress.may_send(&config_with_window(1, 1)));
    progress.record_sent_append(Time(0), Index(5), 10);
    assert!(!progress.may_send(&config_with_window(1, 1)));
    // The leader resends a probe only if a heartbeat response arrives at least one heartbeat interval after the probe.
    progress.handle_heartbeat_ack(Time(99), HEARTBEAT);
    assert!(!progress.may_send(&config_with_window(1, 1)));
    progress.handle_heartbeat_ack(Time(100), HEARTBEAT);
    assert!(progress.may_send(&config_with_window(1, 1)));
}

#[test]
fn stale_and_duplicate_rejections_are_ignored() {
    let mut progress = Progress::new(NodeId(2), Index(9), Time(0));
    assert!(progress.handle_rejection(Index(9), Index(4)));
    assert_eq!(progress.next_index, Index(5));
    assert!(!progress.handle_rejection(Index(9), Index(1)), "a duplicate");
    progress.handle_ack(Time(0), Index(4), Index(0));
    assert!(!progress.handle_rejection(Index(4), Index(1)), "of what is acknowledged");
    progress.record_sent_append(Time(0), Index(9), 1);
    assert!(progress.handle_rejection(Index(9), Index(0)));
    assert_eq!(progress.next_index, Index(5), "not below what is acknowledged");
    assert!(progress.is_probing());
}

#[test]
fn the_window_fills_by_count_or_bytes_and_empties_by_acknowledgement() {
    let mut progress = replicating_progress();
    progress.record_sent_append(Time(1), Index(6), 40);
    progress.record_sent_append(Time(1), Index(7), 40);
    assert!(progress.may_send(&config_with_window(3, 100)));
    assert!(!progress.may_send(&config_with_window(2, 100)));
    assert!(!progress.may_send(&config_with_window(3, 80)));
    progress.handle_ack(Time(2), Index(7), Index(0));
    assert!(progress.may_send(&config_with_window(1, 1)));
    progress.check_invariants(Index(7));
}

#[test]
fn stale_acknowledgements_are_ignored() {
    let mut progress = replicating_progress();
    progress.handle_ack(Time(1), Index(3), Index(0));
    assert_eq!((progress.match_index, progress.next_index), (Index(5), Index(6)));
}

#[test]
fn a_heartbeat_response_reveals_lost_appends() {
    let mut progress = replicating_progress();
    assert_eq!(progress.handle_heartbeat_ack(Time(500), HEARTBEAT), NoProbe, "all is known");
    progress.record_sent_append(Time(500), Index(6), 1);
    assert_eq!(progress.handle_heartbeat_ack(Time(599), HEARTBEAT), NoProbe);
    assert_eq!(progress.handle_heartbeat_ack(Time(600), HEARTBEAT), Probe);
    assert_eq!(progress.handle_heartbeat_ack(Time(601), HEARTBEAT), NoProbe, "just asked");
}

#[test]
fn the_snapshot_state_ends_once_appends_can_resume() {
    let mut progress = Progress::new(NodeId(2), Index(9), Time(0));
    progress.become_snapshot(Time(0));
    assert!(!progress.may_send(&config_with_window(9, 9)));
    assert!(!progress.handle_rejection(Index(9), Index(2)));
    progress.handle_ack(Time(0), Index(6), Index(8));
    assert!(progress.awaits_snapshot(), "entry 7 is forgotten");
    progress.handle_ack(Time(0), Index(8), Index(8));
    assert_eq!((progress.awaits_snapshot(), progress.next_index), (false, Index(9)));
}

#[test]
fn a_failed_snapshot_waits_for_a_heartbeat_response() {
    let mut progress = Progress::new(NodeId(2), Index(9), Time(0));
    progress.become_snapshot(Time(0));
    progress
        .handle_snapshot_failed(Time(50), LogRange { base_index: Index(7), last_index: Index(9) });
    assert!(!progress.may_send(&config_with_window(9, 9)));
    progress.handle_heartbeat_ack(Time(150), HEARTBEAT);
    assert!(progress.may_send(&config_with_window(9, 9)));
}

#[test]
fn a_follower_is_probed_before_it_is_sent_a_snapshot() {
    let log = LogRange { base_index: Index(7), last_index: Index(9) };
    let mut unknown = Progress::new(NodeId(2), Index(9), Time(0));
    unknown.reset_to_probe(log);
    assert_eq!(unknown.next_index, Index(10), "nothing is known: as in the beginning");
    let mut behind = replicating_progress();
    behind.reset_to_probe(log);
    assert_eq!(behind.next_index, Index(8), "6 is forgotten, but may be there");
    behind.reset_to_probe(LogRange { base_index: Index(2), ..log });
    assert_eq!(behind.next_index, Index(6));
}

#[test]
fn heartbeats_are_due_after_silence_in_either_direction() {
    let mut progress = replicating_progress();
    let due = |progress: &Progress| progress.heartbeat_due_at(HEARTBEAT, None);
    assert_eq!(due(&progress), Time(100));
    progress.last_contact = Time(60);
    progress.record_sent_append(Time(70), Index(6), 1);
    assert_eq!(due(&progress), Time(160), "an append at 70, an answer at 60");
    progress.record_sent_append(Time(400), Index(7), 1);
    assert_eq!(due(&progress), Time(160), "silent since 60, whatever is sent");
    progress.record_sent_heartbeat(Time(160));
    assert_eq!(due(&progress), Time(260), "once an interval");
    assert_eq!(progress.heartbeat_due_at(HEARTBEAT, Some(1)), Time(260));
    progress.last_contact = Time(250);
    progress.record_sent_append(Time(250), Index(8), 1);
    assert_eq!(progress.heartbeat_due_at(HEARTBEAT, Some(1)), Time(260), "a read waits for it");
    progress.acked_read_round = 1;
    assert_eq!(progress.heartbeat_due_at(HEARTBEAT, Some(1)), Time(350));
}
