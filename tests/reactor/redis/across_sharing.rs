//! Tests that pipelined commands share round trips, and that different keys of one slot do not block each other.

use super::across_pipelines::lines;
use super::rivals::{
    Repeater, entries, gateway_setups, gateway_setups_with_clients, multi, repeat,
};

/// Asserts that 100 pipelined commands cost at most as much as 10 single ones. `#` is each command's number.
fn assert_shares_rounds(pattern: &str, reply: &str) {
    for (mut gateways, [client]) in gateway_setups_with_clients(1, [1]) {
        let mut cost = |commands: &str| {
            let before = entries(&gateways);
            let (ms, replies) = gateways.time(client, commands);
            (ms, entries(&gateways) - before, replies)
        };
        let (one_ms, one_entries, _) = cost("MSET {a}1 1 {b}1 1 {c}1 1");
        let numbered = |text: &str| lines(1..101, |number| text.replace('#', &number.to_string()));
        let (ms, entries, replies) = cost(&numbered(pattern));
        assert_eq!(replies, numbered(reply).replace("\r\n", " "));
        assert!(ms <= 10 * one_ms, "{pattern}: {ms} ms, and {one_ms} for one command");
        let is_shared = entries <= 10 * one_entries;
        assert!(is_shared, "{pattern}: {entries} entries, and {one_entries} for one command");
    }
}

#[test]
fn pipelined_msets_share_their_rounds() {
    assert_shares_rounds("MSET name:# 1 mail:# 1", "+OK");
    assert_shares_rounds("MSET name:# # mail:# 1\r\nINCRBY name:# 0", "+OK :#");
}

#[test]
fn pipelined_transactions_share_their_rounds() {
    assert_shares_rounds(&multi("INCR name:#; INCR mail:#"), "+OK +QUEUED +QUEUED *2 :1 :1");
    assert_shares_rounds(&multi("INCR a; INCR b"), "+OK +QUEUED +QUEUED *2 :# :#");
}

/// A client keeps two thirds of its rate beside six that repeat `others`, in which `#` is the number of each.
fn assert_undisturbed(own: &str, others: &str) {
    for mut gateways in gateway_setups(3) {
        let mut all = vec![Repeater::start(&mut gateways, 1, own)];
        repeat(&mut gateways, &mut all, 150);
        let alone = std::mem::take(&mut all[0].answered);
        for number in 0..6 {
            let commands = others.replace('#', &number.to_string());
            all.push(Repeater::start(&mut gateways, 1 + number % 3, &commands));
        }
        repeat(&mut gateways, &mut all, 150);
        let rates: Vec<_> = all.iter().map(|it| it.answered).collect();
        assert!(3 * rates[0] >= 2 * alone && !rates.contains(&0), "{alone} alone, then {rates:?}");
    }
}

const SETS: &str = "SET {a}# 1\r\nSET {b}# 1\r\nSET {c}# 1\r\nSET {d}# 1\r\nSET {f}# 1";

#[test]
fn a_read_of_idle_keys_does_not_wait_for_pipelines() {
    assert_undisturbed("MGET a b c d f", SETS);
}

#[test]
fn pipelines_on_keys_of_their_own_do_not_wait_for_each_other() {
    assert_undisturbed(SETS, SETS);
}

#[test]
fn transactions_on_keys_of_their_own_do_not_wait_for_each_other() {
    assert_undisturbed("MSET a 1 b 1 c 1", "MSET {a}# 1 {b}# 1 {c}# 1");
}
