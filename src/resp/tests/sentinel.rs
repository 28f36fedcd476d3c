//! Tests of one node's Sentinel replies and announcements. `tests/reactor` covers several nodes.

use sunstar_wire::pubsub::Request;

use super::access::commands_needing_login;
use super::*;

const NOAUTH: &str = "-NOAUTH Authentication required.";

impl Harness {
    /// The messages that a client has got, without their framing.
    fn take_messages(&mut self, client: ConnectionId) -> Vec<String> {
        self.take_replies(client).lines().filter(|it| it.contains(' ')).map(str::to_owned).collect()
    }

    /// The values of a field in the reply to a command.
    fn field_values(&mut self, client: ConnectionId, command: &str, field: &str) -> Vec<String> {
        let reply = self.send(client, &format!("{command}\r\n"));
        let words: Vec<_> = reply.lines().filter(|it| !it.starts_with(['*', '$'])).collect();
        words.chunks(2).filter(|it| it[0] == field).map(|it| it[1].to_owned()).collect()
    }
}

/// Returns a gateway and a plain client, with node 2 leading every group.
fn harness_with_client() -> (Harness, ConnectionId) {
    let mut env = Harness::new(Faults::default());
    let client = env.connect_plain(1);
    env.set_nodes_down(&[], |_| Some(2));
    env.pass_millis(600);
    (env, client)
}

#[test]
fn an_unqueried_sentinel_announces_failure_and_recovery() {
    let (mut env, client) = harness_with_client();
    let [by_pattern, to_all] = [2, 3].map(|it| env.connect_plain(it));
    env.send(client, "SUBSCRIBE +switch-master\r\n");
    env.send(by_pattern, "PSUBSCRIBE [-+]sdown\r\n");
    env.send(to_all, "PSUBSCRIBE *\r\n");
    env.set_nodes_down(&[2], |_| None);
    env.pass_millis(1_000);
    assert_eq!(env.take_replies(client), "", "the election is waited for");
    env.set_nodes_down(&[2], |_| Some(3));
    env.pass_millis(600);
    assert_eq!(env.take_messages(client), ["mymaster h2 6372 h3 6373"]);
    assert_eq!(env.take_messages(by_pattern), ["slave h2:6372 h2 6372 @ mymaster h3 6373"]);
    assert_eq!(env.take_replies(to_all), "", "nobody uses Sentinel");

    env.serve(Request::Command(0, b"SENTINEL ASKED FOR mymaster\r\n"));
    env.set_nodes_down(&[], |_| Some(3));
    env.pass_millis(600);
    assert_eq!(env.take_replies(client), "");
    assert!(env.take_replies(by_pattern).contains("\r\n-sdown\r\n"));
    assert_eq!(env.take_messages(to_all), ["slave h2:6372 h2 6372 @ mymaster h3 6373"]);
}

#[test]
fn failover_is_announced_even_while_most_keys_have_no_leader() {
    let (mut env, client) = harness_with_client();
    env.send(client, "SUBSCRIBE +switch-master\r\n");
    env.set_nodes_down(&[2], |group| (group == 3).then_some(3));
    let mut view = env.gateway.topology().clone();
    for lost in &mut Rc::make_mut(&mut view.map).groups[..2] {
        lost.members = vec![NodeId(2)];
    }
    env.gateway.update_topology(view);
    env.pass_millis(4_000);
    assert_eq!(env.take_messages(client), ["mymaster h2 6372 h1 6371"]);
}

#[test]
fn a_mere_election_and_a_time_in_the_minority_are_not_announced() {
    let (mut env, client) = harness_with_client();
    env.send(client, "SUBSCRIBE +switch-master +sdown -sdown\r\n");
    for (down, leader, millis) in [
        (&[][..], Some(3), 1_000),
        (&[3], Some(2), 200),
        (&[2, 3], None, 2_000),
        (&[3], Some(2), 200),
        (&[], Some(2), 1_000),
    ] {
        env.set_nodes_down(down, |_| leader);
        env.pass_millis(millis);
    }
    assert_eq!(env.take_replies(client), "");
}

#[test]
fn the_replicas_are_the_other_nodes() {
    let (mut env, client) = harness_with_client();
    env.set_nodes_down(&[3], |_| Some(2));
    for command in ["SENTINEL REPLICAS a", "SENTINEL SLAVES a"] {
        let mut values = |field| env.field_values(client, command, field);
        assert_eq!(values("name"), ["h1:6371", "h3:6373"]);
        assert_eq!(values("flags"), ["slave", "s_down,slave,disconnected"]);
        assert_eq!(values("master-link-status"), ["ok", "err"]);
        assert_eq!(values("master-port"), ["6372"; 2]);
    }
    assert_eq!(env.field_values(client, "SENTINEL MASTER a", "num-slaves"), ["2"]);
}

#[test]
fn with_replica_role_one_master_is_reported_and_announced() {
    let (mut env, client) = harness_with_client();
    let (listener, for_cluster) = (env.connect_plain(2), env.connect(3));
    env.send(listener, "SUBSCRIBE +switch-master\r\n");
    let cluster_role = env.send(for_cluster, "ROLE\r\n");
    env.check(client, "ROLE;CONFIG SET sentinel-replica-role yes", "*3 master :0 *0 +OK");
    env.check(client, "ROLE;SET k 1", "*5 slave h2 :6372 connected :0 +OK");
    let reply = env.send(client, "INFO replication\r\nHELLO 2\r\n");
    assert!(reply.contains("role:slave\r\nmaster_host:h2\r\nmaster_port:6372\r\n"), "{reply}");
    assert!(reply.contains("role\r\n$7\r\nreplica"), "{reply}");
    assert_eq!(env.send(for_cluster, "ROLE\r\n"), cluster_role);

    env.set_nodes_down(&[], |_| Some(1));
    env.pass_millis(600);
    env.check(client, "ROLE", "*3 master :0 *0");
    assert_eq!(env.take_messages(listener), ["mymaster h2 6372 h1 6371"]);
}

#[test]
fn the_mode_is_sentinel_on_a_connection_that_uses_nothing_else() {
    let (mut env, _) = harness_with_client();
    for (number, (commands, mode)) in (2..).zip([
        ("HELLO 2;SENTINEL MASTERS;INFO replication", "sentinel"),
        ("CLIENT SETNAME a;CONFIG GET timeout;SENTINEL MASTERS", "standalone"),
        ("SENTINEL MASTERS;GET k", "standalone"),
        ("PING", "standalone"),
    ]) {
        let client = env.connect_plain(number);
        let reply = env.send(client, &format!("{commands};INFO server;").replace(';', "\r\n"));
        assert!(reply.contains(&format!("redis_mode:{mode}\r\n")), "{commands}: {reply}");
    }
}

#[test]
fn sentinel_without_password_allows_only_discovery() {
    let (mut env, admin) = harness_with_client();
    env.check(admin, "CONFIG SET requirepass secret;ACL SETUSER app on nopass", "+OK +OK");
    let [anonymous, user] = [2, 3].map(|it| env.connect_plain(it));
    let query = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
    env.check(anonymous, query, NOAUTH);
    env.check(admin, "CONFIG SET sentinel-without-password yes", "+OK");
    env.check(anonymous, query, "*2 h2 6372");
    env.check(user, &format!("AUTH app any;{query}"), "+OK *2 h2 6372");
    env.assert_reply_prefix(user, "SUBSCRIBE +switch-master\r\n", "-NOPERM");

    let mut open: Vec<_> = commands_needing_login()
        .filter(|(_, line)| !env.send(anonymous, line).starts_with(NOAUTH))
        .map(|(name, _)| name)
        .collect();
    open.retain(|name| !name.starts_with("sentinel|"));
    open.sort_unstable();
    assert_eq!(open, ["client|setinfo", "client|setname", "ping", "punsubscribe", "unsubscribe"]);
    env.assert_reply_prefix(anonymous, "HELLO 3\r\n", "%7");
    env.send(anonymous, "SENTINEL MASTER invented\r\n");
    assert!(env.gateway.sentinel.master_names.iter().eq(["mymaster"]));
}

#[test]
fn an_unauthenticated_subscriber_gets_only_announcements() {
    let (mut env, admin) = harness_with_client();
    let commands = "CONFIG SET sentinel-without-password yes;CONFIG SET requirepass a";
    env.check(admin, commands, "+OK +OK");
    let [anonymous, silent] = [2, 3].map(|it| env.connect_plain(it));
    env.check(anonymous, &format!("SUBSCRIBE +{}", "x".repeat(64)), NOAUTH);
    env.send(anonymous, "SUBSCRIBE +switch-master news\r\nPSUBSCRIBE *\r\n");
    env.check(admin, "PUBLISH news a;PUBLISH +switch-master b;PUBSUB CHANNELS", ":0 :0 *0");
    assert_eq!(env.take_replies(anonymous), "");
    let refused =
        (0..40).filter(|it| env.send(anonymous, &format!("SUBSCRIBE +{it}\r\n")).contains(NOAUTH));
    assert_eq!(refused.count(), 11);

    env.pass_millis(32_000);
    assert_eq!(env.closed, [silent]);
    env.set_nodes_down(&[2], |_| Some(3));
    env.pass_millis(600);
    assert_eq!(env.take_messages(anonymous)[..2], ["mymaster h2 6372 h3 6373"; 2]);

    env.check(admin, "CONFIG SET sentinel-without-password no", "+OK");
    env.set_nodes_down(&[], |_| Some(3));
    env.pass_millis(1_100);
    assert_eq!(env.take_replies(anonymous), "");
    assert_eq!(env.closed, [silent, anonymous]);
}
