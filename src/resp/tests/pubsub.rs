//! Subscribers and publishers of one gateway, and redirected invalidations. Replies are those of Redis 7.2.

use sunstar_base::Change;
use sunstar_wire::pubsub::{BatchId, Kind, Request, ToBroker, ToGateway};

use super::cores::Node;
use super::*;

impl Harness {
    /// Simulates a broker without other gateways. Batches with `run_id` 0 stand for requests from another node.
    pub(super) fn run_fake_broker(&mut self, message: ToBroker) {
        use ToGateway::{BatchDone, RequestBatch};
        let answer = match message {
            ToBroker::Submit(number, _, batch) => {
                RequestBatch(BatchId { run_id: 1, number }, batch)
            }
            ToBroker::BatchReplies(BatchId { run_id: 0, .. }, _) => return,
            ToBroker::BatchReplies(id, answers) => BatchDone(id.number, answers),
        };
        self.gateway.on_broker_message(answer, self.now);
    }

    /// Installs `view` with a newer map, in which this node is no longer a member of group 3.
    pub(super) fn remove_self_from_group_3(&mut self, mut view: TopologyView) {
        let map = Rc::make_mut(&mut view.map);
        map.epoch += 1;
        map.groups[2].members.retain(|&node| node != NodeId(1));
        self.gateway.update_topology(view);
    }

    /// Makes the gateway serve a request as if it came from another node.
    pub(super) fn serve(&mut self, request: Request<'_>) {
        let message = ToGateway::RequestBatch(batch_id(0), request.into());
        self.gateway.on_broker_message(message, self.now);
        self.drain_outputs();
    }

    /// Sends `;`-separated commands, and checks all output that the client has received since the last check.
    #[track_caller]
    pub(super) fn check(&mut self, client: ConnectionId, commands: &str, expected: &str) {
        let replies = self.send(client, &format!("{commands};").replace(';', "\r\n"));
        assert_eq!(one_line(&replies), expected);
    }
}

const fn batch_id(number: u64) -> BatchId {
    BatchId { run_id: 0, number }
}

/// Joins RESP output into one line, without the lengths of bulk strings.
fn one_line(replies: &str) -> String {
    replies.lines().filter(|it| !it.starts_with('$') || *it == "$-1").collect::<Vec<_>>().join(" ")
}

#[test]
fn channels_patterns_and_shard_channels_are_independent() {
    let (mut env, [client, other]) = Harness::with_clients();
    env.check(client, "SUBSCRIBE a a", "*3 subscribe a :1 *3 subscribe a :1");
    env.check(client, "PSUBSCRIBE a*;SSUBSCRIBE a", "*3 psubscribe a* :2 *3 ssubscribe a :1");
    env.check(other, "PUBLISH a 1;PUBLISH b 2;SPUBLISH a 3", ":2 :0 :1");
    env.check(client, "PING x", "*3 message a 1 *4 pmessage a* a 1 *3 smessage a 3 *2 pong x");
    env.check(other, "PUBSUB CHANNELS;PUBSUB NUMPAT;PUBSUB NUMSUB a b", "*1 a :1 *4 a :1 b :0");
    let reply = env.send(other, "CLIENT LIST TYPE pubsub\r\nINFO\r\n");
    for part in ["flags=P db=0 sub=1 psub=1 ssub=1", "pubsub_clients:1", "pubsubshard_channels:1"] {
        assert!(reply.contains(part) && !reply.contains("flags=N"), "{part}: {reply}");
    }
    env.assert_reply_prefix(client, "GET k\r\n", "-ERR Can't execute 'get': only");
    env.check(client, "UNSUBSCRIBE;UNSUBSCRIBE", "*3 unsubscribe a :1 *3 unsubscribe $-1 :1");
    env.check(client, "RESET;PUBLISH a 4;SUBSCRIBE b", "+RESET :0 *3 subscribe b :1");
    env.check(other, "CLIENT KILL TYPE pubsub", ":1");
    env.check(other, "PUBSUB CHANNELS;PUBSUB SHARDCHANNELS", "*0 *0");
}

#[test]
fn a_message_never_splits_the_reply_to_exec() {
    let (mut env, [client, _]) = Harness::with_clients();
    env.send(client, "HELLO 3\r\nSUBSCRIBE a\r\nMULTI\r\nPUBLISH a 1\r\nPING\r\n");
    env.check(client, "EXEC;PUBLISH a 2", "*2 :1 +PONG >3 message a 1 :1 >3 message a 2");
}

#[test]
fn a_message_waits_for_the_writes_before_it() {
    let (mut env, [client, other]) = Harness::with_clients();
    env.check(client, "SET k 0;SUBSCRIBE a", "+OK *3 subscribe a :1");
    env.is_partitioned = true;
    env.check(other, "SET k 1;PUBLISH a done", "");
    env.check(client, "", "");
    env.heal_partition();
    env.check(client, "", "*3 message a done");
}

#[test]
fn a_slow_subscriber_is_closed_and_a_silent_one_is_not() {
    let (mut env, [client, other]) = Harness::with_clients();
    env.check(other, "CONFIG SET client-output-buffer-limit 'pubsub 50 0 0' timeout 1", "+OK");
    env.check(client, "SUBSCRIBE a", "*3 subscribe a :1");
    env.unread_bytes.insert(client, 0);
    let commands = "PUBLISH a 1;PUBLISH a 2;PUBLISH a 3;SUBSCRIBE b";
    env.check(other, commands, ":1 :1 :0 *3 subscribe b :1");
    env.gateway.tick(env.now + Micros::from_secs(5));
    env.drain_outputs();
    assert_eq!(env.closed, [client]);
}

#[test]
fn a_message_loss_closes_only_earlier_subscribers() {
    let (mut env, [early, late]) = Harness::with_clients();
    for client in [early, late] {
        env.send(client, "SUBSCRIBE a\r\n");
        env.now = env.now + Micros(10);
    }
    env.serve(Request::MessagesLost(Micros(15)));
    assert_eq!(env.closed, [early]);
}

#[test]
fn pieces_of_several_messages_are_put_together() {
    let (mut env, [client, _]) = Harness::with_clients();
    env.send(client, "SUBSCRIBE a\r\nPSUBSCRIBE b*\r\n");
    for (number, channel) in [(1, b"a"), (2, b"b"), (3, b"c")] {
        env.serve(Request::BeginLongMessage(batch_id(number), Kind::Channel, channel, 4));
        env.serve(Request::Piece(batch_id(number), 0, &channel.repeat(3)));
    }
    env.check(client, "", "");
    for number in [3, 2, 1, 1] {
        env.serve(Request::Piece(batch_id(number), 3, b"!"));
    }
    env.check(client, "", "*4 pmessage b* b bbb! *3 message a aaa!");
}

#[test]
fn a_long_message_that_cannot_be_delivered_closes_its_subscribers() {
    for (length, offset, wait) in [(101, 99, 0), (100, 98, 0), (100, 99, 30)] {
        let (mut env, [client, other]) = Harness::with_clients();
        env.check(other, "CONFIG SET client-output-buffer-limit 'pubsub 100 0 0'", "+OK");
        env.send(other, "SUBSCRIBE b\r\n");
        env.send(client, "SUBSCRIBE a\r\n");
        env.serve(Request::BeginLongMessage(batch_id(1), Kind::Channel, b"a", length));
        env.serve(Request::Piece(batch_id(1), 0, &[0; 99]));
        env.gateway.tick(env.now + Micros::from_secs(wait));
        env.drain_outputs();
        assert_eq!(env.closed.len(), usize::from(wait > 0));
        env.serve(Request::Piece(batch_id(1), offset, b"!!"));
        assert_eq!(env.closed, [client]);
    }
}

#[test]
fn shard_channels_follow_their_slot() {
    let (mut env, [client, _]) = Harness::with_clients();
    env.assert_reply_prefix(client, "SSUBSCRIBE foo hello\r\n", "-CROSSSLOT");
    env.send(client, "SSUBSCRIBE foo\r\nSSUBSCRIBE hello\r\n");
    env.remove_self_from_group_3(view_with_a_leader_per_node());
    env.check(client, "SSUBSCRIBE foo", "*3 sunsubscribe foo :1 -MOVED 12182 h3:6373");
}

#[test]
fn subscriptions_need_permission_and_end_when_it_is_revoked() {
    let (mut env, [client, admin]) = Harness::with_clients();
    env.check(admin, "ACL SETUSER u on nopass ~* +@all &a* &b", "+OK");
    env.check(client, "AUTH u x;PUBLISH ab c", "+OK :0");
    let denied = ["PUBLISH c a", "SPUBLISH c a", "SUBSCRIBE a c", "SSUBSCRIBE c", "PSUBSCRIBE ab*"];
    for command in denied {
        env.check(client, command, "-NOPERM No permissions to access a channel");
    }
    env.check(client, "PSUBSCRIBE a*", "*3 psubscribe a* :1");
    env.check(admin, "ACL SETUSER u resetchannels &a*;PUBLISH a 1", "+OK :1");
    env.check(admin, "ACL SETUSER u resetchannels &a;PUBLISH a 2", "+OK :0");
    assert_eq!(env.closed, [client]);
}

#[test]
fn invalidations_are_redirected_within_and_between_cores() {
    for (core, id) in [(0, 3), (1, 2)] {
        let mut node = Node::new(2);
        let (client, target) = (node.cores[0].connect(1), node.cores[core].connect(2));
        let change = |node: &mut Node, changes| {
            node.cores[0].gateway.on_keys_changed(changes);
            node.cores[0].gateway.end_turn();
            node.run_until_idle();
        };
        let refused = node.send(0, client, "CLIENT TRACKING ON REDIRECT 9\r\nCLIENT GETREDIR\r\n");
        let expected = "-ERR The client ID you want redirect to does not exist :-1";
        assert_eq!(one_line(&refused), expected);
        node.send(core, target, "SUBSCRIBE __redis__:invalidate\r\n");
        let redirect = format!("CLIENT TRACKING ON REDIRECT {id}\r\n");
        assert_eq!(node.send(0, client, &redirect), "+OK\r\n");
        change(&mut node, vec![Change::Group { group: GroupId(3), is_told: true }]);
        node.cores[0].check(client, "GET foo;CLIENT GETREDIR", &format!("$-1 :{id}"));
        change(&mut node, vec![Change::Key { key: b"foo".to_vec(), by: None }]);
        node.cores[core].check(target, "QUIT", "*3 message __redis__:invalidate *1 foo +OK");
        assert!(node.send(0, client, "HELLO 3\r\n").starts_with('%'));
        change(&mut node, vec![Change::Any]);
        node.cores[0].check(client, "", &format!(">2 tracking-redir-broken :{id}"));
    }
}

/// Takes the gateway's Pub/Sub requests, which must all be `SetListening`. Returns each one's ID and flag.
fn take_announcements(env: &mut Harness) -> Vec<(u64, bool)> {
    let mut all = Vec::new();
    while let Some(output) = env.gateway.poll() {
        assert!(!matches!(output, Output::Send { .. }), "{output:?}");
        if let Output::PubSub(ToBroker::Submit(ticket, _, batch)) = output {
            let Some(Request::SetListening(_, is_listening)) = batch.requests().next() else {
                panic!("{batch:?}")
            };
            all.push((ticket, is_listening));
        }
    }
    all
}

#[test]
fn only_a_core_without_clients_is_skipped_and_its_next_subscription_awaits_the_brokers() {
    let mut env = Harness::for_core(1, 2, Faults::default());
    let unmatched = Request::Publish(Kind::Channel, b"b", b"x");
    let flood = |env: &mut Harness| {
        let batch = [unmatched; 100].into_iter().collect();
        env.gateway.on_broker_message(ToGateway::RequestBatch(batch_id(0), batch), env.now);
        take_announcements(env)
    };
    let silent = env.connect(3);
    assert_eq!(flood(&mut env), [], "its `SUBSCRIBE` may be on the way");
    env.gateway.on_close(silent);
    assert_eq!(flood(&mut env), [(1, false)]);

    let (client, other) = (env.connect(1), env.connect(2));
    assert_eq!(take_announcements(&mut env), [(2, true)]);
    env.gateway.on_input(client, b"SUBSCRIBE b\r\nPING\r\n", env.now);
    env.gateway.on_input(other, b"SUBSCRIBE b\r\n", env.now);
    assert_eq!(take_announcements(&mut env), [(3, true), (4, true)]);
    env.serve(unmatched);
    assert_eq!(env.take_replies(client), "");
    env.gateway.on_close(other);
    for ticket in 1..=4 {
        env.gateway.on_broker_message(ToGateway::BatchDone(ticket, Vec::new()), env.now);
    }
    env.check(client, "RESET", "*3 subscribe b :1 *3 message b x *2 pong  +RESET");
    let commands = "MULTI;SUBSCRIBE c;PUBLISH c y;EXEC";
    env.check(client, commands, "+OK +QUEUED +QUEUED *2 *3 subscribe c :1 :1 *3 message c y");
}
