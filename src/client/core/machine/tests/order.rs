//! `Options::in_order`: writes that are submitted together keep their order when they are sent again or elsewhere.

use super::*;

const BATCH_COUNT: u64 = 12;
const BATCH_SIZE: u64 = 6;

/// Checks the order within overlapping pipelined batches of several frames each. `midway` runs halfway.
fn check_order(faults: Faults, midway: fn(&mut World)) {
    for seed in 0..20 {
        let options = Options { in_order: true, frame_commands_max: 4, ..Options::default() };
        let mut world = World::new(3, seed, options);
        world.cluster.faults = faults;
        for batch in 0..BATCH_COUNT {
            let key = format!("{{{}}}{batch}", batch % 2);
            for ticket in batch * BATCH_SIZE..(batch + 1) * BATCH_SIZE {
                world.submit(ticket, Command::Increment { key: key.as_bytes(), delta: 1 });
            }
            if batch == BATCH_COUNT / 2 {
                midway(&mut world);
            }
            world.run_for(Micros::from_millis(4));
        }
        world.await_outcomes(BATCH_COUNT * BATCH_SIZE);
        for (ticket, outcome) in &world.outcomes {
            let OwnedOutcome::Applied { number, .. } = outcome else {
                panic!("seed {seed}: {outcome:?}")
            };
            assert_eq!(number.cast_unsigned(), ticket % BATCH_SIZE + 1, "seed {seed}, {ticket}");
        }
    }
}

#[test]
fn writes_stay_ordered_while_slots_move() {
    let faults = Faults { slots_move: 40, owner_unsaid: 10, replies_full: 5, ..Faults::default() };
    check_order(faults, |_| {});
}

#[test]
fn writes_stay_ordered_while_sessions_expire() {
    let faults = Faults { sessions_end: 20, refused: 10, replies_full: 5, ..Faults::default() };
    check_order(faults, |_| {});
}

#[test]
fn writes_stay_ordered_when_a_group_is_removed() {
    check_order(Faults::default(), |world| world.cluster.merge_into(GroupId(1)));
}

#[test]
fn a_frame_awaits_the_one_before_only_if_both_have_writes_of_one_poll() {
    for (polls_between, sent_together) in [(false, 1), (true, 2)] {
        let options = Options { in_order: true, frame_commands_max: 2, ..Options::default() };
        let mut world = World::new(1, 0, options);
        world.execute(0, Command::Get { key: b"a" });
        let before = world.core.counters().frames_sent;
        // Both frames wait for the session.
        world.submit_appends(1, 0..2, b"v");
        if polls_between {
            world.perform_actions();
        }
        world.submit_appends(1, 2..4, b"v");
        world.run_while(|it| it.core.counters().frames_sent == before);
        assert_eq!(world.core.counters().frames_sent - before, sent_together);
    }
}

#[test]
fn a_write_whose_reply_is_left_out_is_not_sent_again() {
    let mut world = World::new(1, 0, Options::default());
    world.cluster.faults = Faults { replies_left_out: 30, ..Faults::default() };
    for ticket in 0..40 {
        world.submit(ticket, Command::Increment { key: b"visits", delta: 1 });
    }
    world.await_outcomes(40);
    let is_unknown = |outcome: &OwnedOutcome| *outcome == Unknown(Doubt::Forgotten);
    assert!(world.outcomes.values().any(is_unknown));
    for (ticket, outcome) in world.outcomes.iter().filter(|(_, outcome)| !is_unknown(outcome)) {
        let OwnedOutcome::Applied { number, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!(number.cast_unsigned(), ticket + 1);
    }
}

#[test]
fn a_continuation_is_aborted_unless_its_predecessor_was_answered_first() {
    for is_refused in [false, true] {
        let mut world = World::with_gateway(1, 0, Options::default());
        world.execute(0, APPEND);
        world.cluster.faults.refused = if is_refused { 50 } else { 0 };
        world.core.split_speculative_frames(Some(1));
        world.core.speculate(true);
        for ticket in 1..=20 {
            let read = (Command::Get { key: b"k" }, None);
            world.core.submit_with_tail(world.now, ticket, read, None).expect("a valid command");
        }
        world.await_outcomes(21);
        let aborted: Vec<_> =
            world.outcomes.values().map(|it| *it == Rejected(Rejection::Aborted)).collect();
        assert!(aborted.is_sorted() && aborted[20] == is_refused, "{aborted:?}");
    }
}
