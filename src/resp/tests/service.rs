//! What health checks are told.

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

    /// Whether `PING` and the role pass.
    fn check_health(&mut self, client: ConnectionId) -> (bool, bool) {
        let said = self.say(client, CHECK);
        (said.starts_with("+PONG"), said.contains("role:master"))
    }
}

#[test]
fn checks_fail_once_the_majority_has_been_lost_for_a_second() {
    let mut door = Door::new(Faults::default());
    let client = door.connect(1);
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
    let mut door = Door::new(Faults::default());
    let client = door.connect(1);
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
