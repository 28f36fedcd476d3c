use sunstar_base::NodeId;

use super::*;

const NOT_LEADER: Refusal = Refusal::NotLeader { leader: Some(NodeId(2)) };

/// Builds a pending proposal at each `(term, index)`. The index also serves as the proposal's ID.
fn waiters_at_log_positions(wait_for: WaitFor, positions: &[(u64, u64)]) -> Waiters {
    let mut waiters = Waiters::default();
    for &(term, index) in positions {
        let waiter = Waiter::new(index, wait_for);
        waiters.push(AppendedProposal { term: Term(term), index: Index(index), waiter }, Time(9));
    }
    waiters
}

/// Resolves waiters against a committed log whose entry `i` has term `terms[i]`; 0 means compacted.
fn resolve(waiters: &mut Waiters, terms: &[u64]) -> Vec<(u64, Outcome)> {
    let mut output = Output::default();
    let term_at = |index: Index| {
        let term = terms[usize::try_from(index.0).expect("small")];
        (term > 0).then_some(Term(term))
    };
    let (last, index) = (terms[terms.len() - 1], terms.len() as u64 - 1);
    let committed = EntryId { index: Index(index), term: Term(last) };
    waiters.resolve(committed, term_at, |_| None, NOT_LEADER, &mut output);
    output.outcomes
}

fn done_outcome(term: u64, index: u64) -> (u64, Outcome) {
    (index, Outcome::Done { term: Term(term), index: Index(index) })
}

#[test]
fn committed_proposals_are_done_and_overwritten_ones_rejected() {
    let mut waiters =
        waiters_at_log_positions(WaitFor::Committed, &[(1, 2), (1, 3), (1, 4), (2, 5)]);
    let rejected = |index| (index, Outcome::Rejected(NOT_LEADER));
    assert_eq!(resolve(&mut waiters, &[0, 1, 1, 1]), [done_outcome(1, 2), done_outcome(1, 3)]);
    assert_eq!(resolve(&mut waiters, &[0, 1, 1, 1, 2]), [rejected(4)]);
    assert_eq!(resolve(&mut waiters, &[0, 1, 1, 1, 2, 2]), [done_outcome(2, 5)]);
    assert_eq!(waiters.count(), 0);
}

#[test]
fn a_commit_in_a_later_term_rejects_older_proposals() {
    let mut waiters = waiters_at_log_positions(WaitFor::Committed, &[(1, 7), (3, 8), (1, 9)]);
    let outcomes = resolve(&mut waiters, &[0, 1, 2]);
    assert_eq!(outcomes, [(7, Outcome::Rejected(NOT_LEADER)), (9, Outcome::Rejected(NOT_LEADER))]);
    assert_eq!(resolve(&mut waiters, &[0, 1, 2, 3]), []);
    assert_eq!(waiters.count(), 1, "an entry of the third term may come");
}

#[test]
fn a_late_waiter_from_an_old_term_is_rejected() {
    let mut waiters = waiters_at_log_positions(WaitFor::Committed, &[(4, 9)]);
    assert_eq!(resolve(&mut waiters, &[0, 4]), []);
    let waiter = Waiter::new(7, WaitFor::Committed);
    waiters.push(AppendedProposal { term: Term(3), index: Index(7), waiter }, Time(9));
    assert_eq!(resolve(&mut waiters, &[0, 4]), [(7, Outcome::Rejected(NOT_LEADER))]);
}

#[test]
fn a_compacted_entry_has_an_unknown_outcome() {
    let mut waiters = waiters_at_log_positions(WaitFor::Committed, &[(1, 1), (1, 2)]);
    assert_eq!(resolve(&mut waiters, &[0, 0, 1]), [(1, Outcome::Unknown), done_outcome(1, 2)]);
}

#[test]
fn committed_waiters_survive_a_timeout_until_applied() {
    let mut waiters = waiters_at_log_positions(WaitFor::Applied, &[(1, 1), (1, 2), (1, 3)]);
    assert_eq!(resolve(&mut waiters, &[0, 1, 1]), []);
    let mut output = Output::default();
    waiters.resolve_as_unknown(&mut output);
    waiters.complete_applied(Index(1), &mut output);
    waiters.complete_applied(Index(1), &mut output);
    assert_eq!(output.outcomes, [(3, Outcome::Unknown), done_outcome(1, 1)]);
    waiters.complete_applied(Index(3), &mut output);
    assert_eq!(output.outcomes.last(), Some(&done_outcome(1, 2)));
}

#[test]
fn the_first_waiter_sets_the_deadline_and_leaders_extend_it() {
    let mut waiters = waiters_at_log_positions(WaitFor::Committed, &[]);
    assert_eq!(waiters.deadline(), Time(u64::MAX));
    let waiter = Waiter::new(1, WaitFor::Committed);
    waiters.push(AppendedProposal { term: Term(1), index: Index(1), waiter }, Time(9));
    waiters.push(AppendedProposal { term: Term(1), index: Index(2), waiter }, Time(11));
    assert_eq!(waiters.deadline(), Time(9));
    waiters.extend_deadline(Time(30));
    waiters.extend_deadline(Time(20));
    assert_eq!(waiters.deadline(), Time(30));
}
