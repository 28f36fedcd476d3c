//! Tests that node-wide commands behave the same on every core.

use super::*;

/// The gateways of a node's cores, each with its own fake cluster.
pub(super) struct Node {
    pub(super) cores: Vec<Harness>,
}

impl Node {
    pub(super) fn new(smp: u16) -> Self {
        let harness = |core| Harness::for_core(core, smp, Faults::default());
        Self { cores: (0..smp).map(harness).collect() }
    }

    /// Sends `text` as a client of `core`, runs until idle, and returns the replies.
    pub(super) fn send(&mut self, core: usize, client: ConnectionId, text: &str) -> String {
        let env = &mut self.cores[core];
        env.gateway.on_input(client, text.as_bytes(), env.now);
        self.run_until_idle();
        self.cores[core].take_replies(client)
    }

    pub(super) fn run_until_idle(&mut self) {
        loop {
            let mut messages = Vec::new();
            for (from, env) in (0_u16..).zip(&mut self.cores) {
                env.drain_outputs();
                messages.extend(env.core_messages.drain(..).map(|sent| (from, sent)));
            }
            if messages.is_empty() {
                return;
            }
            for (from, (to, message)) in messages {
                let env = &mut self.cores[usize::from(to)];
                env.gateway.on_message(from, message, env.now);
            }
        }
    }

    pub(super) fn advance_time(&mut self, span: Micros) {
        for env in &mut self.cores {
            env.tick_after(span);
        }
        self.run_until_idle();
    }
}

#[test]
fn clients_of_all_cores_are_listed_and_closed() {
    let mut node = Node::new(3);
    let clients: Vec<_> = (0..3).map(|core| node.cores[core].connect(core as u64)).collect();
    assert_eq!(node.send(1, clients[1], "CLIENT SETNAME b\r\n"), "+OK\r\n");
    let list = node.send(0, clients[0], "CLIENT LIST\r\n");
    let ids: Vec<&str> = list.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(ids[1..4], ["id=1", "id=2", "id=3"], "{list}");
    assert!(list.contains(" name=b ") && list.contains(" cmd=client|setname "), "{list}");
    let one = node.send(0, clients[0], "CLIENT LIST ID 2 9\r\n");
    assert_eq!(one.matches("id=").count(), 1, "{one}");
    let killed = node.send(0, clients[0], "CLIENT KILL ID 2\r\nCLIENT KILL ID 2\r\n");
    assert_eq!(killed, ":1\r\n:0\r\n");
    assert_eq!(node.cores[1].closed, [clients[1]]);
    // The calling client is spared unless it passes `SKIPME no`, in which case it gets its reply first.
    assert_eq!(node.send(0, clients[0], "CLIENT KILL TYPE normal\r\n"), ":1\r\n");
    assert_eq!(node.send(0, clients[0], "CLIENT KILL SKIPME no\r\nPING\r\n"), ":1\r\n");
    assert_eq!(node.cores[0].closed, [clients[0]]);
}

#[test]
fn settings_and_statistics_are_node_wide() {
    let mut node = Node::new(2);
    let clients = [0, 1].map(|core| node.cores[core].connect(7));
    assert_eq!(node.send(0, clients[0], "CONFIG SET maxclients 77 timeout 5\r\n"), "+OK\r\n");
    let reply = node.send(1, clients[1], "CONFIG GET maxclients\r\n");
    assert_eq!(reply, "*2\r\n$10\r\nmaxclients\r\n$2\r\n77\r\n");
    for (core, client) in clients.into_iter().enumerate() {
        assert_eq!(node.send(core, client, "PING\r\nGET\r\nNOSUCH\r\n").matches("-ERR").count(), 2);
    }
    let info = node.send(0, clients[0], "INFO commandstats errorstats clients\r\n");
    for line in [
        "cmdstat_ping:calls=2,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0",
        "cmdstat_get:calls=0,usec=0,usec_per_call=0.00,rejected_calls=2,failed_calls=0",
        "cmdstat_config|set:calls=1,",
        "errorstat_ERR:count=4",
        "connected_clients:2",
        "maxclients:77",
    ] {
        assert!(info.contains(line), "{line}: {info}");
    }
    assert_eq!(node.send(1, clients[1], "CONFIG RESETSTAT\r\n"), "+OK\r\n");
    let info = node.send(0, clients[0], "INFO commandstats\r\n");
    assert!(!info.contains("cmdstat_ping"), "{info}");
}

#[test]
fn monitor_shows_the_commands_of_every_core() {
    let mut node = Node::new(2);
    let watching = node.cores[0].connect(1);
    let [here, there] = [0, 1].map(|core| node.cores[core].connect(2));
    assert_eq!(node.send(1, there, "PING\r\n"), "+PONG\r\n");
    assert_eq!(node.send(0, watching, "MONITOR\r\n"), "+OK\r\n");
    node.send(0, here, "ECHO \"a\\\"\\n\"\r\nCONFIG GET save\r\nGET\r\n");
    node.send(1, there, "AUTH default secret\r\n");
    let seen = node.cores[0].take_replies(watching);
    let expected = "+1.000000 [0 127.0.0.1:5000] \"ECHO\" \"a\\\"\\n\"\r\n\
                    +1.000000 [0 127.0.0.1:5000] \"AUTH\" \"(redacted)\" \"(redacted)\"\r\n";
    assert_eq!(seen, expected);
    let refused = "-ERR Replica can't interact with the keyspace\r\n";
    let replies = node.send(0, watching, "GET k\r\nRESET\r\nGET k\r\n");
    assert_eq!(replies, format!("{refused}+RESET\r\n$-1\r\n"));
    node.send(1, there, "PING\r\n");
    assert_eq!(node.cores[0].take_replies(watching), "");
}

#[test]
fn slow_commands_of_all_cores_are_one_log() {
    let mut node = Node::new(2);
    let clients = [0, 1].map(|core| node.cores[core].connect(7));
    assert_eq!(node.send(0, clients[0], "SLOWLOG LEN\r\n"), ":0\r\n");
    node.send(0, clients[0], "CONFIG SET slowlog-log-slower-than 0\r\n");
    node.send(0, clients[0], "PING\r\n");
    node.advance_time(Micros::from_secs(5));
    node.send(1, clients[1], "SET k v\r\n");
    node.send(1, clients[1], "CONFIG SET slowlog-log-slower-than -1\r\n");
    let replies = node.send(0, clients[0], "SLOWLOG GET 2\r\n");
    // The latest entry comes first. The commands that switched the log on and off are logged too.
    let expected = "*2\r\n*6\r\n:1\r\n:6\r\n:0\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n$14\r\n\
                    127.0.0.1:5000\r\n$0\r\n\r\n*6\r\n";
    assert!(replies.starts_with(expected), "{replies}");
    assert_eq!(node.send(1, clients[1], "SLOWLOG LEN\r\n"), ":3\r\n");
    assert_eq!(node.send(1, clients[1], "SLOWLOG RESET\r\nSLOWLOG LEN\r\n"), "+OK\r\n:0\r\n");
}

#[test]
fn a_pause_holds_commands_back_on_every_core() {
    let mut node = Node::new(2);
    let clients = [0, 1].map(|core| node.cores[core].connect(7));
    assert_eq!(node.send(0, clients[0], "CLIENT PAUSE 1000 WRITE\r\n"), "+OK\r\n");
    assert_eq!(node.send(1, clients[1], "GET k\r\nSET k 1\r\nGET k\r\n"), "$-1\r\n");
    assert!(node.send(0, clients[0], "INFO clients\r\n").contains("blocked_clients:1"));
    assert_eq!(node.send(0, clients[0], "CLIENT UNPAUSE\r\n"), "+OK\r\n");
    assert_eq!(node.cores[1].take_replies(clients[1]), "+OK\r\n$1\r\n1\r\n");
    // A full pause holds all commands until it ends, even `CLIENT UNPAUSE`.
    assert_eq!(node.send(0, clients[0], "CLIENT PAUSE 1000\r\nCLIENT UNPAUSE\r\n"), "+OK\r\n");
    assert_eq!(node.send(1, clients[1], "PING\r\n"), "");
    node.advance_time(Micros::from_millis(999));
    assert_eq!(node.cores[1].take_replies(clients[1]), "");
    node.advance_time(Micros::from_millis(2));
    assert_eq!(node.cores[1].take_replies(clients[1]), "+PONG\r\n");
    assert_eq!(node.cores[0].take_replies(clients[0]), "+OK\r\n");
}

/// `EXEC` counts as a write if any queued command writes, even one that was queued before the pause.
#[test]
fn a_pause_of_writes_holds_transactions_back_that_write() {
    let mut node = Node::new(1);
    let [writer, other] = [1, 2].map(|client| node.cores[0].connect(client));
    assert_eq!(node.send(0, writer, "MULTI\r\nINCR k\r\n"), "+OK\r\n+QUEUED\r\n");
    assert_eq!(node.send(0, other, "CLIENT PAUSE 1000 WRITE\r\n"), "+OK\r\n");
    assert_eq!(node.send(0, writer, "EXEC\r\n"), "");
    assert!(node.send(0, other, "INFO clients\r\n").contains("blocked_clients:1"));
    let replies = node.send(0, other, "MULTI\r\nPING\r\nEXEC\r\n");
    assert_eq!(replies, "+OK\r\n+QUEUED\r\n*1\r\n+PONG\r\n", "it changes nothing");
}

#[test]
fn every_core_counts_the_subscribers_of_the_node() {
    let mut node = Node::new(3);
    let clients = [0, 1].map(|core| node.cores[core].connect(core as u64));
    let count = |node: &Node| {
        let counts = node.cores[2].gateway.pubsub.audience.count([&b"news"[..]].into_iter());
        counts.values().sum::<u32>()
    };
    node.send(0, clients[0], "SUBSCRIBE news news\r\nPSUBSCRIBE n* x*\r\n");
    node.send(1, clients[1], "SUBSCRIBE news\r\nPSUBSCRIBE n*\r\n");
    assert_eq!(count(&node), 4);
    node.send(0, clients[0], "UNSUBSCRIBE news news\r\n");
    assert_eq!(count(&node), 3);
    node.send(0, clients[0], "RESET\r\n");
    assert_eq!(count(&node), 2);
    node.cores[1].gateway.on_close(clients[1]);
    node.run_until_idle();
    assert!(node.cores.iter().all(|it| it.gateway.pubsub.audience.is_empty()));
}
