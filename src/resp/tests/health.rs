//! Tests of health checks, and of how a partitioned node disconnects its clients.

use sunstar_base::{Freshness, Rules, UserTable};

use super::*;
use crate::LoadingProgress;

const HEALTH_CHECK: &str = "PING\r\nINFO replication\r\n";

impl Harness {
    fn wait_a_second(&mut self) {
        self.gateway.tick(self.now);
        self.tick_after(Micros::from_secs(1));
    }

    pub(super) fn pass_millis(&mut self, millis: u64) {
        for _ in 0..=millis / 10 {
            self.gateway.tick(self.now);
            self.drain_outputs();
            self.now = self.now + Micros::from_millis(10);
        }
    }

    /// Updates the view so that the nodes in `down` are down, and `leader` gives each group's leader.
    pub(super) fn set_nodes_down(&mut self, down: &[u64], leader: impl Fn(u32) -> Option<u64>) {
        let mut view = test_view(leader);
        view.nodes.iter_mut().for_each(|(id, node)| node.is_up = !down.contains(&id.0));
        self.gateway.update_topology(view);
    }

    /// Lets the node serve for a moment, and then partitions it from all others.
    fn isolate(&mut self, freshness: Freshness) {
        self.pass_millis(0);
        self.set_nodes_down(&[2, 3], |_| None);
        self.install_users(&UserTable::default(), freshness);
    }

    /// Reverses `isolate`.
    fn end_node_isolation(&mut self) {
        self.set_nodes_down(&[], |_| Some(1));
        self.install_users(&UserTable::default(), Freshness::Current);
    }

    /// Returns whether `PING` succeeds, and whether `INFO` reports the role of a master.
    fn ping_and_role(&mut self, client: ConnectionId) -> (bool, bool) {
        let reply = self.send(client, HEALTH_CHECK);
        (reply.starts_with("+PONG"), reply.contains("role:master"))
    }
}

#[test]
fn checks_fail_once_the_majority_has_been_lost_for_a_second() {
    let (mut env, client) = Harness::with_client();
    env.pass_millis(0);
    env.install_users(&UserTable::default(), Freshness::Unconfirmed);
    assert_eq!(env.ping_and_role(client), (true, true));
    env.wait_a_second();
    assert_eq!(env.ping_and_role(client), (false, false));
    env.assert_reply_prefix(client, "ROLE\r\n", "-LOADING this node reaches no majority");
    env.install_users(&UserTable::default(), Freshness::Current);
    assert_eq!(env.ping_and_role(client), (true, true));
}

#[test]
fn a_node_that_has_never_served_passes_no_check() {
    let (mut env, client) = Harness::with_client();
    env.install_users(&UserTable::default(), Freshness::Unconfirmed);
    env.check_contains(client, "INFO replication\r\n", "role:unavailable");
    assert_eq!(env.send(client, "PING\r\n"), NO_MAJORITY_REPLY);
}

#[test]
fn a_node_that_reaches_a_majority_but_no_leader_sends_its_clients_away() {
    let mut env = Harness::new(Faults::default());
    let [idle, monitor] = [1, 2].map(|it| env.connect_plain(it));
    env.pass_millis(0);
    env.set_nodes_down(&[3], |_| Some(3));
    env.pass_millis(3_500);
    assert_eq!((env.ping_and_role(monitor), env.gateway.outage()), ((true, true), None));
    env.pass_millis(1_000);
    assert_eq!(env.ping_and_role(monitor), (false, false));
    assert_eq!(env.send(monitor, "SENTINEL GET-MASTER-ADDR-BY-NAME a\r\n"), "*-1\r\n");
    assert!(env.gateway.outage().is_some_and(|it| it.starts_with("this node reaches no leader")));
    env.pass_millis(2_000);
    assert!(env.closed.contains(&idle));
    env.set_nodes_down(&[3], |_| Some(2));
    let monitor = env.connect_plain(3);
    assert_eq!((env.ping_and_role(monitor), env.gateway.outage()), ((true, true), None));
}

#[test]
fn commands_wait_for_the_version_of_a_new_cluster_or_are_refused_whole() {
    const STARTING: &str = "-LOADING the cluster is starting: try again later\r\n";
    let (mut env, early) = Harness::with_client();
    env.gateway.set_rules(None);
    let replies = env.send(early, "MULTI\r\nINCR k\r\nRPUSH {k}l 1\r\nEXEC\r\nPING\r\n");
    assert_eq!(replies, format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n{STARTING}{STARTING}"));
    let late = env.connect(2);
    env.gateway.on_input(late, b"INCR k\r\n", env.now);
    env.pass_millis(1_000);
    assert_eq!(env.take_replies(late), "");
    env.gateway.set_rules(Some(Rules::NEWEST));
    assert_eq!(env.send(late, ""), ":1\r\n");
}

#[test]
fn a_plain_listener_fails_health_checks_in_a_minority() {
    let passes = |forward, down: &[u64], g3_leader| {
        let mut env = Harness::new(Faults::default());
        env.set_nodes_down(down, |group| Some(if group == 3 { g3_leader } else { 1 }));
        let clients = [env.connect(1), env.connect_plain(2)];
        env.wait_a_second();
        let client = clients[usize::from(forward)];
        env.ping_and_role(client) == (true, true)
    };
    assert!(!passes(true, &[2, 3], 3));
    assert!(passes(true, &[3], 3), "an election may be under way");
    assert!(passes(true, &[2, 3], 1), "it serves all slots");
    assert!(passes(false, &[2, 3], 3), "cluster clients come for its own slots");
}

#[test]
fn short_loading_delays_pong_and_long_loading_rejects() {
    const LOADING: &str = "-LOADING Redis is loading the dataset in memory (40% done)\r\n";
    let (mut env, client) = Harness::with_client();
    env.gateway.set_loading(Some(LoadingProgress::new(40, false)), env.now);
    let info = env.send(client, "INFO\r\n");
    assert!(info.contains("loading:1\r\nloading_loaded_perc:40\r\n"));
    assert!(!info.contains("role:master"));
    assert_eq!(env.send(client, "PING\r\n"), LOADING);
    assert_eq!(env.send(client, "SET k 1\r\n"), "+OK\r\n", "other nodes lead");
    env.gateway.set_loading(Some(LoadingProgress::new(40, true)), env.now);
    assert_eq!(env.send(client, "INCR k\r\nCLIENT SETNAME a\r\n"), format!("{LOADING}+OK\r\n"));
    env.check_contains(client, "MULTI\r\nINCR k\r\nEXEC\r\n", "-EXECABORT");
    env.gateway.set_loading(None, env.now);
    assert_eq!(env.send(client, "GET k\r\nPING\r\n"), "$1\r\n1\r\n+PONG\r\n");
}

const NO_MAJORITY_REPLY: &str =
    "-LOADING this node reaches no majority: connect to another node, or try again later\r\n";

#[test]
fn a_node_that_is_cut_off_closes_its_plain_connections_after_three_seconds() {
    for freshness in [Freshness::Unconfirmed, Freshness::Current] {
        let (mut env, for_cluster) = Harness::with_client();
        let [idle, subscriber] = [2, 3].map(|it| env.connect_plain(it));
        env.send(subscriber, "SUBSCRIBE news\r\n");
        env.isolate(freshness);
        env.pass_millis(2_900);
        assert_eq!(env.closed, []);
        env.pass_millis(200);
        env.closed.sort_unstable();
        assert_eq!(env.closed, [idle, subscriber], "and not {for_cluster:?}");

        let operator = env.connect_plain(4);
        env.pass_millis(10_000);
        env.check_contains(operator, "INFO replication\r\n", "role:unavailable");
        let input =
            "SENTINEL GET-MASTER-ADDR-BY-NAME a\r\nSENTINEL SLAVES a\r\nSENTINEL MASTER a\r\n";
        assert_eq!(env.send(operator, input), format!("*-1\r\n*0\r\n{NO_MAJORITY_REPLY}"));
        assert_eq!(env.closed, [idle, subscriber]);
    }
}

#[test]
fn a_removed_node_disconnects_its_clients_at_once() {
    let mut env = Harness::new(Faults::default());
    let client = env.connect_plain(1);
    env.pass_millis(0);
    env.gateway.update_topology(TopologyView { node: NodeId(9), ..test_view(|_| Some(2)) });
    env.pass_millis(0);
    assert_eq!(env.closed, [client]);
    let late = env.connect_plain(2);
    env.assert_reply_prefix(late, "GET key\r\n", "-LOADING this node was removed");
    let monitor = env.connect_plain(3);
    for (millis, check) in [(0, "PING"), (0, "ROLE"), (2_000, "PING"), (0, "SENTINEL MASTER a")] {
        env.pass_millis(millis);
        env.assert_reply_prefix(monitor, &format!("{check}\r\n"), "-LOADING this node was removed");
    }
}

#[test]
fn elections_and_short_outages_close_no_connection() {
    let mut env = Harness::new(Faults::default());
    let client = env.connect_plain(1);
    env.pass_millis(0);
    env.set_nodes_down(&[2], |_| None);
    env.pass_millis(5_500);
    env.end_node_isolation();
    for _ in 0..3 {
        env.isolate(Freshness::Unconfirmed);
        env.pass_millis(2_500);
        env.end_node_isolation();
    }
    assert_eq!(env.send(client, "INCR k\r\n"), ":1\r\n");
    assert_eq!(env.closed, []);
}

#[test]
fn only_unsent_commands_are_rejected_with_loading() {
    let mut env = Harness::new(Faults::default());
    let [early, late] = [1, 2].map(|it| env.connect_plain(it));
    env.send(early, "SET sent 0\r\n");
    env.is_partitioned = true;
    env.send(early, "INCR sent\r\n");
    env.isolate(Freshness::Unconfirmed);
    env.send(late, "INCR held\r\nMULTI\r\nINCR held\r\nEXEC\r\n");
    env.pass_millis(3_100);
    let aborted =
        format!("-EXECABORT Transaction discarded because of: {}", &NO_MAJORITY_REPLY[1..]);
    let expected = format!("{NO_MAJORITY_REPLY}+OK\r\n{NO_MAJORITY_REPLY}{aborted}");
    assert_eq!(env.take_replies(late), expected);
    assert_eq!(env.closed, [late]);

    // Further input does not keep the connection open.
    env.send(early, "INCR held\r\n");
    env.pass_millis(2_000);
    assert_eq!(env.take_replies(early), "-UNCERTAIN outcome unknown\r\n");
    assert_eq!(env.closed, [late, early]);

    env.end_node_isolation();
    env.heal_partition();
    let client = env.connect_plain(3);
    assert_eq!(env.send(client, "GET held\r\n"), "$-1\r\n");
}

#[test]
fn a_new_connection_waits_for_a_majority_and_is_then_closed() {
    for freshness in [Freshness::Unconfirmed, Freshness::Current] {
        let mut env = Harness::new(Faults::default());
        env.connect_plain(9);
        env.isolate(freshness);
        env.pass_millis(3_100);
        for (number, command) in (1..).zip(["GET k", "BLPOP k 0", "SUBSCRIBE +switch-master"]) {
            let client = env.connect_plain(number);
            assert_eq!(env.send(client, &format!("{command}\r\n")), NO_MAJORITY_REPLY);
            assert_eq!(env.closed.last(), Some(&client));
        }
        let lucky = env.connect_plain(4);
        env.gateway.on_input(lucky, b"INCR k\r\n", env.now);
        env.pass_millis(1_000);
        env.end_node_isolation();
        assert_eq!(env.send(lucky, ""), ":1\r\n");
    }
}

#[test]
fn a_minority_with_some_slots_disconnects_clients_only_once() {
    let mut env = Harness::new(Faults::default());
    let first = env.connect_plain(1);
    env.pass_millis(0);
    env.set_nodes_down(&[2, 3], |group| (group == 1).then_some(1));
    env.pass_millis(3_100);
    let second = env.connect_plain(2);
    env.pass_millis(10_000);
    assert_eq!(env.send(second, "INCR b\r\n"), ":1\r\n");
    assert_eq!(env.closed, [first]);
}
