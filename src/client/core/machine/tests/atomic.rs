//! Tests of atomic batches.

use super::*;

const KEYS: [&[u8]; 3] = [b"{tag}a", b"{tag}b", b"{tag}sum"];

/// Submits a batch that, if the counter equals `expected`, appends `record` to two keys and increments the counter.
/// Uses four tickets.
fn submit_cas_append(world: &mut World, ticket: u64, record: &[u8], expected: Option<&[u8]>) {
    let commands = [
        Command::Compare { key: KEYS[2], expected },
        Command::Append { key: KEYS[0], value: record },
        Command::Append { key: KEYS[1], value: record },
        Command::Increment { key: KEYS[2], delta: 1 },
    ];
    world.core.submit_multi(world.now, ticket, &commands).expect("within the limits");
}

fn stored_value<'a>(world: &'a World, key: &[u8]) -> &'a str {
    world.cluster.store.get(key).map_or("", |value| str::from_utf8(value).expect("ascii"))
}

#[test]
fn a_batch_has_a_frame_of_its_own_and_answers_in_order() {
    let mut world = World::new(1, 1, Options::default());
    world.submit(0, Command::Put { key: b"{tag}k", value: b"v" });
    submit_cas_append(&mut world, 1, b"x", None);
    world.submit(5, Command::Put { key: b"{tag}k", value: b"w" });
    submit_cas_append(&mut world, 6, b"y", Some(b"1"));
    world.await_outcomes(10);
    assert_eq!(world.cluster.write_frames, 4);
    let numbers = [(1, 0), (2, 1), (3, 1), (4, 1), (6, 0), (7, 2), (8, 2), (9, 2)];
    for (ticket, number) in numbers {
        assert_eq!(world.applied_result(ticket), (Effect::Done, number, &b""[..]), "{ticket}");
    }
}

#[test]
fn a_batch_that_fails_changes_nothing() {
    let mut world = World::new(1, 1, Options::default());
    submit_cas_append(&mut world, 0, b"x", None);
    world.await_outcomes(4);
    submit_cas_append(&mut world, 10, b"y", Some(b"2"));
    submit_cas_append(&mut world, 20, b"y", None);
    let [a, .., sum] = KEYS;
    let commands = [
        Command::Put { key: a, value: b"no number" },
        Command::Delete { key: sum },
        Command::Increment { key: a, delta: 1 },
    ];
    world.core.submit_multi(world.now, 30, &commands).expect("within the limits");
    world.await_outcomes(4 + 4 + 4 + 3);
    let aborted = Rejected(Rejection::Aborted);
    for first in [10, 20] {
        assert_eq!(world.applied_result(first), (Effect::CompareFailed, 0, &b""[..]));
        assert!((first + 1..first + 4).all(|ticket| world.outcomes[&ticket] == aborted));
    }
    assert_eq!([&world.outcomes[&30], &world.outcomes[&31]], [&aborted, &aborted]);
    assert_eq!(world.outcomes[&32], Rejected(Rejection::NotANumber));
    assert_eq!(KEYS.map(|key| stored_value(&world, key)), ["x", "x", "1"]);
}

#[test]
fn an_invalid_batch_is_rejected_without_being_sent() {
    let mut world = World::new(1, 1, Options::default());
    let mut submit = |commands: &[Command<'_>]| world.core.submit_multi(Time(0), 1, commands);
    let (put, get) = (|key| Command::Put { key, value: b"v" }, Command::Get { key: b"{t}" });
    assert_eq!(submit(&[]), Err(CommandError::NotABatch));
    assert_eq!(submit(&[put(b"{t}"), get]), Err(CommandError::NotABatch));
    let long = vec![0; LONG_VALUE_MAX];
    assert_eq!(submit(&[put(b"{t}"), put(&long)]), Err(CommandError::KeyTooLong(long.len())));
    assert_eq!(submit(&[put(b"{t}"), put(b"{t}a"), put(b"t")]), Ok(()));
    assert_eq!(submit(&[put(b"{t}"), put(b"{u}")]), Err(CommandError::CrossSlot(1)));
    let put = Command::Put { key: b"k", value: &long };
    let bytes = 2 * (long.len() + 1);
    assert_eq!(submit(&[put; 2]), Err(CommandError::BatchTooLarge { commands: 2, bytes }));
}

/// The faults are leader changes, session expiry, slot migrations, and lost replies and connections.
#[test]
fn batches_are_atomic_and_applied_once_under_random_faults() {
    let (mut applied, mut failed, mut rerouted) = (0, 0, 0);
    for seed in 0..60 {
        let world = run_chaos_batches(seed);
        let [a, b, sum] = KEYS.map(|key| stored_value(&world, key));
        assert_eq!(a, b, "seed {seed}");
        let count = a.matches('<').count();
        assert_eq!(sum.parse::<usize>().unwrap_or(0), count, "seed {seed}");
        for first in (0..400).step_by(4) {
            let outcomes = [0, 1, 2, 3].map(|offset| &world.outcomes[&(first + offset)]);
            let found = a.matches(&format!("<{first}>")).count();
            match outcomes[0] {
                OwnedOutcome::Applied { effect: Effect::Done, place: start, .. } => {
                    assert_eq!(found, 1, "seed {seed}: {first} was acknowledged");
                    for (position, saved) in (start.position..).zip(outcomes) {
                        let OwnedOutcome::Applied { place, .. } = saved else {
                            panic!("{saved:?}")
                        };
                        assert_eq!(*place, Place { position, ..*start }, "seed {seed}");
                    }
                    applied += 1;
                }
                Unknown(_) => {
                    assert!(found <= 1, "seed {seed}: {first} happened {found} times");
                    assert!(outcomes.iter().all(|saved| matches!(saved, Unknown(_))));
                }
                _ => {
                    assert_eq!(found, 0, "seed {seed}: {first} failed");
                    let rejected = outcomes[1..].iter().filter(|it| matches!(it, Rejected(_)));
                    assert_eq!(rejected.count(), 3, "{outcomes:?}");
                    failed += 1;
                }
            }
        }
        rerouted += world.core.counters().rerouted;
    }
    assert!(applied > 1_000 && failed > 200, "{applied} done, {failed} failed");
    assert!(rerouted > 500, "{rerouted} sent on");
}

/// Runs 100 overlapping conditional batches under random faults. Only some of the conditions hold.
fn run_chaos_batches(seed: u64) -> World {
    let mut world = chaos_world(3, seed);
    for first in (0..400).step_by(4) {
        let stored = stored_value(&world, KEYS[2]).to_owned();
        let expected = (!stored.is_empty()).then_some(stored.as_bytes());
        let record = format!("<{first}>");
        submit_cas_append(&mut world, first, record.as_bytes(), expected);
        world.await_outcomes((first + 4).saturating_sub(12));
    }
    world.await_outcomes(400);
    world.deliver_to_servers();
    world
}
