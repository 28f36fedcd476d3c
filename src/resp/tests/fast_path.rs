//! Tests the fast path. Its answers are made by hand, and the general path leads to the fake cluster, so replies show their path.

use sunstar_base::call::arguments_of;
use sunstar_base::{Index, SessionId};
use sunstar_pool::Part;
use sunstar_wire::client::{
    Answer, Outcome, ReplyBuilder, ReplyHead, Request, Status, parse_request,
};
use sunstar_wire::frame::scan_trusted;

use super::*;

const SHORT: &str = "$5\r\nshort\r\n";
const USUAL: &str = "$5\r\nusual\r\n";

fn start<const N: usize>() -> (Harness, [ConnectionId; N]) {
    let (mut env, clients) = Harness::with_clients();
    env.gateway.cx.fast_path.is_enabled = true;
    assert_eq!(env.send(clients[0], "SET {a}1 usual\r\nSET {a}2 usual\r\n"), "+OK\r\n+OK\r\n");
    (env, clients)
}

fn gets(keys: &[&str]) -> String {
    keys.iter().map(|key| encode(&["GET", key])).collect()
}

/// Sends `text` as a client, which gets no reply yet.
fn begin(env: &mut Harness, client: ConnectionId, text: &str) {
    env.gateway.on_input(client, text.as_bytes(), env.now);
    env.drain_outputs();
    assert_eq!(env.take_replies(client), "");
}

/// Returns the ID and the keys or calls of each frame that takes the fast path.
fn take_frames(env: &mut Harness) -> Vec<(u64, Vec<String>)> {
    let mut frames = Vec::new();
    env.gateway.cx.fast_path.send(env.now, |bytes| {
        let request = parse_request(&scan_trusted(bytes).expect("a frame")).expect("a request");
        let Request::Read(batch) = &request else { panic!("no read") };
        let keys = batch.operations().map(|it| match arguments_of(it.value) {
            Some(call) => call.join(&b' ').escape_ascii().to_string(),
            None => it.key.escape_ascii().to_string(),
        });
        frames.push((request.id_and_group().0, keys.collect()));
    });
    frames
}

fn answer(env: &mut Harness, request: u64, outcome: Outcome, statuses: &[Status]) {
    let answers: Vec<_> = statuses.iter().map(|&status| (status, "short")).collect();
    answer_with(env, request, outcome, &answers);
}

fn answer_with(env: &mut Harness, request: u64, outcome: Outcome, answers: &[(Status, &str)]) {
    let mut builder = ReplyBuilder::new();
    for &(status, value) in answers {
        let answer = Answer { status, number: 0, index: Index(1), position: 0 };
        builder.push(answer, (status == Status::Ok).then_some(value.as_bytes()));
    }
    let (group, session, leader) = (GroupId(1), SessionId(0), NodeId(0));
    let head = ReplyHead { request, group, outcome, session, leader, epoch: 0 };
    env.gateway.on_fast_frame_reply(request, &builder.take_reply(&head).view());
    env.drain_outputs();
}

#[test]
fn clients_share_a_frame_and_each_takes_the_general_path_from_its_first_odd_answer() {
    let (mut env, [first, second]) = start();
    begin(&mut env, first, &gets(&["{a}3", "{a}1", "{a}2"]));
    begin(&mut env, second, &gets(&["{a}2", "{a}1"]));
    begin(&mut env, first, "ECHO later\r\n");
    let keys = ["{a}3", "{a}1", "{a}2", "{a}2", "{a}1"].map(String::from).to_vec();
    assert_eq!(take_frames(&mut env), [(1, keys)]);

    let statuses = [Status::NotFound, Status::WrongSlot, Status::Ok, Status::Ok, Status::Ok];
    answer(&mut env, 1, Outcome::Ok, &statuses);
    assert_eq!(env.take_replies(first), format!("$-1\r\n{USUAL}{USUAL}$5\r\nlater\r\n"));
    assert_eq!(env.take_replies(second), SHORT.repeat(2));
    assert!(!env.gateway.is_busy());
    env.check_contains(first, "INFO stats\r\n", "keyspace_hits:4\r\nkeyspace_misses:1\r\n");
    env.check_contains(first, "INFO commandstats\r\n", "cmdstat_get:calls=5,");
}

#[test]
fn a_refused_or_overdue_frame_takes_the_general_path_and_a_late_answer_is_ignored() {
    let (mut env, [client]) = start();
    let pipeline = gets(&["{a}1", "{a}2"]);
    begin(&mut env, client, &pipeline);
    assert_eq!(take_frames(&mut env).len(), 1);
    answer(&mut env, 1, Outcome::NotLeader, &[]);
    assert_eq!(env.take_replies(client), USUAL.repeat(2));

    begin(&mut env, client, &pipeline);
    assert_eq!(take_frames(&mut env).len(), 1);
    env.tick_after(Micros::from_millis(600));
    begin(&mut env, client, "");
    env.tick_after(Micros::from_millis(25));
    env.drain_outputs();
    assert_eq!(env.take_replies(client), USUAL.repeat(2));

    begin(&mut env, client, &pipeline);
    assert_eq!(take_frames(&mut env).len(), 1);
    answer(&mut env, 2, Outcome::Ok, &[Status::Ok; 2]);
    assert_eq!(env.take_replies(client), "", "these reads were sent later");
}

/// The pool is tight only while the read is in flight, so the fast path would be open again at every attempt.
#[test]
fn a_read_whose_reply_had_no_room_is_repeated_on_the_general_path() {
    let (mut env, [client]) = start();
    let (key, value) = (format!("{{a}}{}", "k".repeat(4_000)), "v".repeat(1 << 20));
    assert_eq!(env.send(client, &encode(&["SET", &key, &value])), "+OK\r\n");
    let pool = env.gateway.cx.pool.clone();
    pool.set_spare_memory(0, None, true);
    let _raft = pool.charge(Part::Raft, pool.size() / 2);
    let until_tight = pool.limit(Part::Short) / 2 - pool.used(Part::Short);
    let _crowd = pool.charge(Part::Short, until_tight - 2_000);
    begin(&mut env, client, &gets(&[&key]));
    assert_eq!(take_frames(&mut env).len(), 1);
    answer(&mut env, 1, Outcome::NotLeader, &[]);
    assert_eq!(take_frames(&mut env), []);
    assert!(
        env.take_replies(client) == format!("${}\r\n{value}\r\n", value.len()),
        "they differ, and are too long to show"
    );
}

#[test]
fn only_a_batch_of_plain_reads_of_one_group_takes_it() {
    let (mut env, [client]) = start();
    let map = env.gateway.topology().map.clone();
    let group_of = |key: &str| map.group_of(Slot::of_key(key.as_bytes()));
    let other = ["b", "c", "d", "e"].into_iter().find(|it| group_of(it) != group_of("a"));
    let get = gets(&["{a}1"]);
    for (text, replies) in [
        (gets(&["{a}1", other.expect("three groups")]), format!("{USUAL}$-1\r\n")),
        (format!("{get}PING\r\n{get}"), format!("{USUAL}+PONG\r\n{USUAL}")),
        (format!("{get}SET {{a}}2 usual\r\n"), format!("{USUAL}+OK\r\n")),
        (
            format!("{get}GET\r\n"),
            format!("{USUAL}-ERR wrong number of arguments for 'get' command\r\n"),
        ),
        ("MULTI\r\n".to_owned(), "+OK\r\n".to_owned()),
        (get.clone(), "+QUEUED\r\n".to_owned()),
        ("DISCARD\r\nCLIENT REPLY SKIP\r\n".to_owned(), "+OK\r\n".to_owned()),
        (get.repeat(2), USUAL.to_owned()),
        (get.repeat(200), USUAL.repeat(200)),
    ] {
        env.gateway.on_input(client, text.as_bytes(), env.now);
        assert_eq!(take_frames(&mut env), [], "{text}");
        // Only the first batch is tested: the end of a long pipeline may take the fast path.
        env.gateway.cx.fast_path.is_enabled = false;
        assert_eq!(env.send(client, ""), replies);
        env.gateway.cx.fast_path.is_enabled = true;
    }
    env.gateway.update_topology(test_view(|_| Some(2)));
    env.assert_reply_prefix(client, &get, "-MOVED");
}

#[test]
fn each_slow_read_is_logged_with_its_key_and_a_client_may_leave_meanwhile() {
    let (mut env, [client, leaving]) = start();
    begin(&mut env, leaving, &gets(&["{a}1", "{a}1"]));
    begin(&mut env, client, &gets(&["{a}1", "{a}2"]));
    assert_eq!(take_frames(&mut env).len(), 1);
    env.gateway.on_close(leaving);
    env.tick_after(Micros::from_millis(20));
    answer(&mut env, 1, Outcome::Ok, &[Status::Ok, Status::ReplyFull, Status::Ok, Status::Ok]);
    assert_eq!(env.take_replies(client), SHORT.repeat(2));
    assert!(env.gateway.cx.connections.get(leaving).is_none());
    env.check_contains(client, "SLOWLOG GET 1\r\n", &gets(&["{a}2"]));
}

#[test]
fn reads_of_any_kind_and_database_share_a_batch_until_one_fails() {
    let (mut env, [client]) = start();
    begin(
        &mut env,
        client,
        "hget {a}h f\r\nGET {a}1\r\nXINFO STREAM {a}s\r\nSTRLEN {a}1\r\nGET {a}2\r\nPING\r\n",
    );
    let calls = ["HGET {a}h f", "{a}1", "XINFO STREAM {a}s", "STRLEN {a}1", "{a}2"];
    assert_eq!(take_frames(&mut env), [(1, calls.map(String::from).to_vec())]);
    let replies = ["_\r\n", "short", "%0\r\n", ":5\r\n", "short"].map(|it| (Status::Ok, it));
    answer_with(&mut env, 1, Outcome::Ok, &replies);
    assert_eq!(env.take_replies(client), format!("$-1\r\n{SHORT}*0\r\n:5\r\n{SHORT}+PONG\r\n"));
    env.check_contains(client, "INFO commandstats\r\n", "cmdstat_xinfo|stream:calls=1,");

    begin(&mut env, client, "HLEN {a}h\r\nEXISTS {a}1\r\nGET {a}2\r\n");
    assert_eq!(take_frames(&mut env).len(), 1);
    let replies = [":7\r\n", "-ERR too long for a frame\r\n", "short"].map(|it| (Status::Ok, it));
    answer_with(&mut env, 2, Outcome::Ok, &replies);
    let replies = env.take_replies(client);
    assert!(replies.starts_with(":7\r\n") && replies.ends_with(USUAL), "{replies}");
    assert!(!replies.contains("too long"), "{replies}");

    assert_eq!(env.send(client, "SELECT 3\r\n"), "+OK\r\n");
    begin(&mut env, client, "GET {a}1\r\n");
    assert_eq!(take_frames(&mut env), [(3, vec!["IN 3 GET {a}1".to_owned()])]);
}

#[test]
fn a_read_of_several_slots_takes_it_while_one_group_has_them() {
    let (mut env, [cluster_client]) = start();
    let client = env.connect_plain(7);
    let map = env.gateway.topology().map.clone();
    let is_near = |key: &String| map.group_of(Slot::of_key(key.as_bytes()));
    let is_near = |key: &String| is_near(key) == map.group_of(Slot::of_key(b"a"));
    let keys = || ('b'..='z').map(String::from);
    let (near, far) = (keys().find(is_near).unwrap(), keys().find(|it| !is_near(it)).unwrap());

    begin(&mut env, client, &format!("MGET {{a}}1 {near}\r\nOBJECT ENCODING {near}\r\n"));
    let calls = [format!("ACROSS MGET {{a}}1 {near}"), format!("OBJECT ENCODING {near}")];
    assert_eq!(take_frames(&mut env), [(1, calls.to_vec())]);
    let replies = ["*2\r\n_\r\n_\r\n", "_\r\n"].map(|it| (Status::Ok, it));
    answer_with(&mut env, 1, Outcome::Ok, &replies);
    assert_eq!(env.take_replies(client), "*2\r\n$-1\r\n$-1\r\n$-1\r\n");

    let refusal = env.send(cluster_client, &format!("GET {{a}}1\r\nMGET {{a}}1 {near}\r\n"));
    assert!(refusal.starts_with(&format!("{USUAL}-CROSSSLOT")), "{refusal}");

    let untouching = env.connect_plain(8);
    assert_eq!(env.send(untouching, "CLIENT NO-TOUCH ON\r\n"), "+OK\r\n");
    for (client, key) in [(client, far), (untouching, near)] {
        env.gateway.on_input(client, format!("MGET {{a}}1 {key}\r\n").as_bytes(), env.now);
        assert_eq!(take_frames(&mut env), [], "{key}");
    }
}

#[test]
fn a_follower_forwards_whole_batches_and_falls_back_if_the_leader_is_silent() {
    let (mut env, [_]) = start();
    let [first, second] = [7, 8].map(|client| env.connect_plain(client));
    env.gateway.update_topology(test_view(|_| Some(2)));
    let pipeline = gets(&["{a}1", "{a}3", "{a}2"]);
    let replies = format!("{USUAL}$-1\r\n{USUAL}");
    for is_silent in [false, true] {
        for client in [first, second] {
            env.gateway.on_input(client, pipeline.as_bytes(), env.now);
        }
        assert!(env.gateway.cx.fast_path.oldest().is_some() && take_frames(&mut env).is_empty());
        assert!(env.gateway.cx.calls.pending_by_ticket.iter().all(Option::is_none));
        if is_silent {
            env.is_partitioned = true;
            env.drain_outputs();
            assert_eq!(std::mem::take(&mut env.undelivered_frames).len(), 1);
            env.is_partitioned = false;
            env.tick_after(Micros::from_millis(625));
        }
        env.drain_outputs();
        assert_eq!([first, second].map(|it| env.take_replies(it)), [replies.as_str(); 2]);
        assert!(env.gateway.cx.fast_path.oldest().is_none());
    }
}
