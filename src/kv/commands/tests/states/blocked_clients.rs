//! Tests already blocked commands under every lock, migration and limit, as an element arrives or the client renews or
//! leaves.

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_commands::{Flags, Id};
use sunstar_generator::KEYS_MAX;

use super::gateway::{CommandForm, Request, Route, send_wait_request};
use super::groups::{KEYS, KeySetup, SLOTS, TestGroups};
use super::{InjectedFault, Outcome, PrintOnPanic, for_each_command, key_setups_to_test};
use crate::WaitNotice;

#[test]
fn a_waiter_takes_its_element_once_or_leaves_it() {
    for form in [CommandForm::Plain, CommandForm::ExactlyOnce] {
        for_each_command(form, check_all_key_faults, |row| row.has(Flags::BLOCKING));
    }
}

fn check_all_key_faults(request: &Request, random: &mut Rng) {
    if !request.is_blocking() {
        return;
    }
    for fault in key_setups_to_test(request, random).into_iter().filter_map(|state| state.1) {
        for step in ["RENEW", "CANCEL", "RETURN"] {
            for is_early in [false, true] {
                check_wait(request, random.usize(..request.key_count()), fault, is_early, step);
            }
        }
    }
}

/// Creates groups with empty keys. For `XREADGROUP`, creates the group and consumer, which a cancelled wait would leave.
fn set_up_groups(request: &Request) -> TestGroups {
    let mut groups = request.set_up_groups(Route::OneGroup, [KeySetup::Absent; KEYS_MAX]);
    let words = &request.generated.words[..];
    if let (Id::XREADGROUP, [_, _, group, consumer, ..]) = (request.generated.command.id, words) {
        groups.advance_clock();
        for (key, &slot) in KEYS.iter().zip(&*SLOTS).take(request.key_count()) {
            groups.write(slot, &call_of(["XGROUP", "CREATE", key, group, "0", "MKSTREAM"]));
            groups.write(slot, &call_of(["XGROUP", "CREATECONSUMER", key, group, consumer]));
        }
    }
    groups
}

/// Blocks a client, pushes to `key`, and sends `step`. The fault begins before the push if `is_early`, otherwise after.
fn check_wait(request: &Request, key: usize, fault: InjectedFault, is_early: bool, step: &str) {
    let _named = PrintOnPanic((key, fault, is_early, step));
    let [mut groups, mut undisturbed] = [(); 2].map(|()| set_up_groups(request));
    let call = request.encode_call(&groups, 0);
    let is_waiting = |reply: &[u8]| WaitNotice::read(reply).is_some();
    if !is_waiting(&send_wait_request(&mut groups, "START", &call).unwrap()) {
        // The command did not block. Only stream reads may do that: without `BLOCK`, or when reading pending entries.
        return assert!(matches!(request.generated.command.id, Id::Stream(_)));
    }
    let mut commands = request.generated.fixture.setup_commands(KEYS[key], key);
    commands.retain(|words| !words[0].ends_with("GROUP"));
    let push = [call_of(["EXEC", "0"]), call_of(commands.iter().map(call_of))].concat();
    let maybe_push =
        |it: &mut TestGroups| it.write(SLOTS[key], &push).is_some_and(|it| it[0] != b'-');
    if is_early {
        fault.inject(&mut groups);
    }
    if maybe_push(&mut groups) {
        assert!(maybe_push(&mut undisturbed));
    }
    if !is_early {
        fault.inject(&mut groups);
    }
    let first =
        send_wait_request(&mut groups, step, &call).filter(|it| it[0] != b'-' && !is_waiting(it));
    groups.clear_faults();
    let mut reply =
        first.or_else(|| send_wait_request(&mut groups, step, &call)).expect("it stays refused");
    if is_waiting(&reply) {
        reply = send_wait_request(&mut groups, "CANCEL", &call).unwrap();
        let found = request.send(&mut undisturbed, Route::OneGroup).unwrap();
        assert_eq!(found, b"_\r\n", "it waits although there is an element");
    }
    // A blocking command that fails or is cancelled has popped no element.
    let has_taken = !matches!(reply[0], b'-' | b'+');
    let expected =
        if has_taken { &request.send(&mut undisturbed, Route::OneGroup).unwrap() } else { &reply };
    let outcome = Outcome::new(request, &reply, &groups);
    assert_eq!(outcome, Outcome::new(request, expected, &undisturbed));
}
