//! What health checks are told, and how a node that is cut off sends its clients away.

use sunstar_base::{Freshness, UserTable};

use super::*;
use crate::Loading;

const CHECK: &str = "PING\r\nINFO replication\r\n";

impl Door {
    fn wait_a_second(&mut self) {
        self.gateway.tick(self.now);
        self.now = self.now + Micros::from_secs(1);
        self.gateway.tick(self.now);
    }

    pub(super) fn pass_millis(&mut self, millis: u64) {
        for _ in 0..=millis / 10 {
            self.gateway.tick(self.now);
            self.pump();
            self.now = self.now + Micros::from_millis(10);
        }
    }

    /// These nodes are down, and `leader` says who leads each group.
    pub(super) fn lose(&mut self, down: &[u64], leader: impl Fn(u32) -> Option<u64>) {
        let mut view = view(leader);
        view.nodes.iter_mut().for_each(|(id, node)| node.is_up = !down.contains(&id.0));
        self.gateway.see(view);
    }

    /// The node has served, and now reaches no other.
    fn cut_off(&mut self, freshness: Freshness) {
        self.pass_millis(0);
        self.lose(&[2, 3], |_| None);
        self.trust(&UserTable::default(), freshness);
    }

    /// Whether `PING` and the role pass.
    fn check_health(&mut self, client: ConnectionId) -> (bool, bool) {
        let said = self.say(client, CHECK);
        (said.starts_with("+PONG"), said.contains("role:master"))
    }
}

#[test]
fn checks_fail_once_the_majority_has_been_lost_for_a_second() {
    let (mut door, client) = Door::with_client();
    door.trust(&UserTable::default(), Freshness::Unconfirmed);
    assert_eq!(door.check_health(client), (true, true));
    door.wait_a_second();
    assert_eq!(door.check_health(client), (false, false));
    assert!(door.say(client, "ROLE\r\n").starts_with("-LOADING this node reaches no majority"));
    door.trust(&UserTable::default(), Freshness::Current);
    assert_eq!(door.check_health(client), (true, true));
}

#[test]
fn a_plain_listener_fails_them_in_a_minority_that_lacks_slots() {
    let passes = |forward, down: &[u64], g3_leader| {
        let mut door = Door::new(Faults::default());
        let mut view = view(|group| Some(if group == 3 { g3_leader } else { 1 }));
        view.nodes.iter_mut().for_each(|(id, node)| node.is_up = !down.contains(&id.0));
        door.gateway.see(view);
        let clients = [door.connect(1), door.connect_plain(2)];
        door.wait_a_second();
        let client = clients[usize::from(forward)];
        door.check_health(client) == (true, true)
    };
    assert!(!passes(true, &[2, 3], 3));
    assert!(passes(true, &[3], 3), "the others could do no better");
    assert!(passes(true, &[2, 3], 1), "it serves all slots");
    assert!(passes(false, &[2, 3], 3), "cluster clients come for its own slots");
}

#[test]
fn a_short_loading_delays_the_first_pong_and_a_long_one_refuses_what_would_wait() {
    const ERROR: &str = "-LOADING Redis is loading the dataset in memory (40% done)\r\n";
    let (mut door, client) = Door::with_client();
    door.gateway.set_loading(Some(Loading::new(40, false)), door.now);
    let info = door.say(client, "INFO\r\n");
    assert!(
        info.contains("loading:1\r\nloading_loaded_perc:40\r\n") && !info.contains("role:master")
    );
    assert_eq!(door.say(client, "PING\r\n"), ERROR);
    assert_eq!(door.say(client, "SET k 1\r\n"), "+OK\r\n", "other nodes lead");
    door.gateway.set_loading(Some(Loading::new(40, true)), door.now);
    assert_eq!(door.say(client, "INCR k\r\nCLIENT SETNAME a\r\n"), format!("{ERROR}+OK\r\n"));
    assert!(door.say(client, "MULTI\r\nINCR k\r\nEXEC\r\n").contains("-EXECABORT"));
    door.gateway.set_loading(None, door.now);
    assert_eq!(door.say(client, "GET k\r\nPING\r\n"), "$1\r\n1\r\n+PONG\r\n");
}

const GO_AWAY: &str =
    "-LOADING this node reaches no majority: connect to another node, or try again later\r\n";

#[test]
fn a_node_that_is_cut_off_closes_its_plain_connections_after_three_seconds() {
    for freshness in [Freshness::Unconfirmed, Freshness::Current] {
        let (mut door, for_cluster) = Door::with_client();
        let [idle, subscriber] = [2, 3].map(|it| door.connect_plain(it));
        door.say(subscriber, "SUBSCRIBE news\r\n");
        door.cut_off(freshness);
        door.pass_millis(2_900);
        assert_eq!(door.closed, []);
        door.pass_millis(200);
        door.closed.sort_unstable();
        assert_eq!(door.closed, [idle, subscriber], "and not {for_cluster:?}");

        let operator = door.connect_plain(4);
        door.pass_millis(10_000);
        assert!(door.say(operator, "INFO replication\r\n").contains("role:unavailable"));
        let asked =
            "SENTINEL GET-MASTER-ADDR-BY-NAME a\r\nSENTINEL SLAVES a\r\nSENTINEL MASTER a\r\n";
        assert_eq!(door.say(operator, asked), format!("*-1\r\n*0\r\n{GO_AWAY}"));
        assert_eq!(door.closed, [idle, subscriber]);
    }
}

#[test]
fn a_node_that_was_removed_sends_its_clients_away_at_once() {
    let mut door = Door::new(Faults::default());
    let client = door.connect_plain(1);
    door.pass_millis(0);
    door.gateway.see(View { node: NodeId(9), ..view(|_| Some(2)) });
    door.pass_millis(0);
    assert_eq!(door.closed, [client]);
    let late = door.connect_plain(2);
    assert!(door.say(late, "GET key\r\n").starts_with("-LOADING this node was removed"));
    let monitor = door.connect_plain(3);
    for (millis, check) in [(0, "PING"), (0, "ROLE"), (2_000, "PING"), (0, "SENTINEL MASTER a")] {
        door.pass_millis(millis);
        let reply = door.say(monitor, &format!("{check}\r\n"));
        assert!(reply.starts_with("-LOADING this node was removed"), "{check}: {reply}");
    }
}

#[test]
fn elections_and_short_outages_close_no_connection() {
    let mut door = Door::new(Faults::default());
    let client = door.connect_plain(1);
    door.pass_millis(0);
    door.lose(&[2], |_| None);
    door.pass_millis(10_000);
    for _ in 0..3 {
        door.cut_off(Freshness::Unconfirmed);
        door.pass_millis(2_500);
        door.lose(&[], |_| Some(1));
        door.trust(&UserTable::default(), Freshness::Current);
    }
    assert_eq!(door.say(client, "INCR k\r\n"), ":1\r\n");
    assert_eq!(door.closed, []);
}

#[test]
fn only_commands_that_never_left_are_refused_with_loading() {
    let mut door = Door::new(Faults::default());
    let [early, late] = [1, 2].map(|it| door.connect_plain(it));
    door.say(early, "SET sent 0\r\n");
    door.is_cut = true;
    door.say(early, "INCR sent\r\n");
    door.cut_off(Freshness::Unconfirmed);
    door.say(late, "INCR held\r\nMULTI\r\nINCR held\r\nEXEC\r\n");
    door.pass_millis(3_100);
    let aborted = format!("-EXECABORT Transaction discarded because of: {}", &GO_AWAY[1..]);
    assert_eq!(door.heard(late), format!("{GO_AWAY}+OK\r\n{GO_AWAY}{aborted}"));
    assert_eq!(door.closed, [late]);

    // Writing on does not keep a connection.
    door.say(early, "INCR held\r\n");
    door.pass_millis(2_000);
    assert_eq!(door.heard(early), "-UNCERTAIN outcome unknown\r\n");
    assert_eq!(door.closed, [late, early]);

    door.lose(&[], |_| Some(1));
    door.trust(&UserTable::default(), Freshness::Current);
    door.mend();
    let client = door.connect_plain(3);
    assert_eq!(door.say(client, "GET held\r\n"), "$-1\r\n");
}

#[test]
fn a_new_connection_waits_for_the_majority_and_is_then_sent_away() {
    for freshness in [Freshness::Unconfirmed, Freshness::Current] {
        let mut door = Door::new(Faults::default());
        door.connect_plain(9);
        door.cut_off(freshness);
        door.pass_millis(3_100);
        for (number, command) in (1..).zip(["GET k", "BLPOP k 0", "SUBSCRIBE +switch-master"]) {
            let client = door.connect_plain(number);
            assert_eq!(door.say(client, &format!("{command}\r\n")), GO_AWAY);
            assert_eq!(door.closed.last(), Some(&client));
        }
        let lucky = door.connect_plain(4);
        door.gateway.received(lucky, b"INCR k\r\n", door.now);
        door.pass_millis(1_000);
        door.lose(&[], |_| Some(1));
        door.trust(&UserTable::default(), Freshness::Current);
        assert_eq!(door.say(lucky, ""), ":1\r\n");
    }
}

#[test]
fn a_minority_that_leads_some_slots_sends_its_clients_away_once_and_serves_those_who_return() {
    let mut door = Door::new(Faults::default());
    let first = door.connect_plain(1);
    door.pass_millis(0);
    door.lose(&[2, 3], |group| (group == 1).then_some(1));
    door.pass_millis(3_100);
    let second = door.connect_plain(2);
    door.pass_millis(10_000);
    assert_eq!(door.say(second, "INCR b\r\n"), ":1\r\n");
    assert_eq!(door.closed, [first]);
}
