//! Subscribers and publishers of one gateway, and redirected invalidations. Replies are those of Redis 7.2.

use std::rc::Rc;

use sunstar_base::{Change, ConnectionId, GroupId, Micros, NodeId};
use sunstar_fake_cluster::cluster::Faults;
use sunstar_wire::pubsub::{BatchId, Interest, Kind, Request, ToBroker, ToGateway};

use super::cores::Node;
use super::{Door, Output, view};

impl Door {
    /// A broker that knows no other gateway. Run 0 stands for what came from elsewhere.
    pub(super) fn broker(&mut self, message: ToBroker) {
        let answer = match message {
            ToBroker::Submit(number, _, batch) => {
                ToGateway::Serve(BatchId { run: 1, number }, batch)
            }
            ToBroker::Served(BatchId { run: 0, .. }, _) => return,
            ToBroker::Served(id, answers) => ToGateway::Done(id.number, answers),
        };
        self.gateway.brokered(answer, self.now);
    }

    /// Serves a request from elsewhere.
    pub(super) fn serve(&mut self, request: Request<'_>) {
        self.gateway.brokered(ToGateway::Serve(message(0), request.into()), self.now);
        self.pump();
    }

    /// Sends commands that `;` separates, and checks all that the client was sent since it last looked.
    #[track_caller]
    pub(super) fn check(&mut self, client: ConnectionId, commands: &str, expected: &str) {
        let heard = self.say(client, &format!("{commands};").replace(';', "\r\n"));
        assert_eq!(brief(&heard), expected);
    }
}

const fn message(number: u64) -> BatchId {
    BatchId { run: 0, number }
}

/// Without the lengths of strings.
fn brief(heard: &str) -> String {
    heard.lines().filter(|it| !it.starts_with('$') || *it == "$-1").collect::<Vec<_>>().join(" ")
}

fn open() -> (Door, ConnectionId, ConnectionId) {
    let mut door = Door::new(Faults::default());
    let (client, other) = (door.connect(1), door.connect(2));
    (door, client, other)
}

#[test]
fn channels_patterns_and_shard_channels_are_apart() {
    let (mut door, client, other) = open();
    door.check(client, "SUBSCRIBE a a", "*3 subscribe a :1 *3 subscribe a :1");
    door.check(client, "PSUBSCRIBE a*;SSUBSCRIBE a", "*3 psubscribe a* :2 *3 ssubscribe a :1");
    door.check(other, "PUBLISH a 1;PUBLISH b 2;SPUBLISH a 3", ":2 :0 :1");
    door.check(client, "PING x", "*3 message a 1 *4 pmessage a* a 1 *3 smessage a 3 *2 pong x");
    door.check(other, "PUBSUB CHANNELS;PUBSUB NUMPAT;PUBSUB NUMSUB a b", "*1 a :1 *4 a :1 b :0");
    let told = door.say(other, "CLIENT LIST TYPE pubsub\r\nINFO\r\n");
    for part in ["flags=P db=0 sub=1 psub=1 ssub=1", "pubsub_clients:1", "pubsubshard_channels:1"] {
        assert!(told.contains(part) && !told.contains("flags=N"), "{part}: {told}");
    }
    assert!(door.say(client, "GET k\r\n").starts_with("-ERR Can't execute 'get': only"));
    door.check(client, "UNSUBSCRIBE;UNSUBSCRIBE", "*3 unsubscribe a :1 *3 unsubscribe $-1 :1");
    door.check(client, "RESET;PUBLISH a 4;SUBSCRIBE b", "+RESET :0 *3 subscribe b :1");
    door.check(other, "CLIENT KILL TYPE pubsub", ":1");
    door.check(other, "PUBSUB CHANNELS;PUBSUB SHARDCHANNELS", "*0 *0");
}

#[test]
fn a_message_never_splits_the_reply_to_exec() {
    let (mut door, client, _) = open();
    door.say(client, "HELLO 3\r\nSUBSCRIBE a\r\nMULTI\r\nPUBLISH a 1\r\nPING\r\n");
    door.check(client, "EXEC;PUBLISH a 2", "*2 :1 +PONG >3 message a 1 :1 >3 message a 2");
}

#[test]
fn a_message_waits_for_the_writes_before_it() {
    let (mut door, client, other) = open();
    door.check(client, "SET k 0;SUBSCRIBE a", "+OK *3 subscribe a :1");
    door.is_cut = true;
    door.check(other, "SET k 1;PUBLISH a done", "");
    door.check(client, "", "");
    door.mend();
    door.check(client, "", "*3 message a done");
}

#[test]
fn a_slow_subscriber_is_closed_and_a_silent_one_is_not() {
    let (mut door, client, other) = open();
    door.check(other, "CONFIG SET client-output-buffer-limit 'pubsub 50 0 0' timeout 1", "+OK");
    door.check(client, "SUBSCRIBE a", "*3 subscribe a :1");
    door.untaken.insert(client, 0);
    door.check(
        other,
        "PUBLISH a 1;PUBLISH a 2;PUBLISH a 3;SUBSCRIBE b",
        ":1 :1 :0 *3 subscribe b :1",
    );
    door.gateway.tick(door.now + Micros::from_secs(5));
    door.pump();
    assert_eq!(door.closed, [client]);
}

#[test]
fn a_loss_closes_those_who_had_subscribed_by_then() {
    let (mut door, early, late) = open();
    for client in [early, late] {
        door.say(client, "SUBSCRIBE a\r\n");
        door.now = door.now + Micros(10);
    }
    door.serve(Request::Lost(Micros(15)));
    assert_eq!(door.closed, [early]);
}

#[test]
fn pieces_of_several_messages_are_put_together() {
    let (mut door, client, _) = open();
    door.say(client, "SUBSCRIBE a\r\nPSUBSCRIBE b*\r\n");
    for (number, channel) in [(1, b"a"), (2, b"b"), (3, b"c")] {
        door.serve(Request::Begin(message(number), Kind::Channel, channel, 4));
        door.serve(Request::Piece(message(number), 0, &channel.repeat(3)));
    }
    door.check(client, "", "");
    for number in [3, 2, 1, 1] {
        door.serve(Request::Piece(message(number), 3, b"!"));
    }
    door.check(client, "", "*4 pmessage b* b bbb! *3 message a aaa!");
}

#[test]
fn a_long_message_that_cannot_be_delivered_closes_its_subscribers() {
    for (length, offset, wait) in [(101, 99, 0), (100, 98, 0), (100, 99, 30)] {
        let (mut door, client, other) = open();
        door.check(other, "CONFIG SET client-output-buffer-limit 'pubsub 100 0 0'", "+OK");
        door.say(other, "SUBSCRIBE b\r\n");
        door.say(client, "SUBSCRIBE a\r\n");
        door.serve(Request::Begin(message(1), Kind::Channel, b"a", length));
        door.serve(Request::Piece(message(1), 0, &[0; 99]));
        door.gateway.tick(door.now + Micros::from_secs(wait));
        door.pump();
        assert_eq!(door.closed.len(), usize::from(wait > 0));
        door.serve(Request::Piece(message(1), offset, b"!!"));
        assert_eq!(door.closed, [client]);
    }
}

#[test]
fn shard_channels_follow_their_slot() {
    let (mut door, client, _) = open();
    assert!(door.say(client, "SSUBSCRIBE foo hello\r\n").starts_with("-CROSSSLOT"));
    door.say(client, "SSUBSCRIBE foo\r\nSSUBSCRIBE hello\r\n");
    let mut moved = view(|group| Some(group.into()));
    let map = Rc::make_mut(&mut moved.map);
    map.epoch += 1;
    map.groups[2].members.retain(|&node| node != NodeId(1));
    door.gateway.see(moved);
    door.check(client, "SSUBSCRIBE foo", "*3 sunsubscribe foo :1 -MOVED 12182 h3:6373");
}

#[test]
fn channels_need_rights_and_go_with_them() {
    let (mut door, client, admin) = open();
    door.check(admin, "ACL SETUSER u on nopass ~* +@all &a* &b", "+OK");
    door.check(client, "AUTH u x;PUBLISH ab c", "+OK :0");
    for command in
        ["PUBLISH c a", "SPUBLISH c a", "SUBSCRIBE a c", "SSUBSCRIBE c", "PSUBSCRIBE ab*"]
    {
        door.check(client, command, "-NOPERM No permissions to access a channel");
    }
    door.check(client, "PSUBSCRIBE a*", "*3 psubscribe a* :1");
    door.check(admin, "ACL SETUSER u resetchannels &a*;PUBLISH a 1", "+OK :1");
    door.check(admin, "ACL SETUSER u resetchannels &a;PUBLISH a 2", "+OK :0");
    assert_eq!(door.closed, [client]);
}

#[test]
fn invalidations_are_redirected_within_and_between_cores() {
    for (core, id) in [(0, 3), (1, 2)] {
        let mut node = Node::new(2);
        let (client, target) = (node.doors[0].connect(1), node.doors[core].connect(2));
        let change = |node: &mut Node, changes| {
            node.doors[0].gateway.changed(changes);
            node.doors[0].gateway.end_turn();
            node.settle();
        };
        let refused = node.say(0, client, "CLIENT TRACKING ON REDIRECT 9\r\nCLIENT GETREDIR\r\n");
        assert_eq!(brief(&refused), "-ERR The client ID you want redirect to does not exist :-1");
        node.say(core, target, "SUBSCRIBE __redis__:invalidate\r\n");
        assert_eq!(
            node.say(0, client, &format!("CLIENT TRACKING ON REDIRECT {id}\r\n")),
            "+OK\r\n"
        );
        change(&mut node, vec![Change::Group { group: GroupId(3), is_told: true }]);
        node.doors[0].check(client, "GET foo;CLIENT GETREDIR", &format!("$-1 :{id}"));
        change(&mut node, vec![Change::Key { key: b"foo".to_vec(), by: None }]);
        node.doors[core].check(target, "QUIT", "*3 message __redis__:invalidate *1 foo +OK");
        assert!(node.say(0, client, "HELLO 3\r\n").starts_with('%'));
        change(&mut node, vec![Change::Any]);
        node.doors[0].check(client, "", &format!(">2 tracking-redir-broken :{id}"));
    }
}

/// Takes what the gateway has for its broker, which must be announcements. Returns their tickets and interests.
fn announcements(door: &mut Door) -> Vec<(u64, Interest)> {
    let mut all = Vec::new();
    while let Some(output) = door.gateway.poll() {
        assert!(!matches!(output, Output::Send { .. }), "{output:?}");
        if let Output::PubSub(ToBroker::Submit(ticket, _, batch)) = output {
            let Some(Request::Listen(_, bits)) = batch.requests().next() else {
                panic!("{batch:?}")
            };
            all.push((ticket, Interest(*bits)));
        }
    }
    all
}

#[test]
fn a_core_stops_listening_and_confirms_a_subscription_once_the_brokers_know_of_it() {
    let mut door = Door::of_core(1, 2, Faults::default());
    let (client, other) = (door.connect(1), door.connect(2));
    door.check(client, "SUBSCRIBE a", "*3 subscribe a :1");
    let unheard = Request::Publish(Kind::Channel, b"b", b"x");
    door.gateway
        .brokered(ToGateway::Serve(message(0), [unheard; 100].into_iter().collect()), door.now);
    let mut interest = Interest::NONE;
    interest.insert(Interest::bit_of(Kind::Channel, b"a"));
    assert_eq!(announcements(&mut door), [(1, interest.clone())]);

    door.gateway.received(client, b"SUBSCRIBE b\r\nPING\r\n", door.now);
    door.gateway.received(other, b"SUBSCRIBE b\r\n", door.now);
    interest.insert(Interest::bit_of(Kind::Channel, b"b"));
    assert_eq!(announcements(&mut door), [(2, interest.clone()), (3, interest)]);
    door.serve(unheard);
    assert_eq!(door.heard(client), "");
    door.gateway.closed(other);
    for ticket in 1..=3 {
        door.gateway.brokered(ToGateway::Done(ticket, Vec::new()), door.now);
    }
    door.check(client, "RESET", "*3 subscribe b :2 *3 message b x *2 pong  +RESET");
    door.check(
        client,
        "MULTI;SUBSCRIBE c;PUBLISH c y;EXEC",
        "+OK +QUEUED +QUEUED *2 *3 subscribe c :1 :1 *3 message c y",
    );
}
