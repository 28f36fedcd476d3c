//! What a node says as a Sentinel, and to whom. `tests/reactor` has several of them.

use sunstar_wire::pubsub::Request;

use super::*;

const NOAUTH: &str = "-NOAUTH Authentication required.";

impl Door {
    /// The messages that a client has got, without their framing.
    fn messages(&mut self, client: ConnectionId) -> Vec<String> {
        self.heard(client).lines().filter(|it| it.contains(' ')).map(str::to_owned).collect()
    }

    /// The values of a field in the reply to a command.
    fn values(&mut self, client: ConnectionId, command: &str, field: &str) -> Vec<String> {
        let reply = self.say(client, &format!("{command}\r\n"));
        let words: Vec<_> = reply.lines().filter(|it| !it.starts_with(['*', '$'])).collect();
        words.chunks(2).filter(|it| it[0] == field).map(|it| it[1].to_owned()).collect()
    }
}

/// Node 2 leads every group.
fn open() -> (Door, ConnectionId) {
    let mut door = Door::new(Faults::default());
    let client = door.connect_plain(1);
    door.lose(&[], |_| Some(2));
    door.pass_millis(600);
    (door, client)
}

#[test]
fn a_node_that_nobody_has_asked_announces_a_loss_and_a_return() {
    let (mut door, client) = open();
    let [by_pattern, to_all] = [2, 3].map(|it| door.connect_plain(it));
    door.say(client, "SUBSCRIBE +switch-master\r\n");
    door.say(by_pattern, "PSUBSCRIBE [-+]sdown\r\n");
    door.say(to_all, "PSUBSCRIBE *\r\n");
    door.lose(&[2], |_| None);
    door.pass_millis(1_000);
    assert_eq!(door.heard(client), "", "the election is waited for");
    door.lose(&[2], |_| Some(3));
    door.pass_millis(600);
    assert_eq!(door.messages(client), ["mymaster h2 6372 h3 6373"]);
    assert_eq!(door.messages(by_pattern), ["slave h2:6372 h2 6372 @ mymaster h3 6373"]);
    assert_eq!(door.heard(to_all), "", "nobody uses Sentinel");

    door.serve(Request::Clients(0, b"SENTINEL ASKED FOR mymaster\r\n"));
    door.lose(&[], |_| Some(3));
    door.pass_millis(600);
    assert_eq!(door.heard(client), "");
    assert!(door.heard(by_pattern).contains("\r\n-sdown\r\n"));
    assert_eq!(door.messages(to_all), ["slave h2:6372 h2 6372 @ mymaster h3 6373"]);
}

#[test]
fn a_loss_is_announced_although_most_keys_stay_without_a_leader() {
    let (mut door, client) = open();
    door.say(client, "SUBSCRIBE +switch-master\r\n");
    door.lose(&[2], |_| None);
    door.pass_millis(4_000);
    assert_eq!(door.messages(client), ["mymaster h2 6372 h1 6371"]);
}

#[test]
fn a_mere_election_and_a_time_in_the_minority_are_not_announced() {
    let (mut door, client) = open();
    door.say(client, "SUBSCRIBE +switch-master +sdown -sdown\r\n");
    for (down, leader, millis) in [
        (&[][..], Some(3), 1_000),
        (&[3], Some(2), 200),
        (&[2, 3], None, 2_000),
        (&[3], Some(2), 200),
        (&[], Some(2), 1_000),
    ] {
        door.lose(down, |_| leader);
        door.pass_millis(millis);
    }
    assert_eq!(door.heard(client), "");
}

#[test]
fn the_replicas_are_the_other_nodes() {
    let (mut door, client) = open();
    door.lose(&[3], |_| Some(2));
    for command in ["SENTINEL REPLICAS a", "SENTINEL SLAVES a"] {
        let mut values = |field| door.values(client, command, field);
        assert_eq!(values("name"), ["h1:6371", "h3:6373"]);
        assert_eq!(values("flags"), ["slave", "s_down,slave,disconnected"]);
        assert_eq!(values("master-link-status"), ["ok", "err"]);
        assert_eq!(values("master-port"), ["6372"; 2]);
    }
    assert_eq!(door.values(client, "SENTINEL MASTER a", "num-slaves"), ["2"]);
}

#[test]
fn on_request_only_the_master_calls_itself_one_and_each_new_master_is_announced() {
    let (mut door, client) = open();
    let (listener, for_cluster) = (door.connect_plain(2), door.connect(3));
    door.say(listener, "SUBSCRIBE +switch-master\r\n");
    door.check(client, "ROLE;CONFIG SET sentinel-replica-role yes", "*3 master :0 *0 +OK");
    door.check(client, "ROLE;SET k 1", "*5 slave h2 :6372 connected :0 +OK");
    let told = door.say(client, "INFO replication\r\nHELLO 2\r\n");
    assert!(told.contains("role:slave\r\nmaster_host:h2\r\nmaster_port:6372\r\n"), "{told}");
    assert!(told.contains("role\r\n$7\r\nreplica"), "{told}");
    door.check(for_cluster, "ROLE", "*3 master :0 *0");

    door.lose(&[], |_| Some(1));
    door.pass_millis(600);
    door.check(client, "ROLE", "*3 master :0 *0");
    assert_eq!(door.messages(listener), ["mymaster h2 6372 h1 6371"]);
}

#[test]
fn the_mode_is_sentinel_on_a_connection_that_uses_nothing_else() {
    let (mut door, _) = open();
    for (number, (commands, mode)) in (2..).zip([
        ("HELLO 2;SENTINEL MASTERS;INFO replication", "sentinel"),
        ("CLIENT SETNAME a;CONFIG GET timeout;SENTINEL MASTERS", "standalone"),
        ("SENTINEL MASTERS;GET k", "standalone"),
        ("PING", "standalone"),
    ]) {
        let client = door.connect_plain(number);
        let told = door.say(client, &format!("{commands};INFO server;").replace(';', "\r\n"));
        assert!(told.contains(&format!("redis_mode:{mode}\r\n")), "{commands}: {told}");
    }
}

#[test]
fn on_request_a_stranger_may_find_the_master_and_do_nothing_else() {
    let (mut door, admin) = open();
    door.check(admin, "CONFIG SET requirepass secret;ACL SETUSER app on nopass", "+OK +OK");
    let [stranger, user] = [2, 3].map(|it| door.connect_plain(it));
    let ask = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
    door.check(stranger, ask, NOAUTH);
    door.check(admin, "CONFIG SET sentinel-without-password yes", "+OK");
    door.check(stranger, ask, "*2 h2 6372");
    door.check(user, &format!("AUTH app any;{ask}"), "+OK *2 h2 6372");
    assert!(door.say(user, "SUBSCRIBE +switch-master\r\n").starts_with("-NOPERM"));

    let mut open = Vec::new();
    for called in sunstar_commands::Command::all_with_subcommands() {
        if called.is_container() || ["auth", "hello", "quit", "reset"].contains(&called.name) {
            continue;
        }
        let name = called.name.replace('|', " ");
        let missing = called.arity.unsigned_abs() as usize - name.split(' ').count();
        if !door.say(stranger, &format!("{name}{}\r\n", " 1".repeat(missing))).starts_with(NOAUTH) {
            open.push(called.name);
        }
    }
    open.retain(|name| !name.starts_with("sentinel|"));
    open.sort_unstable();
    assert_eq!(open, ["client|setinfo", "client|setname", "ping", "punsubscribe", "unsubscribe"]);
    assert!(door.say(stranger, "HELLO 3\r\n").starts_with("%7"));
    door.say(stranger, "SENTINEL MASTER invented\r\n");
    assert!(door.gateway.sentinel.names.iter().eq(["mymaster"]));
}

#[test]
fn a_stranger_hears_the_announcements_and_no_published_message() {
    let (mut door, admin) = open();
    door.check(
        admin,
        "CONFIG SET sentinel-without-password yes;CONFIG SET requirepass a",
        "+OK +OK",
    );
    let [stranger, silent] = [2, 3].map(|it| door.connect_plain(it));
    door.check(stranger, &format!("SUBSCRIBE +{}", "x".repeat(64)), NOAUTH);
    door.say(stranger, "SUBSCRIBE +switch-master news\r\nPSUBSCRIBE *\r\n");
    door.check(admin, "PUBLISH news a;PUBLISH +switch-master b;PUBSUB CHANNELS", ":0 :0 *0");
    assert_eq!(door.heard(stranger), "");
    let refused =
        (0..40).filter(|it| door.say(stranger, &format!("SUBSCRIBE +{it}\r\n")).contains(NOAUTH));
    assert_eq!(refused.count(), 11);

    door.pass_millis(32_000);
    assert_eq!(door.closed, [silent]);
    door.lose(&[2], |_| Some(3));
    door.pass_millis(600);
    assert_eq!(door.messages(stranger)[..2], ["mymaster h2 6372 h3 6373"; 2]);

    door.check(admin, "CONFIG SET sentinel-without-password no", "+OK");
    door.lose(&[], |_| Some(3));
    door.pass_millis(1_100);
    assert_eq!(door.heard(stranger), "");
    assert_eq!(door.closed, [silent, stranger]);
}
