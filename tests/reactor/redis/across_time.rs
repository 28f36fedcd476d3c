//! Tests that a transaction sees one time and one random sequence, whenever each group executes its part.

use sunstar::base::NodeId;

use super::rivals::{
    begin_move, cluster, gateway_setups, gateway_setups_with_clients, multi, owner, serves,
    warm_gateways, warmed,
};
use crate::gateways::Gateways;

/// Starts five groups, with the clocks of `nodes` ahead by `ms`. Nodes 4 and 5 together set the date of `c`, not of `f`.
pub(super) fn skewed(nodes: &[u64], ms: u32) -> Gateways {
    let mut cluster = cluster(5, 5);
    cluster.wall_ahead.extend(nodes.iter().map(|&node| (NodeId(node), (1_000 * ms).into())));
    cluster.restart_blank();
    warmed(Gateways::on_every_node(cluster, 0))
}

/// Clusters whose groups hear of a transaction at different times. In the last, one gateway's clock is two minutes ahead.
fn uneven_gateway_setups() -> impl Iterator<Item = Gateways> {
    gateway_setups(3).chain(std::iter::once_with(|| skewed(&[4], 120_000))).map(|mut gateways| {
        gateways.delay_max = 8;
        gateways
    })
}

/// Each node, with two keys in either order.
fn cases(gateways: &Gateways) -> Vec<(u64, &'static str, &'static str)> {
    gateways
        .cluster
        .ids()
        .iter()
        .flat_map(|node| [(node.0, "f", "c"), (node.0, "c", "f")])
        .collect()
}

pub(super) fn integers(replies: &str) -> Vec<i64> {
    replies.split(' ').filter_map(|word| word.strip_prefix(':')?.parse().ok()).collect()
}

#[test]
fn keys_that_get_one_lifetime_get_one_deadline() {
    for mut gateways in uneven_gateway_setups() {
        for (node, one, other) in cases(&gateways) {
            let client = gateways.connect_to(node);
            let since = gateways.now_ms();
            let both = format!(
                "SET {one} 1 PX 9000; SET {other} 1 PX 9000; PEXPIRETIME f; PEXPIRETIME c; PTTL f; PTTL c"
            );
            let told = integers(&gateways.call(client, &multi(&both)));
            assert_eq!(told, [told[0], told[0], 9_000, 9_000], "node {node}, {one} first");
            let left = integers(&gateways.call(client, "PTTL f\r\nPTTL c"));
            let passed = (gateways.now_ms() - since).cast_signed();
            let are_on_time = left.iter().all(|ms| (9_000 - ms).abs() <= passed);
            assert!(are_on_time, "{left:?} after {passed} ms");
        }
    }
}

#[test]
fn a_group_whose_date_is_far_off_gives_its_keys_their_lifetimes() {
    let mut gateways = skewed(&[4, 5], 120_000);
    for (node, one, other) in cases(&gateways) {
        let client = gateways.connect_to(node);
        gateways.call(client, &multi(&format!("SET {one} 1 PX 9000; SET {other} 1 PX 9000")));
        let left = integers(&gateways.call(client, "PTTL f\r\nPTTL c"));
        let are_on_time = left.len() == 2 && left.iter().all(|ms| (8_900..=9_000).contains(ms));
        assert!(are_on_time, "node {node}: {left:?}");
    }
}

#[test]
fn no_read_finds_one_of_them_alone_or_finds_them_again() {
    for mut gateways in uneven_gateway_setups().chain([skewed(&[4, 5], 80)]) {
        for (node, one, other) in cases(&gateways) {
            let (writer, reader) = (gateways.connect_to(node), gateways.connect_to(node % 3 + 1));
            gateways.call(writer, &multi(&format!("SET {one} 1 PX 60; SET {other} 1 PX 60")));
            let end =
                (0..60).map(|_| gateways.call(reader, "EXISTS f c")).find(|count| count != ":2");
            assert_eq!(end.as_deref(), Some(":0"), "node {node}, {one} first");
            assert_eq!(
                gateways.call(writer, "GET f\r\nGET c"),
                "$-1 $-1",
                "node {node}, {one} first"
            );
        }
    }
}

#[test]
fn all_commands_of_a_script_see_the_time_that_it_is_told() {
    const SCRIPT: &str = "local function now() local t = redis.call('time') return t[1] * 1000 + math.floor(t[2] / 1000) end \
        local seen = {now()} for _, key in ipairs(KEYS) do redis.call('del', key) \
        seen[#seen + 1] = tonumber(redis.call('xadd', key, '*', 'f', 'v'):match('%d+')) \
        redis.call('pexpire', key, 9000) seen[#seen + 1] = redis.call('pexpiretime', key) - 9000 end \
        seen[#seen + 1] = now() return seen";
    for mut gateways in uneven_gateway_setups() {
        for (node, one, other) in cases(&gateways) {
            let client = gateways.connect_to(node);
            let reply = gateways.call(client, &format!("EVAL \"{SCRIPT}\" 2 {one} {other}"));
            let times = integers(&reply);
            let are_equal = times.len() == 6 && times == [times[0]; 6];
            assert!(are_equal, "node {node}, {one} first: {reply}");
        }
    }
}

#[test]
fn the_times_and_draws_in_a_reply_are_those_that_were_committed() {
    const DRAW: &str = "local drawn = {} for i, key in ipairs(KEYS) do \
        local time = redis.call('time') drawn[i] = time[1] .. time[2] .. math.random(1000000) \
        redis.call('set', key, drawn[i]) end return drawn";
    for mut gateways in uneven_gateway_setups() {
        for (node, one, other) in cases(&gateways) {
            let client = gateways.connect_to(node);
            let drawn = gateways.call(client, &format!("EVAL \"{DRAW}\" 2 {one} {other}"));
            assert_eq!(gateways.call(client, &format!("MGET {one} {other}")), drawn);

            let writes = format!(
                "DEL {one} {other} {{{other}}}log; SADD {other} 1 2 3 4 5 6 7 8 9; SPOP {other}; XADD {{{other}}}log * f v"
            );
            let reply = gateways.call(client, &multi(&writes));
            let words: Vec<_> = reply.split(' ').collect();
            let [.., member, _, id] = words[..] else { panic!("{reply}") };
            let checks =
                format!("SCARD {other}\r\nSISMEMBER {other} {member}\r\nXDEL {{{other}}}log {id}");
            assert_eq!(gateways.call(client, &checks), ":8 :0 :1", "{reply}");
        }
    }
}

/// The receiver cannot tell a slow piece from a clock that is behind its own, and must not expire a key early.
#[test]
fn a_slot_that_moves_keeps_its_dates_unless_it_is_slow_and_then_they_are_later_by_the_transit() {
    const DATE: i64 = 4_102_444_800_000;
    for delay_max in [0, 50] {
        let mut gateways = warm_gateways(3, 3);
        let (client, [from, to]) =
            (gateways.connect_to(1), ["a", "b"].map(|key| owner(&gateways, key)));
        let keys = (0..).map(|it| format!("key{it}")).filter(|key| owner(&gateways, key) == from);
        let keys: Vec<_> = keys.take(12).collect();
        let mut shifts = Vec::new();
        for key in &keys {
            assert_eq!(gateways.call(client, &format!("SET {key} v PXAT {DATE}")), "+OK");
            gateways.cluster.faults.delay_max = delay_max;
            begin_move(&mut gateways, key, to);
            assert!((0..1_000).any(|_| {
                gateways.pass(10);
                serves(&gateways, to, key)
            }));
            gateways.cluster.faults.delay_max = 0;
            gateways.pass(100);
            shifts.push(integers(&gateways.call(client, &format!("PEXPIRETIME {key}")))[0] - DATE);
        }
        let transit_max = delay_max.cast_signed() + 10;
        let is_explained = |shift: &i64| *shift == 0 || (21..=transit_max).contains(shift);
        assert!(shifts.iter().all(is_explained), "{delay_max}: {shifts:?}");
        assert_eq!(shifts.iter().any(|&shift| shift > 0), delay_max > 0, "{shifts:?}");
    }
}

#[test]
fn equal_sets_in_different_groups_give_different_members() {
    const DEAL: &str = "local hands = {} for i, key in ipairs(KEYS) do \
        redis.call('del', key) for card = 1, 52 do redis.call('sadd', key, card) end \
        hands[i] = table.concat(redis.call('spop', key, 9), ',') end return hands[1] ~= hands[2]";
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        assert_eq!(gateways.call(client, &format!("EVAL \"{DEAL}\" 2 f c")), ":1");
    }
}

#[test]
fn no_transaction_reads_a_longer_lifetime_than_a_rival_has_just_given() {
    let undeclared =
        "EVAL \"return {redis.call('pttl', 'f'), redis.call('pttl', 'c')}\" 2 {f}x {c}x";
    for mut gateways in gateway_setups(3) {
        gateways.delay_max = 8;
        let (writer, reader) = (gateways.connect_to(1), gateways.connect_to(2));
        for read in [multi("INCR {f}n; PTTL f; PTTL c"), undeclared.to_owned()] {
            for _ in 0..20 {
                gateways.ask(reader, &read);
                gateways.call(writer, "SET c 1 PX 9000");
                gateways.call(writer, "SET f 1 PX 9000");
                let told = gateways.await_replies(reader, read.lines().count());
                assert!(integers(&told).iter().max().is_some_and(|&ms| ms <= 9_000), "{told}");
            }
        }
    }
}
