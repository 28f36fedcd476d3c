use super::*;

const TERM: Term = Term(3);
const INDEX: Index = Index(40);
const LEADER: NodeId = NodeId(1);
const FOLLOWERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

fn configuration() -> Configuration {
    Configuration::new([1, 2, 3].map(NodeId))
}

/// Returns the state of a leader that has requested the hashes at `INDEX`.
fn leader_awaiting_hashes() -> StateHashes {
    let mut checker = StateHashes::default();
    assert_eq!(checker.next_request(TERM, INDEX, &FOLLOWERS), Some((INDEX, FOLLOWERS.to_vec())));
    checker
}

/// Records each member's hash, and returns the comparison result that the last one produced.
fn record_hashes(
    checker: &mut StateHashes,
    hashes: &[(u64, Option<u64>)],
) -> Option<HashComparison> {
    let all_up = |_| true;
    let mut last = None;
    for &(node, hash) in hashes {
        last = checker.add_hash(NodeId(node), INDEX, hash, &configuration(), all_up);
    }
    last
}

#[test]
fn equal_hashes_report_no_difference() {
    let mut checker = leader_awaiting_hashes();
    assert_eq!(record_hashes(&mut checker, &[(1, Some(7)), (2, Some(7)), (3, Some(7))]), None);
    assert_eq!((checker.agreed_index(), checker.last_mismatch()), (INDEX, None));
    assert_eq!(checker.next_request(TERM, INDEX, &FOLLOWERS), None, "nothing new");
    let next = INDEX.next();
    assert_eq!(checker.next_request(TERM, next, &FOLLOWERS), Some((next, FOLLOWERS.to_vec())));
}

#[test]
fn the_majority_identifies_the_diverged_member() {
    for wrong in 1..=3 {
        let mut checker = leader_awaiting_hashes();
        let hash = |node| (node, Some(if node == wrong { 8 } else { 7 }));
        let mut results = Vec::new();
        for node in 1..=3 {
            results.extend(record_hashes(&mut checker, &[hash(node)]));
        }
        let diverged_members = vec![NodeId(wrong)];
        assert_eq!(results, [HashComparison::Diverged { majority_hash: 7, diverged_members }]);
        assert!(checker.has_diverged(NodeId(wrong)));
        let difference = checker.last_mismatch().expect("found");
        assert_eq!((difference.index, difference.hashes.len()), (INDEX, 3));
        assert_eq!(checker.agreed_index(), Index::ZERO);
    }
}

#[test]
fn without_a_majority_no_member_is_blamed() {
    let mut checker = leader_awaiting_hashes();
    let result = record_hashes(&mut checker, &[(1, Some(7)), (2, Some(8))]);
    assert_eq!(result, None, "the third may decide it");
    assert_eq!(record_hashes(&mut checker, &[(3, Some(9))]), Some(HashComparison::NoMajority));

    let mut checker = leader_awaiting_hashes();
    let third_is_down = |node| node != NodeId(3);
    let add_hash = |checker: &mut StateHashes, node, hash| {
        checker.add_hash(node, INDEX, Some(hash), &configuration(), third_is_down)
    };
    assert_eq!(add_hash(&mut checker, LEADER, 7), None);
    assert_eq!(add_hash(&mut checker, NodeId(2), 8), Some(HashComparison::NoMajority));
    assert!(!checker.has_diverged(LEADER) && !checker.has_diverged(NodeId(2)));
    let diverged = HashComparison::Diverged { majority_hash: 7, diverged_members: vec![NodeId(2)] };
    assert_eq!(add_hash(&mut checker, NodeId(3), 7), Some(diverged), "it came up");
}

#[test]
fn a_learner_is_checked_but_does_not_count_towards_a_majority() {
    let mut checker = StateHashes::default();
    let diverged_members = [NodeId(2), NodeId(4), NodeId(5)];
    checker.next_request(TERM, INDEX, &diverged_members);
    let (voters, learners) = (vec![LEADER, NodeId(2)], vec![NodeId(4), NodeId(5)]);
    let configuration = Configuration { voters, learners, ..Configuration::default() };
    let mut add_hash =
        |node, hash| checker.add_hash(NodeId(node), INDEX, Some(hash), &configuration, |_| true);
    assert_eq!(add_hash(4, 8), None);
    assert_eq!(add_hash(5, 8), None);
    assert_eq!(add_hash(1, 7), None, "three of four have answered, and no voter disagrees");
    let diverged_members = vec![NodeId(4), NodeId(5)];
    assert_eq!(
        add_hash(2, 7),
        Some(HashComparison::Diverged { majority_hash: 7, diverged_members })
    );
}

#[test]
fn a_quarantined_member_does_not_count() {
    let mut checker = leader_awaiting_hashes();
    assert_eq!(record_hashes(&mut checker, &[(1, Some(7)), (3, None), (2, Some(7))]), None);
    assert_eq!(checker.agreed_index(), INDEX);
    assert!(checker.has_diverged(NodeId(3)));
}

#[test]
fn a_hash_request_is_retried_and_then_abandoned() {
    let mut checker = leader_awaiting_hashes();
    record_hashes(&mut checker, &[(1, Some(7)), (2, Some(7))]);
    for _ in 1..REQUEST_SENDS_MAX {
        let later = INDEX.next();
        assert_eq!(checker.next_request(TERM, later, &FOLLOWERS), Some((INDEX, vec![NodeId(3)])));
    }
    let later = INDEX.next();
    assert_eq!(checker.next_request(TERM, later, &FOLLOWERS), Some((later, FOLLOWERS.to_vec())));
    let next_term = Term(4);
    assert_eq!(
        checker.next_request(next_term, later, &FOLLOWERS),
        Some((later, FOLLOWERS.to_vec()))
    );
}

#[test]
fn answers_for_another_index_are_ignored() {
    let mut checker = leader_awaiting_hashes();
    let early = checker.add_hash(NodeId(2), Index(39), Some(8), &configuration(), |_| true);
    assert_eq!(early, None);
    assert_eq!(record_hashes(&mut checker, &[(1, Some(7)), (3, Some(7)), (2, Some(7))]), None);
    assert_eq!(checker.agreed_index(), INDEX);
}

#[test]
fn a_hash_is_recorded_only_at_the_requested_index() {
    let mut checker = StateHashes::default();
    assert_eq!(checker.request_hash(INDEX, (Index(38), 5)), None);
    assert!(!checker.needs_hash_at(Index(39)) && checker.needs_hash_at(INDEX));
    checker.record_own_hash(INDEX, 6);
    assert_eq!((checker.hash_at(INDEX), checker.needs_hash_at(INDEX)), (Some(6), false));
    assert_eq!(checker.request_hash(INDEX, (Index(45), 9)), Some(6), "asked again");
    assert_eq!(checker.request_hash(Index(44), (Index(45), 9)), None, "too late to say");
    assert!(!checker.needs_hash_at(Index(44)));
    assert_eq!(checker.request_hash(Index(45), (Index(45), 9)), Some(9));
    checker.reset();
    assert_eq!(checker.hash_at(Index(45)), None);
}
