//! Scripts and functions through a gateway. `sunstar-lua` tests the language.

use std::rc::Rc;

use sunstar::acl::{Acl, Edit, LoginPolicy};
use sunstar::base::{Freshness, GroupId, Slot, UserTable};
use sunstar::resp::has_subcommands;

use super::gateways::Gateways;
use super::redis_databases::{play, with_keys};

/// The SHA-1 digests of `return 1` and `return 2`.
const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
const TWO: &str = "7f923f79fe76194c868d7e1d0820de36700eb649";

#[test]
fn scripts_use_the_keys_of_one_group() {
    let lines = r#"1 SET $a 1; EVAL "return redis.call('incr', KEYS[1])" 1 $a; GET $a => +OK :2 $1 2
           1 EVAL "return redis.call('rename', KEYS[1], KEYS[3])" 3 $a "" $b => +OK
           1 EVAL_RO "return redis.call('get', '$b')" 1 $a => $1 2
           1 EVAL_RO "return redis.call('del', '$b')" 1 $b => -ERR Write commands are not allowed…
           1 EVAL "return redis.call('get', '$z')" 1 $a => -ERR Script attempted to access a non local key…
           1 EVAL "return redis.call('keys', '*')" 0 => -ERR a script can use the whole keyspace only…
           1 EVAL "return 1" 2 $a $z => -CROSSSLOT…
           1 COMMAND GETKEYS EVAL "return 1" 0 => *0
           1 EVAL "redis.call('select', 1) return redis.call('incr', '$b')" 1 $b; GET $b => :1 $1 2
           1 EVAL "return redis.call('flushslot')" 0 => -ERR Unknown Redis command…
           1 EVAL "return redis.call('exec', 0)" 0 => -ERR This Redis command is not allowed…
           1 EVAL "return {ok = 'WAITING 1 9000'}" 0 => +WAITING 1 9000
           1 SADD $z b a; EVAL "return redis.call('sort', '$z', 'by', '_')" 1 $z => :2 *2 $1 a $1 b
           2 BLPOP $a 0 =>
           1 EVAL "redis.call('rpush', '$a', 'x') return redis.call('llen', '$a')" 1 $b => :1
           2 => *2 $1 $a $1 x"#;
    play(&mut Gateways::new(3, true), lines);
}

#[test]
fn a_new_gateway_finds_scripts_until_they_are_flushed() {
    let mut gateways = Gateways::new(3, true);
    let lines =
        format!("1 SCRIPT LOAD 'return 1'; EVAL 'return 2' 0; FLUSHALL => $40 {ONE} :2 +OK");
    play(&mut gateways, &lines);
    gateways.restart(true);
    let lines = format!(
        "1 INCR $a; EVALSHA {ONE} 1 $z; MULTI; INCR $a; EVALSHA {TWO} 1 $z; EXEC => :1 :1 +OK *2 :2 :2
         1 SCRIPT SHOW {ONE}; SCRIPT SHOW 0 => $8 return 1 -NOSCRIPT No matching script.
         1 SCRIPT EXISTS {ONE} 0; SCRIPT FLUSH; EVALSHA {ONE} 0 => *2 :1 :0 +OK -NOSCRIPT…
         1 MULTI; INCR $a; EVALSHA {ONE} 0; EXEC => +OK *2 :3 -NOSCRIPT…
         1 MULTI; SCRIPT LOAD 'return 1'; EVALSHA {ONE} 0; EXEC => +OK *2 $40 {ONE} :1"
    );
    play(&mut gateways, &lines);
}

#[test]
fn a_replaced_function_is_never_called() {
    let library = |name, result| {
        format!(
            r##""#!lua name={name}\nredis.register_function('f', function() return {result} end)""##
        )
    };
    let (first, second, rival) = (library("a", 1), library("a", 2), library("b", 3));
    let lines = format!(
        "1 FCALL f 0; FUNCTION LOAD {first}; FCALL F 1 $z => -ERR Function not found $1 a :1
         2 FUNCTION LOAD {second} => -ERR Library 'a' already exists
         2 FUNCTION LOAD {rival} => -ERR Function f already exists
         2 FUNCTION LOAD REPLACE {second} => $1 a
         1 FCALL f 1 $a; FCALL f 1 $z; FCALL_RO f 0 => :2 :2 -ERR Can not execute…
         2 FUNCTION DELETE a; FUNCTION DELETE a => +OK -ERR Library not found
         1 FCALL f 0; FUNCTION LIST => -ERR Function not found *0"
    );
    play(&mut Gateways::new(3, true), &lines);
}

#[test]
fn a_script_inside_once_runs_once() {
    let mut gateways = Gateways::new(3, true);
    let client = gateways.connect(3);
    let session = gateways.open_session(client);
    let once = format!(r#"ONCE $a {session} 1 EVAL "return redis.call('incr', KEYS[1])" 1 $a"#);
    play(&mut gateways, &format!("1 SELECT 2; {once}; {once}; GET $a => +OK :1 :1 $1 1"));
}

#[test]
fn a_script_is_bound_by_the_rights_of_its_user() {
    let mut gateways = Gateways::new(3, true);
    let mut guard = Acl::new(LoginPolicy::default(), Freshness::Current);
    let rules = with_keys(&gateways, "on >pw ~$a &news +@all -@keyspace");
    let edit = Edit::Set(b"u".to_vec(), rules.split(' ').map(Vec::from).collect());
    let (bytes, _) = guard.users().apply(&edit, has_subcommands, [1; 32]).expect("valid rules");
    guard.update_users(&UserTable { version: 1, bytes }, Freshness::Current);
    gateways.first.set_acl(&Rc::new(guard.into()));
    let eval = r#"EVAL "return redis.pcall(unpack(ARGV))" 1"#;
    let lines = format!(
        "1 AUTH u pw; MULTI; {eval} $a incr $a; {eval} $a publish news x; EXEC => +OK +OK *2 :1 :0
         1 {eval} $b get $a => -NOPERM No permissions to access a key
         1 {eval} $a get $b => -ERR ACL failure in script: No permissions to access a key
         1 {eval} $a publish other x => -ERR ACL failure in script: No permissions to access a channel
         1 {eval} $a object encoding $a => -ERR ACL failure in script: User u has no permissions…
         1 {eval} $a flushall => -ERR ACL failure in script: User u has no permissions…
         2 {eval} $a del $a $b => :1"
    );
    play(&mut gateways, &lines);
}

/// A marker that occurs once in each long script.
const MARK: &str = "the shared helpers of a library";

/// A script of 20 kB.
fn long(body: &str) -> String {
    format!("{body} --{MARK}{}", ".".repeat(20_000))
}

/// Loads `body` as a long script, and returns its SHA-1.
fn load(gateways: &mut Gateways, body: &str) -> String {
    let client = gateways.connect(9);
    let sha = gateways.say(client, &format!("SCRIPT LOAD \"{}\"", long(body)))[4..].to_owned();
    gateways.first.on_close(client);
    sha
}

/// How many long sources the gateway has sent since this was last asked.
fn sources_sent(gateways: &mut Gateways) -> usize {
    let sent = std::mem::take(&mut gateways.frames);
    sent.windows(MARK.len()).filter(|it| *it == MARK.as_bytes()).count()
}

const PUSH: &str = "return redis.call('rpush', KEYS[1], ARGV[1])";
const LENGTH: &str = "return redis.call('llen', KEYS[1])";

#[test]
fn a_source_goes_to_each_group_once_and_pipelines_keep_their_order() {
    let mut gateways = Gateways::new(3, true);
    let (push, length) = (load(&mut gateways, PUSH), load(&mut gateways, LENGTH));
    sources_sent(&mut gateways);
    let lines = format!(
            "1 RPUSH $a 0; EVALSHA {push} 1 $a 1; RPUSH $a 2; EVALSHA {push} 1 $b 1; EVALSHA {push} 1 $a 3 => :1 :2 :3 :1 :4
             2 LLEN $b; EVALSHA_RO {length} 1 $a; LLEN $a; EVALSHA_RO {length} 1 $b => :1 :4 :4 :1
             1 EVALSHA {push} 1 $z 1; LPOP $a 9; DEL $b; DEL $z => :1 *4 $1 0 $1 1 $1 2 $1 3 :1 :1"
        );
    for expected in [3, 0] {
        play(&mut gateways, &lines);
        assert_eq!(sources_sent(&mut gateways), expected);
    }
    gateways.cluster.assert_replicas_agree();
}

#[test]
fn a_transaction_has_each_source_once_at_most() {
    let mut gateways = Gateways::new(3, true);
    let (push, length) = (load(&mut gateways, PUSH), load(&mut gateways, LENGTH));
    sources_sent(&mut gateways);
    let calls = format!("EVALSHA {push} 1 $a 1; EVALSHA_RO {length} 1 $a; ").repeat(300);
    let lines =
        format!("1 MULTI; {calls}EXEC => +OK *600 :1 :1 :2 :2…\n1 LLEN $a; DEL $a => :300 :1");
    for expected in [2, 0] {
        play(&mut gateways, &lines);
        assert_eq!(sources_sent(&mut gateways), expected);
    }
    // Across the slots of a group, and split over two groups, of which the second needs only one source.
    let lines = format!(
        "1 EVALSHA {push} 2 $a $b 1; MULTI; EVALSHA {push} 1 $b 1; EVALSHA {length} 1 $a; EXEC => :1 +OK *2 :1 :1
         1 MULTI; EVALSHA {length} 1 $a; INCR n; EVALSHA {push} 1 $z 1; EVALSHA {push} 1 $z 2; EXEC => +OK *4 :1 :1 :1 :2"
    );
    play(&mut gateways, &lines.replace("INCR n", "INCR {$z}n"));
    assert_eq!(sources_sent(&mut gateways), 1);
}

#[test]
fn functions_and_once_name_their_sources_too() {
    let mut gateways = Gateways::new(3, true);
    let source = r"#!lua name=a\nredis.register_function('f', function(k) return redis.call('incr', k[1]) end)";
    let library = long(source);
    play(&mut gateways, &format!("1 FUNCTION LOAD \"{library}\" => $1 a"));
    let client = gateways.connect(3);
    let session = gateways.open_session(client);
    sources_sent(&mut gateways);
    let once = format!("ONCE $a {session} 1 FCALL f 1 $a");
    let lines = format!("1 SELECT 2; {once}; {once}; FCALL f 1 $a; GET $a => +OK :1 :1 :2 $1 2");
    play(&mut gateways, &lines);
    assert_eq!(sources_sent(&mut gateways), 1);
}

#[test]
fn a_source_outlives_a_leader_and_follows_a_slot() {
    let mut gateways = Gateways::new(3, true);
    let push = load(&mut gateways, PUSH);
    let pipeline = |first: usize| {
        let replies = format!(":{first} :{} :{}", first + 1, first + 2);
        format!("1 EVALSHA {push} 1 $z 1; RPUSH $z 2; EVALSHA {push} 1 $z 3 => {replies}")
    };
    let (lines, slot) =
        ([1, 4, 7].map(|first| with_keys(&gateways, &pipeline(first))), with_keys(&gateways, "$z"));
    play(&mut gateways, &lines[0]);
    sources_sent(&mut gateways);
    let leader = gateways.cluster.leader(GroupId(2)).expect("it has answered");
    gateways.crash(leader);
    gateways.pass(2_000);
    play(&mut gateways, &lines[1]);
    assert_eq!(sources_sent(&mut gateways), 0);
    gateways.cluster.start(leader);
    gateways.pass(1_000);
    gateways.cluster.move_slot(Slot::of_key(slot.as_bytes()), GroupId(3));
    gateways.pass(1_000);
    play(&mut gateways, &lines[2]);
    assert_eq!(sources_sent(&mut gateways), 1);
    gateways.cluster.assert_replicas_agree();
}

#[test]
fn long_arguments_replies_and_results_pass_through_a_script() {
    let mut gateways = Gateways::new(1, true);
    let (client, value) = (gateways.connect(1), "x".repeat(5 << 20));
    let source =
        long("redis.call('set', KEYS[1], ARGV[1] .. '!') return redis.call('get', KEYS[1])");
    gateways.ask_with(client, &["EVAL", &source, "1", "", &value]);
    assert!(
        gateways.hear_all(client) == format!("${} {value}!", value.len() + 1),
        "they differ, and are too long to show"
    );
}
