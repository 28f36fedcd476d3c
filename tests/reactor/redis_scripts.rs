//! Scripts and functions through a gateway. `sunstar-lua` tests the language.

use std::rc::Rc;

use sunstar::acl::{Edit, Guard, Policy};
use sunstar::base::{Freshness, UserTable};
use sunstar::resp::catalogue;

use super::front_door::Door;
use super::redis_databases::{play, with_keys};

/// Of `return 1` and `return 2`.
const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
const TWO: &str = "7f923f79fe76194c868d7e1d0820de36700eb649";

#[test]
fn scripts_use_the_keys_of_one_group() {
    play(
        &mut Door::new(3, true),
        r#"1 SET $a 1; EVAL "return redis.call('incr', KEYS[1])" 1 $a; GET $a => +OK :2 $1 2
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
           2 => *2 $1 $a $1 x"#,
    );
}

#[test]
fn a_new_gateway_finds_scripts_until_they_are_flushed() {
    let mut door = Door::new(3, true);
    play(
        &mut door,
        &format!("1 SCRIPT LOAD 'return 1'; EVAL 'return 2' 0; FLUSHALL => $40 {ONE} :2 +OK"),
    );
    door.restart(true);
    let lines = format!(
        "1 INCR $a; EVALSHA {ONE} 1 $z; MULTI; INCR $a; EVALSHA {TWO} 1 $z; EXEC => :1 :1 +OK *2 :2 :2
         1 SCRIPT EXISTS {ONE} 0; SCRIPT FLUSH; EVALSHA {ONE} 0 => *2 :1 :0 +OK -NOSCRIPT…
         1 MULTI; INCR $a; EVALSHA {ONE} 0; EXEC => +OK *2 :3 -NOSCRIPT…
         1 MULTI; SCRIPT LOAD 'return 1'; EVALSHA {ONE} 0; EXEC => +OK *2 $40 {ONE} :1"
    );
    play(&mut door, &lines);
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
    play(&mut Door::new(3, true), &lines);
}

#[test]
fn a_script_inside_once_runs_once() {
    let mut door = Door::new(3, true);
    let client = door.connect(3);
    let opened = door.say(client, "SESSION OPEN");
    let (_, session) = opened.split_once(' ').expect("a string");
    let once = format!(r#"ONCE $a {session} 1 EVAL "return redis.call('incr', KEYS[1])" 1 $a"#);
    play(&mut door, &format!("1 SELECT 2; {once}; {once}; GET $a => +OK :1 :1 $1 1"));
}

#[test]
fn a_script_is_bound_by_the_rights_of_its_user() {
    let mut door = Door::new(3, true);
    let mut guard = Guard::new(Policy::default(), Freshness::Current);
    let rules = with_keys(&door, "on >pw ~$a &news +@all -@keyspace");
    let edit = Edit::Set(b"u".to_vec(), rules.split(' ').map(Vec::from).collect());
    let (bytes, _) = guard.users().edited(&edit, catalogue, [1; 32]).expect("valid rules");
    guard.update(&UserTable { version: 1, bytes }, Freshness::Current);
    door.gateway.follow_guard(&Rc::new(guard.into()));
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
    play(&mut door, &lines);
}
