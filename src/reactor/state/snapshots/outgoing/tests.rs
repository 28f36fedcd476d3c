use sunstar_base::{ClusterId, CoreId, Incarnation, Index, Sequence, SlotSet, Term, WallTime};
use sunstar_kv::{Command, LogPosition, Machine, Operation};
use sunstar_raft::Configuration;
use sunstar_wal as wal;

use super::*;

const GROUP: GroupId = GroupId(1);
const TRANSFER_KEY: (GroupId, NodeId) = (GROUP, NodeId(2));
const TERM: Term = Term(3);
const TIMEOUT: Micros = Micros::from_secs(1);
const LIMITS: WindowLimits = WindowLimits { election_timeout: TIMEOUT, bytes_max: 1 << 20 };

/// Returns a snapshot stream of `keys` values, each of which fills one chunk.
fn stream(keys: u64) -> SnapshotStream {
    let mut machine = Machine::new(GROUP, &SlotSet::full());
    machine.begin_entry(Index(5), Term(2), WallTime(77));
    let session = machine.open_session(0).expect("there is room");
    let value = vec![7; CHUNK_BYTES];
    for key in 1..=keys {
        let operation = Operation::Put { key: &key.to_le_bytes(), value: &value };
        let command = Command { sequence: Sequence(key), operation };
        let mut batch = machine.begin_batch(session, Sequence(key)).expect("open");
        batch.apply(LogPosition { index: Index(5), within_entry: 0 }, Some(command));
    }
    let (cluster, node, core) = (ClusterId(1), NodeId(1), CoreId(0));
    let identity = wal::LogOwner { cluster, node, incarnation: Incarnation(1), core };
    SnapshotStream::new(identity, GROUP, &machine, &Configuration::new([node, NodeId(2)]))
}

fn with_transfer(keys: u64) -> OutgoingSnapshots {
    let mut outgoing = OutgoingSnapshots::default();
    outgoing.start(Time(0), TRANSFER_KEY, 1, TERM, stream(keys), LIMITS);
    outgoing
}

/// Sends all chunks that the window allows. Returns each chunk's offset, its end, and whether it is the last.
fn send_chunks(outgoing: &mut OutgoingSnapshots) -> Vec<(u64, u64, bool)> {
    let next = || {
        let link = outgoing.link_to(TRANSFER_KEY.1);
        let transfer = outgoing.in_flight.get_mut(&TRANSFER_KEY).expect("under way");
        let window = outgoing.link_windows.get_mut(&TRANSFER_KEY.1).expect("under way");
        let chunk = transfer.next_chunk(Time(0), link, window)?;
        Some((chunk.offset, chunk.end(), chunk.is_last))
    };
    std::iter::from_fn(next).collect()
}

fn ack(outgoing: &mut OutgoingSnapshots, next_offset: u64, now: Time) -> TransferProgress {
    outgoing.handle_ack(now, TRANSFER_KEY, ChunkAck { transfer_id: 1, next_offset, failed: false })
}

#[test]
fn chunks_follow_each_other_within_the_window_to_the_end() {
    let mut outgoing = with_transfer(12);
    let (mut next, mut ended) = (0, false);
    loop {
        let chunks = send_chunks(&mut outgoing);
        assert!(!ended && !chunks.is_empty());
        for (offset, end, last) in chunks {
            assert_eq!(offset, next);
            (next, ended) = (end, last);
        }
        let transfer = &outgoing.in_flight[&TRANSFER_KEY];
        let in_flight = next - transfer.acked_offset();
        assert!(in_flight < LIMITS.bytes_max + 2 * CHUNK_BYTES as u64, "{in_flight}");
        if ack(&mut outgoing, next, Time(1)) == TransferProgress::Finished {
            break;
        }
    }
    assert!(ended && outgoing.is_empty());
}

#[test]
fn a_link_reset_resends_only_the_chunks_in_flight() {
    let mut outgoing = with_transfer(12);
    let first = send_chunks(&mut outgoing);
    ack(&mut outgoing, first[1].1, Time(1));
    send_chunks(&mut outgoing);
    outgoing.handle_link_reset(NodeId(3));
    assert_eq!(send_chunks(&mut outgoing), [], "another node's link");
    outgoing.handle_link_reset(NodeId(2));
    assert_eq!(send_chunks(&mut outgoing)[0], first[2]);
}

#[test]
fn a_reported_gap_is_resent_once() {
    let mut outgoing = with_transfer(12);
    let first = send_chunks(&mut outgoing);
    assert_eq!(ack(&mut outgoing, first[0].1, Time(1)), TransferProgress::Continues);
    send_chunks(&mut outgoing);
    // The second chunk was lost, so each later chunk triggers the same acknowledgement.
    assert_eq!(ack(&mut outgoing, first[0].1, Time(2)), TransferProgress::Continues);
    assert_eq!(send_chunks(&mut outgoing)[0], first[1]);
    ack(&mut outgoing, first[0].1, Time(2));
    assert_eq!(send_chunks(&mut outgoing), []);
    // A delayed older acknowledgement does not lower the acknowledged offset.
    ack(&mut outgoing, first[1].1, Time(3));
    assert_eq!(ack(&mut outgoing, first[0].1, Time(3)), TransferProgress::Continues);
    assert_eq!(outgoing.in_flight[&TRANSFER_KEY].acked_offset(), first[1].1);
}

#[test]
fn a_transfer_fails_if_the_follower_loses_its_chunks() {
    let mut outgoing = with_transfer(12);
    let first = send_chunks(&mut outgoing);
    assert_eq!(ack(&mut outgoing, 0, Time(1)), TransferProgress::Continues, "the first was lost");
    ack(&mut outgoing, first[0].1, Time(1));
    assert_eq!(ack(&mut outgoing, 0, Time(1)), TransferProgress::Failed);
    assert!(outgoing.is_empty());
}

#[test]
fn acknowledgements_of_other_transfers_are_ignored() {
    let mut outgoing = with_transfer(1);
    send_chunks(&mut outgoing);
    let failed = ChunkAck { transfer_id: 9, next_offset: 0, failed: true };
    assert_eq!(outgoing.handle_ack(Time(1), TRANSFER_KEY, failed), TransferProgress::Continues);
    let more_than_there_is = ChunkAck { transfer_id: 1, next_offset: u64::MAX, failed: false };
    let progress = outgoing.handle_ack(Time(1), TRANSFER_KEY, more_than_there_is);
    assert_eq!(progress, TransferProgress::Continues);
    assert!(outgoing.contains(GROUP, NodeId(2)));
    assert_eq!(outgoing.in_flight[&TRANSFER_KEY].acked_at, Time(0));
}

#[test]
fn a_silent_follower_is_sent_the_same_again_and_then_given_up() {
    let mut outgoing = with_transfer(12);
    let first = send_chunks(&mut outgoing);
    let second = outgoing.deadline().expect("there is something to look at");
    assert_eq!(outgoing.check_timeouts(second), []);
    assert_eq!(send_chunks(&mut outgoing), first);
    let mut now = second;
    while !outgoing.is_empty() {
        assert!(now < Time(0) + TRANSFER_TIMEOUT);
        now = outgoing.deadline().expect("while there are any");
        if !outgoing.check_timeouts(now).is_empty() {
            assert_eq!(now, Time(0) + TRANSFER_TIMEOUT);
        }
    }
    assert_eq!(outgoing.deadline(), None);
}

#[test]
fn chunks_that_a_timeout_repeated_cause_no_further_repeats() {
    let mut outgoing = with_transfer(12);
    let end = send_chunks(&mut outgoing).last().expect("a window").1;
    let now = Time(0) + RESEND_AFTER;
    outgoing.check_timeouts(now);
    send_chunks(&mut outgoing);
    ack(&mut outgoing, end, now);
    send_chunks(&mut outgoing);
    ack(&mut outgoing, end, now);
    assert_eq!(send_chunks(&mut outgoing), []);
}

#[test]
fn the_windows_to_all_nodes_share_one_bound() {
    let mut outgoing = with_transfer(1);
    let widest = LIMITS.bytes_max;
    outgoing.link_windows.insert(NodeId(2), Window::new(widest..=widest, TIMEOUT));
    outgoing.start(Time(0), (GROUP, NodeId(3)), 2, TERM, stream(1), LIMITS);
    assert_eq!(outgoing.link_to(NodeId(2)).window_bytes, widest / 2);
}

#[test]
fn transfers_end_with_their_term() {
    let mut outgoing = with_transfer(1);
    outgoing.end_stale_transfers(GroupId(2), None);
    outgoing.end_stale_transfers(GROUP, Some(TERM));
    assert!(outgoing.contains(GROUP, NodeId(2)));
    outgoing.end_stale_transfers(GROUP, Some(Term(4)));
    assert!(outgoing.is_empty());
}

#[test]
fn the_number_of_transfers_is_bounded() {
    let mut outgoing = OutgoingSnapshots::default();
    let is_full = |outgoing: &OutgoingSnapshots| outgoing.is_full(0, RetainedBytesMax(u64::MAX));
    for follower in 1..=TRANSFERS_MAX as u64 {
        assert!(!is_full(&outgoing));
        outgoing.start(Time(0), (GROUP, NodeId(follower)), follower, TERM, stream(1), LIMITS);
    }
    assert!(is_full(&outgoing));
}

#[test]
fn held_state_is_bounded_except_for_a_single_transfer() {
    let bytes_max = 1 << 20;
    let max = RetainedBytesMax(bytes_max);
    let mut outgoing = OutgoingSnapshots::default();
    assert!(!outgoing.is_full(5 * bytes_max, max), "one state of any size can be sent");
    outgoing.start(Time(0), TRANSFER_KEY, 1, TERM, stream(1), LIMITS);
    let frozen = outgoing.retained_bytes_max();
    assert!(frozen > 0 && frozen < bytes_max, "a key and what it costs: {frozen}");
    assert!(!outgoing.is_full(bytes_max - frozen, max));
    assert!(outgoing.is_full(bytes_max - frozen + 1, max));
}

fn bytes_sent_in_one_turn(outgoing: &mut OutgoingSnapshots, peers: &mut Peers) -> usize {
    outgoing.send(Time(0), peers);
    let mut effects = crate::Effects::default();
    peers.drain_into_effects(&mut effects);
    effects.peer_sends.iter().map(|send| send.bytes.len()).sum()
}

#[test]
fn chunks_are_sent_round_robin_until_the_window_is_full() {
    let mut outgoing = OutgoingSnapshots::default();
    let mut peers = Peers::default();
    let groups: Vec<GroupId> = (1..=6).map(GroupId).collect();
    peers.mark_up(Time(0), NodeId(2), Incarnation(2), 1);
    for &group in &groups {
        outgoing.start(Time(0), (group, NodeId(2)), u64::from(group.0), TERM, stream(12), LIMITS);
    }
    let widest = LIMITS.bytes_max;
    outgoing.link_windows.insert(NodeId(2), Window::new(widest..=widest, TIMEOUT));
    let (mut turns, mut bytes) = (0, 0);
    loop {
        let sent = bytes_sent_in_one_turn(&mut outgoing, &mut peers);
        assert!(sent <= 2 * CHUNK_BYTES + (4 << 10), "{sent} bytes in one turn");
        (turns, bytes) = (turns + 1, bytes + sent);
        if outgoing.deadline() != Some(Time(0)) {
            break;
        }
    }
    assert!(turns >= 4, "{turns} turns for {bytes} bytes");
    let window = usize::try_from(LIMITS.bytes_max).expect("a moderate number");
    let most = window + (groups.len() + 1) * CHUNK_BYTES;
    assert!(bytes > window && bytes < most, "{bytes} bytes on their way");
    let has_some = |group: &GroupId| outgoing.in_flight[&(*group, NodeId(2))].next_chunk_offset > 0;
    assert!(groups.iter().all(has_some), "all have their turn");
}

#[test]
fn an_ended_transfer_returns_its_stream_for_freeing() {
    let mut outgoing = with_transfer(12);
    send_chunks(&mut outgoing);
    outgoing.end_stale_transfers(GROUP, None);
    assert_eq!(outgoing.take_ended_sources().len(), 1);
    assert_eq!(outgoing.take_ended_sources().len(), 0);
}

#[test]
fn waiting_for_the_spool_does_not_count_against_the_follower() {
    let (mut outgoing, id) = (with_transfer(2), SpoolId::Snapshot { group: GROUP, number: 1 });
    let source = &mut outgoing.in_flight.get_mut(&TRANSFER_KEY).expect("under way").source;
    source.spool = Some(Spool::new(id));
    assert!(source.maybe_spool_chunk(&mut Vec::new()));
    let late = Time(0) + TRANSFER_TIMEOUT;
    assert_eq!(outgoing.check_timeouts(late), []);

    outgoing.handle_spool_result(id, SpoolResult::Pushed);
    outgoing.serve_spools(&mut Vec::new());
    outgoing.handle_spool_result(id, SpoolResult::Popped(vec![1]));
    send_chunks(&mut outgoing);
    assert_eq!(outgoing.check_timeouts(late + RESEND_AFTER), []);
    assert_eq!(outgoing.check_timeouts(late + TRANSFER_TIMEOUT), [TRANSFER_KEY]);
}
