use super::*;

const TERM: Term = Term(3);
const INDEX: Index = Index(40);
const LEADER: NodeId = NodeId(1);
const FOLLOWERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

fn configuration() -> Configuration {
    Configuration::new([1, 2, 3].map(NodeId))
}

/// Returns the state of a leader that has requested the hashes at `INDEX`.
fn with_open_request() -> StateHashes {
    let mut agreement = StateHashes::default();
    assert_eq!(agreement.poll(TERM, INDEX, &FOLLOWERS), Some((INDEX, FOLLOWERS.to_vec())));
    agreement
}

/// Records each member's hash, and returns the comparison result that the last one produced.
fn record_hashes(
    agreement: &mut StateHashes,
    hashes: &[(u64, Option<u64>)],
) -> Option<HashVerdict> {
    let all_up = |_| true;
    let mut last = None;
    for &(node, hash) in hashes {
        last = agreement.add_hash(NodeId(node), INDEX, hash, &configuration(), all_up);
    }
    last
}

#[test]
fn equal_hashes_report_no_difference() {
    let mut agreement = with_open_request();
    assert_eq!(record_hashes(&mut agreement, &[(1, Some(7)), (2, Some(7)), (3, Some(7))]), None);
    assert_eq!((agreement.agreed_index(), agreement.last_mismatch()), (INDEX, None));
    assert_eq!(agreement.poll(TERM, INDEX, &FOLLOWERS), None, "nothing new");
    let next = INDEX.next();
    assert_eq!(agreement.poll(TERM, next, &FOLLOWERS), Some((next, FOLLOWERS.to_vec())));
}

#[test]
fn the_majority_identifies_the_diverged_member() {
    for wrong in 1..=3 {
        let mut agreement = with_open_request();
        let hash = |node| (node, Some(if node == wrong { 8 } else { 7 }));
        let mut told = Vec::new();
        for node in 1..=3 {
            told.extend(record_hashes(&mut agreement, &[hash(node)]));
        }
        let members = vec![NodeId(wrong)];
        assert_eq!(told, [HashVerdict::Diverged { majority_hash: 7, members }]);
        assert!(agreement.has_diverged(NodeId(wrong)));
        let difference = agreement.last_mismatch().expect("found");
        assert_eq!((difference.index, difference.hashes.len()), (INDEX, 3));
        assert_eq!(agreement.agreed_index(), Index::ZERO);
    }
}

#[test]
fn without_a_majority_no_member_is_blamed() {
    let mut agreement = with_open_request();
    let told = record_hashes(&mut agreement, &[(1, Some(7)), (2, Some(8))]);
    assert_eq!(told, None, "the third may decide it");
    assert_eq!(record_hashes(&mut agreement, &[(3, Some(9))]), Some(HashVerdict::NoMajority));

    let mut agreement = with_open_request();
    let third_is_down = |node| node != NodeId(3);
    let hear = |agreement: &mut StateHashes, node, hash| {
        agreement.add_hash(node, INDEX, Some(hash), &configuration(), third_is_down)
    };
    assert_eq!(hear(&mut agreement, LEADER, 7), None);
    assert_eq!(hear(&mut agreement, NodeId(2), 8), Some(HashVerdict::NoMajority));
    assert!(!agreement.has_diverged(LEADER) && !agreement.has_diverged(NodeId(2)));
    let diverged = HashVerdict::Diverged { majority_hash: 7, members: vec![NodeId(2)] };
    assert_eq!(hear(&mut agreement, NodeId(3), 7), Some(diverged), "it came up");
}

#[test]
fn a_learner_is_checked_but_does_not_count_towards_a_majority() {
    let mut agreement = StateHashes::default();
    let members = [NodeId(2), NodeId(4), NodeId(5)];
    agreement.poll(TERM, INDEX, &members);
    let configuration = Configuration {
        voters: vec![LEADER, NodeId(2)],
        learners: vec![NodeId(4), NodeId(5)],
        ..Configuration::default()
    };
    let mut hear =
        |node, hash| agreement.add_hash(NodeId(node), INDEX, Some(hash), &configuration, |_| true);
    assert_eq!(hear(4, 8), None);
    assert_eq!(hear(5, 8), None);
    assert_eq!(hear(1, 7), None, "three of four have answered, and no voter disagrees");
    let members = vec![NodeId(4), NodeId(5)];
    assert_eq!(hear(2, 7), Some(HashVerdict::Diverged { majority_hash: 7, members }));
}

#[test]
fn a_quarantined_member_does_not_count() {
    let mut agreement = with_open_request();
    assert_eq!(record_hashes(&mut agreement, &[(1, Some(7)), (3, None), (2, Some(7))]), None);
    assert_eq!(agreement.agreed_index(), INDEX);
    assert!(agreement.has_diverged(NodeId(3)));
}

#[test]
fn a_hash_request_is_retried_and_then_abandoned() {
    let mut agreement = with_open_request();
    record_hashes(&mut agreement, &[(1, Some(7)), (2, Some(7))]);
    for _ in 1..ROUNDS_MAX {
        let later = INDEX.next();
        assert_eq!(agreement.poll(TERM, later, &FOLLOWERS), Some((INDEX, vec![NodeId(3)])));
    }
    let later = INDEX.next();
    assert_eq!(agreement.poll(TERM, later, &FOLLOWERS), Some((later, FOLLOWERS.to_vec())));
    let next_term = Term(4);
    assert_eq!(agreement.poll(next_term, later, &FOLLOWERS), Some((later, FOLLOWERS.to_vec())));
}

#[test]
fn answers_for_another_index_are_ignored() {
    let mut agreement = with_open_request();
    let early = agreement.add_hash(NodeId(2), Index(39), Some(8), &configuration(), |_| true);
    assert_eq!(early, None);
    assert_eq!(record_hashes(&mut agreement, &[(1, Some(7)), (3, Some(7)), (2, Some(7))]), None);
    assert_eq!(agreement.agreed_index(), INDEX);
}

#[test]
fn a_hash_is_recorded_only_at_the_requested_index() {
    let mut agreement = StateHashes::default();
    assert_eq!(agreement.request_hash(INDEX, (Index(38), 5)), None);
    assert!(!agreement.is_wanted(Index(39)) && agreement.is_wanted(INDEX));
    agreement.record(INDEX, 6);
    assert_eq!((agreement.recorded_at(INDEX), agreement.is_wanted(INDEX)), (Some(6), false));
    assert_eq!(agreement.request_hash(INDEX, (Index(45), 9)), Some(6), "asked again");
    assert_eq!(agreement.request_hash(Index(44), (Index(45), 9)), None, "too late to say");
    assert!(!agreement.is_wanted(Index(44)));
    assert_eq!(agreement.request_hash(Index(45), (Index(45), 9)), Some(9));
    agreement.reset();
    assert_eq!(agreement.recorded_at(Index(45)), None);
}
