//! A blocking command that already waits meets every state, when its element comes and when its client renews or leaves.

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_commands::{Flags, Id};
use sunstar_generator::KEYS_MAX;

use super::gateway::{Form, Request, Route, block};
use super::groups::{Fill, Groups, KEYS, SLOTS};
use super::{Disturbance, Named, Outcome, for_each_row, states_of};
use crate::Notice;

#[test]
fn a_waiter_takes_its_element_once_or_leaves_it() {
    for form in [Form::Alone, Form::Once] {
        for_each_row(form, meet_states, |row| row.has(Flags::BLOCKING));
    }
}

fn meet_states(request: &Request, random: &mut Rng) {
    if !request.waits() {
        return;
    }
    for disturbance in states_of(request, random).into_iter().filter_map(|state| state.1) {
        for step in ["RENEW", "CANCEL", "RETURN"] {
            for is_early in [false, true] {
                meet(request, random.usize(..request.key_count()), disturbance, is_early, step);
            }
        }
    }
}

/// Keys with nothing to take. A consumer waits only in a group, and is created even by a wait that is cancelled.
fn prepare(request: &Request) -> Groups {
    let mut groups = request.prepare(Route::Direct, [Fill::Absent; KEYS_MAX]);
    if let (Id::XREADGROUP, [_, _, group, consumer, ..]) =
        (request.sample.command.id, &request.sample.words[..])
    {
        groups.pass_time();
        for (key, &slot) in KEYS.iter().zip(&*SLOTS).take(request.key_count()) {
            groups.write(slot, &call_of(["XGROUP", "CREATE", key, group, "0", "MKSTREAM"]));
            groups.write(slot, &call_of(["XGROUP", "CREATECONSUMER", key, group, consumer]));
        }
    }
    groups
}

/// `key` gets the elements. The disturbance begins before that if it `is_early`, and otherwise before the `step`.
fn meet(request: &Request, key: usize, disturbance: Disturbance, is_early: bool, step: &str) {
    let _named = Named((key, disturbance, is_early, step));
    let [mut groups, mut undisturbed] = [(); 2].map(|()| prepare(request));
    let call = request.call(&groups, 0);
    let is_waiting = |reply: &[u8]| Notice::read(reply).is_some();
    if !is_waiting(&block(&mut groups, "START", &call).unwrap()) {
        // A reader of streams without `BLOCK`, or of its history.
        return assert!(matches!(request.sample.command.id, Id::Stream(_)));
    }
    let mut commands = request.sample.content.commands(KEYS[key], key);
    commands.retain(|words| !words[0].ends_with("GROUP"));
    let push = [call_of(["EXEC", "0"]), call_of(commands.iter().map(call_of))].concat();
    let maybe_push = |it: &mut Groups| it.write(SLOTS[key], &push).is_some_and(|it| it[0] != b'-');
    if is_early {
        disturbance.begin(&mut groups);
    }
    if maybe_push(&mut groups) {
        assert!(maybe_push(&mut undisturbed));
    }
    if !is_early {
        disturbance.begin(&mut groups);
    }
    let first = block(&mut groups, step, &call).filter(|it| it[0] != b'-' && !is_waiting(it));
    groups.relieve();
    let mut reply = first.or_else(|| block(&mut groups, step, &call)).expect("it stays refused");
    if is_waiting(&reply) {
        reply = block(&mut groups, "CANCEL", &call).unwrap();
        let found = request.send(&mut undisturbed, Route::Direct).unwrap();
        assert_eq!(found, b"_\r\n", "it waits although there is an element");
    }
    // A wait that ends with an error has taken nothing, like one that is cancelled.
    let has_taken = !matches!(reply[0], b'-' | b'+');
    let expected =
        if has_taken { &request.send(&mut undisturbed, Route::Direct).unwrap() } else { &reply };
    assert_eq!(Outcome::of(request, &reply, &groups), Outcome::of(request, expected, &undisturbed));
}
