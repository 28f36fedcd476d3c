//! Fields that expire, through a gateway.

use sunstar::base::{GroupId, Slot};

use super::across_time::{integers, skewed};
use super::rivals::{multi, owner};
use crate::gateways::Gateways;

#[test]
fn a_deadline_outlasts_a_failover_and_a_move() {
    let (mut gateways, slot) = (Gateways::new(3, true), Slot::of_key(b"t"));
    let client = gateways.connect(1);
    let setup = "HSETEX {t}h EX 9 FIELDS 2 a 1 b 2 => :1\nHPERSIST {t}h FIELDS 1 b => *1 :1";
    gateways.script(client, setup);
    gateways.crash_leader_of(slot);
    gateways.cluster.move_slot(slot, GroupId(1));
    gateways.pass(2_500);
    assert_eq!(owner(&gateways, "t"), GroupId(1));
    let left = integers(&gateways.say(client, "HPTTL {t}h FIELDS 2 a b"));
    assert!((1..7_000).contains(&left[0]) && left[1] == -1, "{left:?}");
    gateways.pass(7_000);
    gateways.script(client, "HGETALL {t}h => *2 $1 b $1 2");
}

#[test]
fn fields_that_change_groups_keep_the_time_that_they_have_left() {
    let (mut gateways, [client]) = skewed(&[4, 5], 120_000).with_clients_at([1]);
    gateways.call(client, "HSETEX f PX 9000 FIELDS 1 a 1\r\nHSET f b 2");
    for (from, to) in [("f", "c"), ("c", "f")] {
        assert_eq!(gateways.call(client, &format!("RENAME {from} {to}")), "+OK");
        let left = integers(&gateways.call(client, &format!("HPTTL {to} FIELDS 2 a b")));
        assert!((8_800..=9_100).contains(&left[0]) && left[1] == -1, "in {to}: {left:?}");
    }
}

#[test]
fn fields_of_one_transaction_expire_together() {
    let mut gateways = skewed(&[4, 5], 80);
    for (one, other) in [("f", "c"), ("c", "f")] {
        let (writer, reader) = (gateways.connect_to(1), gateways.connect_to(2));
        let both = format!("HSETEX {one} PX 60 FIELDS 1 a 1; HSETEX {other} PX 60 FIELDS 1 a 1");
        gateways.call(writer, &multi(&format!("HSET f b 1; HSET c b 1; {both}")));
        let mut lengths =
            (0..60).map(|_| integers(&gateways.call(reader, &multi("HLEN f; HLEN c"))));
        assert_eq!(lengths.find(|it| *it != [2, 2]), Some(vec![1, 1]), "{one} first");
    }
}
