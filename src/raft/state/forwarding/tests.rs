use std::collections::BTreeSet;

use super::*;
use crate::WaitFor;

#[test]
fn the_dedup_window_matches_a_reference_set() {
    let mut random = fastrand::Rng::with_seed(3);
    let mut window = RequestIdDedupWindow { newest_id: 1_000, seen_bits: 1 };
    let mut seen = BTreeSet::from([1_000_u64]);
    for _ in 0..20_000 {
        let newest = window.newest_id;
        let number = random.u64(newest - 200..newest + 3);
        let remembered = number + u64::from(DEDUP_WINDOW) > newest;
        assert_eq!(window.record_if_new(number), remembered && !seen.contains(&number), "{number}");
        seen.insert(number);
    }
    assert!(window.newest_id > 1_200, "{}", window.newest_id);
}

#[test]
fn a_large_id_jump_clears_the_window() {
    let mut window = RequestIdDedupWindow { newest_id: 1, seen_bits: 1 };
    assert!(window.record_if_new(1 << 40) && window.record_if_new((1 << 40) - 127));
    assert!(!window.record_if_new((1 << 40) - 128), "too old to tell");
    assert!(!window.record_if_new(1));
}

#[test]
fn request_ids_are_tracked_per_sender_restart() {
    let mut forwarding = ProposalForwarding::new(0, Term(0));
    let later_run = 5 << RUN_ID_SHIFT;
    assert!(forwarding.record_if_new(NodeId(1), later_run | 3));
    assert!(forwarding.record_if_new(NodeId(1), 3), "numbers may begin lower in the next life");
    assert!(forwarding.record_if_new(NodeId(2), 3));
    for (node, duplicate) in [(1, later_run | 3), (1, 3), (2, 3)] {
        assert!(!forwarding.record_if_new(NodeId(node), duplicate));
    }
}

#[test]
fn the_least_recently_active_sender_is_evicted() {
    let mut forwarding = ProposalForwarding::new(0, Term(0));
    for run in 0..TRACKED_SENDERS_MAX as u64 {
        assert!(forwarding.record_if_new(NodeId(1), run << RUN_ID_SHIFT));
    }
    assert!(!forwarding.record_if_new(NodeId(1), 0), "and is now the most recent");
    assert!(forwarding.record_if_new(NodeId(2), 1));
    assert_eq!(forwarding.seen_requests.len(), TRACKED_SENDERS_MAX);
    assert!(!forwarding.record_if_new(NodeId(1), 0), "the second was forgotten instead");
}

#[test]
fn a_response_matches_one_request_to_its_leader() {
    let mut forwarding = ProposalForwarding::new(10, Term(0));
    let waiter = |context| Waiter::new(context, WaitFor::Committed);
    let first = forwarding.add_pending(NodeId(2), waiter(1), Time(5));
    let second = forwarding.add_pending(NodeId(3), waiter(2), Time(6));
    assert_eq!(forwarding.deadline(), Time(5));
    assert_eq!(forwarding.take_waiter(NodeId(2), first).map(|w| w.caller_context), Some(1));
    assert!(forwarding.take_waiter(NodeId(2), first).is_none(), "twice");
    let mut output = Output::default();
    forwarding.abandon_requests_to(NodeId(2), &mut output);
    forwarding.expire_requests(Time(5), &mut output);
    assert_eq!(output.outcomes, []);
    forwarding.abandon_requests_to(NodeId(3), &mut output);
    assert_eq!(output.outcomes, [(2, Outcome::Unknown)]);
    assert!(forwarding.take_waiter(NodeId(3), second).is_none());
}
