//! Tests that a restore is one step for clients, and deletes nothing that it was not asked to.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use sunstar::client::Options;
use sunstar::client::blocking::Client;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Ctl, Proxy, free_address, proxy, wait_until};

use super::assert_refused;
use crate::support::resp::{fill, start, start_connected};
use crate::support::{ONE, THREE_SMP2, path_in, testbed};

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('seven', function() return 7 end)";

/// Takes a backup with three keys and a function, after the commands of `more`. It lasts as long as the cluster.
fn back_up(more: &[&str]) -> (Cluster, String) {
    let (source, mut redis) = start_connected(ONE, true);
    assert_eq!(
        redis.ask_all(&["MSET a 1 b 2", "RPUSH list x"]).expect("the set-up works"),
        ["+OK", ":1"]
    );
    assert_eq!(
        redis.call(&["FUNCTION", "LOAD", LIBRARY]).expect("the set-up works").to_string(),
        "shop"
    );
    for command in more {
        assert_eq!(redis.ask(command), "+OK");
    }
    let (location, password) = (path_in(&source, "backup"), path_in(&source, "password"));
    std::fs::write(&password, "secret").expect("the set-up works");
    let words = ["backup", &location, "--user", "keeper", "--password-file", &password];
    source.ctl().done(if more.is_empty() { &words[..2] } else { &words });
    (source, location)
}

/// Copies a connection's requests up to the first that contains `text`, and returns the bytes that it has held back.
fn copy_until(text: &[u8], mut from: &TcpStream, mut to: &TcpStream) -> io::Result<Vec<u8>> {
    let (mut buffer, mut tail) = (vec![0; 1 << 16], Vec::<u8>::new());
    while let length @ 1.. = from.read(&mut buffer)? {
        tail.drain(..tail.len().saturating_sub(text.len()));
        tail.extend(&buffer[..length]);
        if tail.windows(text.len()).any(|it| it == text) {
            return Ok(buffer[..length].to_vec());
        }
        to.write_all(&buffer[..length])?;
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Starts a node whose native clients are held up before they first send `text`, while `meanwhile` uses its Redis port.
fn start_interrupting(
    text: &'static [u8],
    meanwhile: fn(&mut Connection),
) -> (Cluster, Proxy, SocketAddr) {
    let mut target = testbed().prepare(ONE);
    let (gateway, node, front) =
        (target.serve_resp()[0], target.all()[0].config().client, free_address());
    target.pass(&["--resp-forward"]);
    target.introduce_as(|config| (config.peer, front));
    target.start_all();
    let interrupt = move |from: &TcpStream, mut to: &TcpStream| {
        let held = copy_until(text, from, to)?;
        meanwhile(&mut Connection::connect(gateway));
        to.write_all(&held)?;
        proxy::copy(from, to)
    };
    (
        target,
        Proxy::at(front, node, move || (interrupt, proxy::copy)).expect("the set-up works"),
        gateway,
    )
}

fn assert_closed(gateways: &[SocketAddr]) {
    let commands = "GET a;SET a 2;INCR b;DEL a;MGET a b;MSET a 1 b 1;RENAME a b;DBSIZE;KEYS *;SCAN 0;RANDOMKEY;\
        FLUSHALL;SWAPDB 0 1;BLPOP list 1;BLPOP list a 1;EVAL return(1) 0;EVAL return(1) 2 a b;FCALL seven 0;\
        FUNCTION FLUSH;WATCH a;FEED LIST {a};XREAD BLOCK 1 STREAMS s 0";
    let commands: Vec<_> = commands.split(';').collect();
    for &gateway in gateways {
        let mut redis = Connection::connect(gateway);
        let alone: Vec<_> = commands.iter().map(|it| redis.ask(it)).collect();
        let exec = redis
            .ask_all(&["MULTI", "SET a 1", "SET b 1", "EXEC"])
            .expect("the set-up works")
            .remove(3);
        let long =
            redis.call(&["SET", "a", &"v".repeat(3 << 20)]).expect("the set-up works").to_string();
        let replies =
            [alone, redis.ask_all(&commands).expect("the set-up works"), vec![exec, long]].concat();
        for (at, reply) in replies.iter().enumerate() {
            assert!(reply.starts_with("-LOADING Redis is loading"), "{at}: {reply}");
        }
        assert_eq!(
            redis.ask_all(&["PING", "EXISTS sunstar:restoring"]).expect("the set-up works"),
            ["+PONG", ":1"]
        );
    }
}

#[test]
fn a_restore_that_lacks_its_users_serves_nothing_through_moves_and_restarts_and_continues() {
    let users = ["ACL SETUSER keeper on >secret ~* +@all", "CONFIG SET requirepass other"];
    let (_source, backup) = back_up(&users);
    let (mut target, gateways) = start(THREE_SMP2, true);
    let mut worker = Connection::connect(gateways[1]);
    worker.send_all([["BLPOP", "list", "0"]]).unwrap();
    let config = target.all()[0].config().clone();
    let cut = |from: &TcpStream, to: &TcpStream| copy_until(b"POST /users", from, to).map(drop);
    let relay = Proxy::new(config.admin, move || (cut, proxy::copy));
    let (code, report) = Ctl::new(&config.program, [relay.address()]).json(&["restore", &backup]);
    assert!(code == 1 && report.to_string().contains("not all users"), "{report}");
    // If its slot was replaced before it renewed its wait, nobody knows whether it was served, so it is closed.
    match worker.receive() {
        Ok(popped) => assert!(popped.to_string().starts_with("-LOADING"), "{popped}"),
        Err(error) => assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof),
    }
    assert_closed(&gateways);
    let options = Options::default().with_operation_timeout(Duration::from_millis(500));
    let mut client = Client::connect(&target.targets(), options).unwrap();
    assert!(client.get(b"a").is_err() && client.put(b"native", b"2").is_err());
    drop(client);

    // The new group has never heard from the restore.
    let groups = target.ctl().done(&["join", "--wait"])["groups"].as_array().unwrap().len();
    target.ctl().done(&["move", "15490-15499", "--to", &format!("g{groups}"), "--wait"]);
    target.kill_all();
    target.start_all();
    target.await_leaders();
    assert_closed(&gateways[2..]);
    assert!(target.ctl().json(&["health"]).1.to_string().contains("only a part of a restore"));

    assert_eq!(target.ctl().done(&["restore", &backup])["users"], 2);
    let mut redis = Connection::connect(gateways[2]);
    assert!(redis.ask("GET a").starts_with("-NOAUTH"));
    let replies =
        redis.ask_all(&["AUTH other", "MGET a b", "FCALL seven 0", "LLEN list", "DBSIZE"]);
    assert_eq!(replies.unwrap(), ["+OK", "1 2", ":7", ":1", ":3"]);
}

#[test]
fn a_cluster_opens_by_itself_if_the_backup_locks_the_restore_out() {
    let (_source, backup) =
        back_up(&["ACL SETUSER keeper on >secret ~* +@all", "ACL SETUSER default reset"]);
    let (target, gateways) = start(ONE, true);
    target.ctl().done(&["restore", &backup]);
    let mut redis = Connection::connect(gateways[0]);
    assert_eq!(redis.ask("AUTH keeper secret"), "+OK");
    wait_until("the cluster opens", || redis.ask("DBSIZE") == ":3");
}

#[test]
fn a_restore_that_was_given_up_deletes_no_later_write() {
    let (source, mut redis) = start_connected(ONE, true);
    fill(&mut redis, "", 0..20);
    let backup = path_in(&source, "backup");
    source.ctl().done(&["backup", &backup]);
    let (target, _proxy, gateway) = start_interrupting(b"LOADSLOT", |redis| {
        assert_eq!(redis.ask("DEL sunstar:restoring"), ":1");
        wait_until("the cluster opens", || redis.ask("MSET 0 new 1 new 2 new 3 new") == "+OK");
    });
    assert_refused(&target, &["restore", &backup, "--replace"], "given up");
    let replies = Connection::connect(gateway).ask_all(&["MGET 0 1 2 3", "DBSIZE"]);
    assert_eq!(replies.unwrap(), ["new new new new", ":4"]);
}

#[test]
fn a_write_just_before_the_cluster_closes_is_kept() {
    let (_source, backup) = back_up(&[]);
    let (target, _proxy, gateway) =
        start_interrupting(b"CLOSE", |redis| assert_eq!(redis.ask("SET a paid"), "+OK"));
    assert_refused(&target, &["restore", &backup], "holds 1 keys");
    let replies = Connection::connect(gateway).ask_all(&["GET a", "DBSIZE"]);
    assert_eq!(replies.unwrap(), ["paid", ":1"]);
}

#[test]
fn a_restore_keeps_databases_that_each_cluster_has_swapped() {
    let [(source, mut old), (target, mut redis)] = [(); 2].map(|()| start_connected(ONE, true));
    fill(&mut old, "", 0..300);
    fill(&mut redis, "", 200..3_000);
    assert_eq!([old.ask("SWAPDB 0 1"), old.ask("SET a 1"), redis.ask("SWAPDB 0 2")], ["+OK"; 3]);
    let backup = path_in(&source, "backup");
    source.ctl().done(&["backup", &backup]);
    target.ctl().done(&["restore", &backup, "--replace"]);
    let replies = redis.ask_all(&["KEYS *", "SELECT 1", "DBSIZE", "SELECT 2", "DBSIZE"]);
    assert_eq!(replies.unwrap(), ["a", "+OK", ":300", "+OK", ":0"]);
}

#[test]
fn only_replace_deletes_functions_scripts_and_feeds() {
    let (_source, backup) = back_up(&[]);
    let (target, mut redis) = start_connected(ONE, true);
    let other = LIBRARY.replace('7', "8");
    for (define, probe) in [
        (&["FUNCTION", "LOAD", &other][..], "FCALL seven 0"),
        (&["SCRIPT", "LOAD", "return 1"], "SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db"),
        (&["FEED", "CREATE", "{app}"], "FEED INFO {app}"),
    ] {
        redis.call(define).unwrap();
        let before = redis.ask(probe);
        assert_refused(&target, &["restore", &backup], "--replace");
        assert_eq!(redis.ask(probe), before);
        target.ctl().done(&["restore", &backup, "--replace"]);
        assert_ne!(redis.ask(probe), before);
        assert_eq!(redis.ask_all(&["FLUSHALL", "FUNCTION FLUSH"]).unwrap(), ["+OK"; 2]);
    }
    // The backup's own function is no obstacle.
    redis.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap();
    target.ctl().done(&["restore", &backup]);
}
