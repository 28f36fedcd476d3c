//! Tests of client-side caching: the options of `CLIENT TRACKING`, and races between reads and invalidations.

use sunstar_base::{Change, GroupId, Index};

use super::Harness;
use super::cores::Node;

fn key_change(key: &[u8]) -> Change {
    Change::Key { key: key.to_vec(), by: None }
}

fn group_tracking_changes(is_told: bool) -> Vec<Change> {
    (1..=3).map(|group| Change::Group { group: GroupId(group), is_told }).collect()
}

fn invalidation(key: &str) -> String {
    format!(">2\r\n$10\r\ninvalidate\r\n*1\r\n${}\r\n{key}\r\n", key.len())
}

const INVALIDATE_ALL: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// Reports `changes` to the gateway, and ends the event-loop turn.
fn report_changes(env: &mut Harness, changes: Vec<Change>) {
    env.gateway.on_keys_changed(changes);
    env.gateway.end_turn();
    env.drain_outputs();
}

#[test]
fn errors_of_tracking_are_those_of_redis() {
    let (mut env, client) = Harness::with_client();
    assert!(env.send(client, "HELLO 3\r\n").starts_with('%'));
    let switch = |what: &str| {
        format!(
            "-ERR You can't switch {what} before disabling tracking for this client, and then \
             re-enabling it with a different mode."
        )
    };
    let overlap = "Prefixes for a single client must not overlap.";
    let overlaps_with =
        |which: &str| format!("-ERR Prefix 'ab' overlaps with {which} prefix 'a'. {overlap}");
    let no_optout = "-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";
    let cases: &[(&str, &str)] = &[
        ("TRACKING maybe", "-ERR syntax error"),
        ("TRACKING ON foo", "-ERR syntax error"),
        ("TRACKING ON PREFIX", "-ERR syntax error"),
        ("TRACKING ON PREFIX a", "-ERR PREFIX option requires BCAST mode to be enabled"),
        ("TRACKING ON BCAST OPTIN", "-ERR OPTIN and OPTOUT are not compatible with BCAST"),
        ("TRACKING ON OPTOUT OPTIN", "-ERR You can't specify both OPTIN mode and OPTOUT mode"),
        ("TRACKING ON BCAST PREFIX ab PREFIX a", &overlaps_with("another provided")),
        ("GETREDIR", ":-1"),
        ("TRACKING ON BCAST PREFIX b PREFIX a NOLOOP", "+OK"),
        ("GETREDIR", ":0"),
        ("TRACKING ON BCAST PREFIX ab", &overlaps_with("an existing")),
        ("TRACKING ON", &switch("BCAST mode on/off")),
        ("TRACKING OFF", "+OK"),
        ("TRACKING ON OPTIN", "+OK"),
        ("TRACKING ON OPTOUT", &switch("OPTIN/OPTOUT mode")),
        ("CACHING maybe", "-ERR syntax error"),
        ("CACHING NO", no_optout),
        ("CACHING YES", "+OK"),
    ];
    env.check_subcommands(client, "CLIENT", cases);
    let replies = env.send(client, "CLIENT TRACKINGINFO\r\n");
    let flags = "%3\r\n$5\r\nflags\r\n~3\r\n$2\r\non\r\n$5\r\noptin\r\n$11\r\ncaching-yes\r\n";
    assert_eq!(replies, format!("{flags}$8\r\nredirect\r\n:0\r\n$8\r\nprefixes\r\n*0\r\n"));
    let list = env.send(client, "CLIENT LIST\r\n");
    assert!(list.contains(" flags=t ") && list.contains(" redir=0 resp=3 "), "{list}");
    env.check_contains(client, "INFO clients\r\n", "tracking_clients:1\r\n");
}

/// The reply may hold the old value, so the invalidation must follow it, or the client would cache stale data.
#[test]
fn a_key_changed_during_a_read_is_invalidated_after_the_reply() {
    let (mut env, client) = Harness::with_client();
    env.send(client, "HELLO 3\r\nCLIENT TRACKING ON\r\n");
    report_changes(&mut env, group_tracking_changes(true));
    assert_eq!(env.send(client, "GET a\r\nGET b\r\n"), "_\r\n_\r\n");
    for (changed, at_once, behind) in [
        (vec![key_change(b"a"), key_change(b"b")], invalidation("b"), invalidation("a")),
        (vec![Change::Any], INVALIDATE_ALL.to_owned(), INVALIDATE_ALL.to_owned()),
    ] {
        env.is_partitioned = true;
        assert_eq!(env.send(client, "GET a\r\n"), "");
        report_changes(&mut env, changed);
        assert_eq!(env.take_replies(client), at_once);
        env.heal_partition();
        assert_eq!(env.take_replies(client), format!("_\r\n{behind}"));
        report_changes(&mut env, vec![key_change(b"a")]);
        assert_eq!(env.take_replies(client), "", "it has no copy");
        assert_eq!(env.send(client, "GET b\r\n"), "_\r\n");
    }
}

#[test]
fn reads_from_groups_without_change_reports_are_invalidated() {
    let (mut env, client) = Harness::with_client();
    env.send(client, "HELLO 3\r\nCLIENT TRACKING ON\r\n");
    assert_eq!(env.send(client, "GET a\r\n"), format!("_\r\n{}", invalidation("a")));
    report_changes(&mut env, group_tracking_changes(true));
    assert_eq!(env.take_replies(client), "", "there is nothing to forget");
    assert_eq!(env.send(client, "GET a\r\n"), "_\r\n");
    report_changes(&mut env, group_tracking_changes(false));
    assert_eq!(env.take_replies(client), INVALIDATE_ALL);
    assert_eq!(env.send(client, "GET a\r\n"), format!("_\r\n{}", invalidation("a")));
}

#[test]
fn a_change_on_one_core_invalidates_on_all_cores() {
    let mut node = Node::new(3);
    let clients = [0, 1, 2].map(|core| node.cores[core].connect(7));
    for core in [0, 1] {
        let replies = node.send(core, clients[core], "HELLO 3\r\nCLIENT TRACKING ON\r\n");
        assert!(replies.ends_with("+OK\r\n"), "{replies}");
    }
    let report = |node: &mut Node, changes: Vec<Change>| {
        node.cores[2].gateway.on_keys_changed(changes);
        node.run_until_idle();
        node.cores.iter_mut().for_each(|env| env.gateway.end_turn());
        node.run_until_idle();
        [0, 1, 2].map(|core| node.cores[core].take_replies(clients[core]))
    };
    assert_eq!(report(&mut node, group_tracking_changes(true)), ["", "", ""]);
    for core in [0, 1, 2] {
        node.send(core, clients[core], "GET a\r\n");
    }
    let by = Some((GroupId(1), Index(1), 0));
    let changes = vec![Change::Key { key: b"a".to_vec(), by }];
    assert_eq!(report(&mut node, changes), [invalidation("a"), invalidation("a"), String::new()]);
    // A client that has stopped tracking gets no invalidations, and neither does its core.
    node.send(0, clients[0], "GET a\r\nRESET\r\n");
    node.send(1, clients[1], "GET a\r\n");
    assert_eq!(report(&mut node, vec![key_change(b"a")]), ["", &invalidation("a"), ""]);
    node.cores[2].gateway.on_keys_changed(vec![key_change(b"a")]);
    node.cores[2].drain_outputs();
    assert_eq!(node.cores[2].core_messages.len(), 1, "for core 1");
}
