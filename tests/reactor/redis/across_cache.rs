//! A gateway keeps the large collections that its scripts across groups use again and again. `a`, `b` and `c` belong to three groups.

use sunstar::base::ConnectionId;

use super::across_scripts::{eval, fill};
use super::rivals::{QUIET, gateway_setups, interrupt, three_groups};
use crate::gateways::Gateways;

/// Turns the list `b` by four elements, and returns its first. No write's reply depends on that element.
const TURN: &str = "local first = redis.call('lindex', 'b', 0) \
    for i = 1, 4 do redis.call('lpush', 'b', redis.call('rpop', 'b')) end redis.call('incr', 'a') return first";

/// A client of a gateway that has `b` in its cache. The list begins with 9961.
fn with_cached_list(gateways: &mut Gateways, node: u64) -> ConnectionId {
    let client = gateways.connect_to(node);
    gateways.call(client, "DEL a b");
    fill(gateways, client, "RPUSH", "b", 10_000);
    for _ in 0..10 {
        gateways.call(client, &eval(TURN, "a b"));
    }
    gateways.pass(QUIET);
    client
}

#[test]
fn a_cached_collection_takes_one_read_for_all_its_commands() {
    let mut gateways = three_groups();
    let client = with_cached_list(&mut gateways, 1);
    gateways.frames.clear();
    assert_eq!(gateways.call(client, &eval(TURN, "a b")), "$4 9961");
    assert_eq!(gateways.count_sent(b"\0ASK"), 3, "one for each key, and one to compare the list");
    assert!(gateways.first.sync_memory_usage(0) > 50_000);
    gateways.pass(3_000);
    assert_eq!(gateways.first.sync_memory_usage(0), 0);
}

#[test]
fn a_cached_collection_is_not_used_after_a_change() {
    let read = eval("return {redis.pcall('lindex', 'b', 0), redis.call('ttl', 'b') > 0}", "a b");
    let changes = ["LSET b 0 9999", "LMOVE b b LEFT RIGHT", "EXPIRE b 100", "MOVE b 1", "SET b 1"];
    let mut replies = gateway_setups(3).map(|mut gateways| {
        let other = gateways.connect_to(2);
        changes.map(|change| {
            let client = with_cached_list(&mut gateways, 1);
            gateways.call(other, change);
            gateways.call_and_pass(client, &read, 3_000)
        })
    });
    assert_eq!(replies.next(), replies.next());
}

#[test]
fn a_change_at_any_moment_comes_before_or_after_a_script_on_a_cached_collection() {
    let (mut gateways, [other]) = three_groups().with_clients_at([1]);
    for step in (0..16).step_by(2) {
        with_cached_list(&mut gateways, 3);
        let client = interrupt(&mut gateways, &eval(TURN, "a b"), step);
        gateways.ask(other, "LSET b 0 x");
        gateways.unstall_after(QUIET);
        gateways.await_replies(other, 1);
        let seen = [gateways.await_replies(client, 1), gateways.call(client, &eval(TURN, "a b"))];
        assert!(seen == ["$1 x", "$4 9957"] || seen == ["$4 9961", "$1 x"], "{step}: {seen:?}");
    }
}
