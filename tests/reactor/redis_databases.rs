//! Numbered databases, and work on keys of several slots.

use sunstar::base::{GroupId, Slot};

use super::gateways::Gateways;

/// Replaces `$a` and `$b` by keys of two slots of group 1, and `$z` by a key of group 2.
pub(crate) fn with_keys(gateways: &Gateways, text: &str) -> String {
    let map = &gateways.first.topology().map;
    let keys = |group| {
        let all = ('a'..='z').map(String::from);
        all.filter(move |key| map.group_of(Slot::of_key(key.as_bytes())) == GroupId(group))
    };
    let named = ["$a", "$b", "$z"].into_iter().zip(keys(1).take(2).chain(keys(2)));
    named.fold(text.to_owned(), |text, (name, key)| text.replace(name, &key))
}

/// Each line has a client's number, its pipeline with `;` between commands, and how the replies begin.
pub(crate) fn play(gateways: &mut Gateways, lines: &str) {
    let clients = [gateways.connect(1), gateways.connect(2)];
    for line in with_keys(gateways, lines).lines().map(str::trim) {
        let (commands, expected) = line[2..].split_once("=>").expect("commands and replies");
        let client = clients[usize::from(line.starts_with('2'))];
        gateways.ask_and_pass(client, &commands.replace("; ", "\r\n"), 200);
        let heard = gateways.heard(client).replace("+QUEUED ", "");
        match expected.trim().strip_suffix('…') {
            Some(start) => assert!(heard.starts_with(start), "{line}: {heard}"),
            None => assert_eq!(heard, expected.trim(), "{line}"),
        }
    }
}

#[test]
fn databases_are_apart_with_and_without_forwarding() {
    for (nodes, forward) in [(1, false), (3, true)] {
        let lines =
            "1 SET $a 0; SELECT 1; GET $a; INCR $a; GET $a; RPUSH $z x => +OK +OK $-1 :1 $1 1 :1
             1 DBSIZE; SELECT 16; KEYS $z => :2 -ERR DB index is out of range *1 $1 $z
             2 DBSIZE; SCAN 0; RANDOMKEY; MOVE $a 1 => :1 *2 $1 0 *1 $1 $a $1 $a :0
             2 SWAPDB 0 1; GET $a; INCR $a; DBSIZE => +OK $1 1 :2 :2
             1 GET $a; MOVE $a 2; DBSIZE => $1 0 :1 :0
             1 MULTI; SET $a 7; SELECT 2; GET $a; EXEC; GET $a => +OK *3 +OK +OK $1 0 $1 0
             1 FLUSHDB; DBSIZE; RESET; DBSIZE => +OK :0 +RESET :2
             1 FLUSHALL; DBSIZE; SELECT 1; DBSIZE => +OK :0 +OK :0";
        play(&mut Gateways::new(nodes, forward), lines);
    }
}

#[test]
fn watches_and_waits_belong_to_their_database() {
    let lines = "1 SELECT 1; WATCH $a; SELECT 0; SET $a 1; MULTI; EXEC => +OK +OK +OK +OK +OK *0
         1 SELECT 1; WATCH $a; SET $a 1; DEL $a; SELECT 0; MULTI; EXEC => +OK +OK +OK :1 +OK +OK *-1
         1 MULTI; SET $a 1; SELECT 1; SET $a 2; EXEC => +OK *3 +OK +OK +OK
         1 WATCH $a; SWAPDB 0 1; MULTI; EXEC => +OK +OK +OK *-1
         1 BLPOP $b 0 =>
         2 RPUSH $b x; LLEN $b; MOVE $b 1 => :1 :1 :1
         1 => *2 $1 $b $1 x";
    play(&mut Gateways::new(3, true), lines);
}

#[test]
fn keys_of_one_group_are_changed_together_and_others_can_be_refused() {
    let mut gateways = Gateways::new(3, true);
    gateways.first.refuse_cross_group();
    let lines = "1 MSETNX $a 1 $b 2; EXPIRE $a 100; RENAME $a $b; MGET $a $b; TTL $b => :1 :1 +OK *2 $-1 $1 1 :100
         1 WATCH $a $b; MULTI; INCR $a; PING; INCR $b; EXEC => +OK +OK *3 :1 +PONG :2
         1 WATCH $a $b; INCR $b; MULTI; INCR $a; EXEC; DEL $a $b => +OK :3 +OK *-1 :2
         1 BLPOP $a $b 0 =>
         2 RPUSH $b x y; RPUSH $a z; LLEN $a; LLEN $b => :2 :1 :1 :1
         1 => *2 $1 $b $1 x
         1 MULTI; DEL $a; SET $z 1; EXEC => +OK -CROSSSLOT…
         1 MSET $a 1 $z 1 => -CROSSSLOT…
         1 BLPOP $a $z 0 => -CROSSSLOT…
         1 SWAPDB 0 1 => -CROSSSLOT…
         1 LLEN $a; EXISTS $z => :1 :0";
    play(&mut gateways, lines);
}

#[test]
fn work_on_several_groups_is_split_by_slot() {
    let lines = "1 SELECT 3; MULTI; MSET $a 1 $z 2; PING; INCR $z; MGET $z $b $a; EXEC => +OK +OK *4 +OK +PONG :3 *3 $1 3 $-1 $1 1
         1 WATCH $a; INCR $a; MULTI; INCR $z; EXEC; GET $z => +OK :2 +OK *-1 $1 3
         1 WATCH $a; MULTI; INCR $z; INCR $a; EXEC; GET $z => +OK +OK *2 :4 :3 $1 4
         1 WATCH $a $z; MULTI; INCR $z; EXEC => +OK +OK -CROSSSLOT…
         1 MULTI; INCR $z; RENAME $a $z; EXEC => +OK -CROSSSLOT…
         1 MULTI; GET $z; DEL $a $b $z; MSET $a 1 $z; EXEC => +OK *3 $1 4 :2 -ERR wrong number…
         1 BRPOP $a $z 0.05; BRPOP $a $z 0; PING => *-1
         2 SELECT 3; RPUSH $z x y => +OK :2
         1 RPUSH $a w; BRPOP $a $z 0; LLEN $z => *2 $1 $z $1 y +PONG :1 *2 $1 $a $1 w :1";
    play(&mut Gateways::new(3, true), lines);
}

#[test]
fn commands_without_keys_wait_for_the_verdict_on_watched_keys() {
    let lines = "1 WATCH $a; MULTI; PING; EXEC => +OK +OK *1 +PONG
         1 WATCH $a; SET $a 1; MULTI; SELECT 1; PING; GET $a; EXEC; GET $a => +OK +OK +OK *-1 $1 1";
    play(&mut Gateways::new(1, false), lines);
}
