//! Clients that keep copies of values: what they may wish, and what may cross on its way.

use sunstar_base::{Change, GroupId, Index};

use super::Door;
use super::cores::Node;

fn key(key: &[u8]) -> Change {
    Change::Key { key: key.to_vec(), by: None }
}

fn groups(is_told: bool) -> Vec<Change> {
    (1..=3).map(|group| Change::Group { group: GroupId(group), is_told }).collect()
}

fn told(key: &str) -> String {
    format!(">2\r\n$10\r\ninvalidate\r\n*1\r\n${}\r\n{key}\r\n", key.len())
}

const ALL: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// Lets a reactor's turn end in which this changed.
fn change(door: &mut Door, changes: Vec<Change>) {
    door.gateway.changed(changes);
    door.gateway.end_turn();
    door.pump();
}

#[test]
fn errors_of_tracking_are_those_of_redis() {
    let (mut door, client) = Door::with_client();
    assert!(door.say(client, "HELLO 3\r\n").starts_with('%'));
    let switch = |what: &str| {
        format!(
            "-ERR You can't switch {what} before disabling tracking for this client, and then \
             re-enabling it with a different mode."
        )
    };
    let overlap = "Prefixes for a single client must not overlap.";
    for (said, heard) in [
        ("TRACKING maybe", "-ERR syntax error".to_owned()),
        ("TRACKING ON foo", "-ERR syntax error".to_owned()),
        ("TRACKING ON PREFIX", "-ERR syntax error".to_owned()),
        ("TRACKING ON PREFIX a", "-ERR PREFIX option requires BCAST mode to be enabled".to_owned()),
        (
            "TRACKING ON BCAST OPTIN",
            "-ERR OPTIN and OPTOUT are not compatible with BCAST".to_owned(),
        ),
        (
            "TRACKING ON OPTOUT OPTIN",
            "-ERR You can't specify both OPTIN mode and OPTOUT mode".to_owned(),
        ),
        (
            "TRACKING ON BCAST PREFIX ab PREFIX a",
            format!("-ERR Prefix 'ab' overlaps with another provided prefix 'a'. {overlap}"),
        ),
        ("GETREDIR", ":-1".to_owned()),
        ("TRACKING ON BCAST PREFIX b PREFIX a NOLOOP", "+OK".to_owned()),
        ("GETREDIR", ":0".to_owned()),
        (
            "TRACKING ON BCAST PREFIX ab",
            format!("-ERR Prefix 'ab' overlaps with an existing prefix 'a'. {overlap}"),
        ),
        ("TRACKING ON", switch("BCAST mode on/off")),
        ("TRACKING OFF", "+OK".to_owned()),
        ("TRACKING ON OPTIN", "+OK".to_owned()),
        ("TRACKING ON OPTOUT", switch("OPTIN/OPTOUT mode")),
        ("CACHING maybe", "-ERR syntax error".to_owned()),
        (
            "CACHING NO",
            "-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."
                .to_owned(),
        ),
        ("CACHING YES", "+OK".to_owned()),
    ] {
        let reply = door.say(client, &format!("CLIENT {said}\r\n"));
        assert_eq!(reply, format!("{heard}\r\n"), "{said}");
    }
    let heard = door.say(client, "CLIENT TRACKINGINFO\r\n");
    let flags = "%3\r\n$5\r\nflags\r\n~3\r\n$2\r\non\r\n$5\r\noptin\r\n$11\r\ncaching-yes\r\n";
    assert_eq!(heard, format!("{flags}$8\r\nredirect\r\n:0\r\n$8\r\nprefixes\r\n*0\r\n"));
    let list = door.say(client, "CLIENT LIST\r\n");
    assert!(list.contains(" flags=t ") && list.contains(" redir=0 resp=3 "), "{list}");
    let info = door.say(client, "INFO clients\r\n");
    assert!(info.contains("tracking_clients:1\r\n"), "{info}");
}

/// Nobody knows whether the reply is from before the change or from after it.
#[test]
fn what_changes_while_it_is_read_is_told_behind_the_reply() {
    let (mut door, client) = Door::with_client();
    door.say(client, "HELLO 3\r\nCLIENT TRACKING ON\r\n");
    change(&mut door, groups(true));
    assert_eq!(door.say(client, "GET a\r\nGET b\r\n"), "_\r\n_\r\n");
    for (changed, at_once, behind) in [
        (vec![key(b"a"), key(b"b")], told("b"), told("a")),
        (vec![Change::Any], ALL.to_owned(), ALL.to_owned()),
    ] {
        door.is_cut = true;
        assert_eq!(door.say(client, "GET a\r\n"), "");
        change(&mut door, changed);
        assert_eq!(door.heard(client), at_once);
        door.mend();
        assert_eq!(door.heard(client), format!("_\r\n{behind}"));
        change(&mut door, vec![key(b"a")]);
        assert_eq!(door.heard(client), "", "it has no copy");
        assert_eq!(door.say(client, "GET b\r\n"), "_\r\n");
    }
}

#[test]
fn what_is_read_where_nothing_is_heard_of_changes_is_not_to_be_kept() {
    let (mut door, client) = Door::with_client();
    door.say(client, "HELLO 3\r\nCLIENT TRACKING ON\r\n");
    assert_eq!(door.say(client, "GET a\r\n"), format!("_\r\n{}", told("a")));
    change(&mut door, groups(true));
    assert_eq!(door.heard(client), "", "there is nothing to forget");
    assert_eq!(door.say(client, "GET a\r\n"), "_\r\n");
    change(&mut door, groups(false));
    assert_eq!(door.heard(client), ALL);
    assert_eq!(door.say(client, "GET a\r\n"), format!("_\r\n{}", told("a")));
}

#[test]
fn what_changes_on_one_core_is_told_to_the_clients_of_all() {
    let mut node = Node::new(3);
    let clients = [0, 1, 2].map(|core| node.doors[core].connect(7));
    for core in [0, 1] {
        let heard = node.say(core, clients[core], "HELLO 3\r\nCLIENT TRACKING ON\r\n");
        assert!(heard.ends_with("+OK\r\n"), "{heard}");
    }
    let tell = |node: &mut Node, changes: Vec<Change>| {
        node.doors[2].gateway.changed(changes);
        node.settle();
        node.doors.iter_mut().for_each(|door| door.gateway.end_turn());
        node.settle();
        [0, 1, 2].map(|core| node.doors[core].heard(clients[core]))
    };
    assert_eq!(tell(&mut node, groups(true)), ["", "", ""]);
    for core in [0, 1, 2] {
        node.say(core, clients[core], "GET a\r\n");
    }
    let by = Some((GroupId(1), Index(1), 0));
    let changes = vec![Change::Key { key: b"a".to_vec(), by }];
    assert_eq!(tell(&mut node, changes), [told("a"), told("a"), String::new()]);
    // Who keeps no copies any more hears nothing, and neither does its core.
    node.say(0, clients[0], "GET a\r\nRESET\r\n");
    node.say(1, clients[1], "GET a\r\n");
    assert_eq!(tell(&mut node, vec![key(b"a")]), [String::new(), told("a"), String::new()]);
    node.doors[2].gateway.changed(vec![key(b"a")]);
    node.doors[2].pump();
    assert_eq!(node.doors[2].letters.len(), 1, "for core 1");
}
