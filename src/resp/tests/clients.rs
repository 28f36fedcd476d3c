//! Tests of the `CLIENT` commands.

use super::*;

#[test]
fn errors_of_client_are_those_of_redis() {
    let (mut env, client) = Harness::with_client();
    let bad_name = "-ERR Client names cannot contain spaces, newlines or special characters.";
    let bad_pause =
        "-ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP.";
    let cases = [
        ("KILL ID 0", "-ERR client-id should be greater than 0"),
        ("KILL ID 1 TYPE foo", "-ERR Unknown client type 'foo'"),
        ("KILL USER nosuch", "-ERR No such user 'nosuch'"),
        ("KILL 1.2.3.4:5", "-ERR No such client"),
        ("KILL foo", "-ERR No such client"),
        ("KILL ADDR foo", ":0"),
        ("KILL ID 7 ADDR", "-ERR syntax error"),
        ("KILL TYPE normal SKIPME foo", "-ERR syntax error"),
        ("LIST TYPE foo", "-ERR Unknown client type 'foo'"),
        ("LIST ID x", "-ERR Invalid client ID"),
        ("KILL MAXAGE -1", "-ERR maxage should be greater than 0"),
        ("KILL NOT-IDLE 1", "-ERR syntax error"),
        ("LIST NOT-DB 16", "-ERR NOT-DB number should be between 0 and 15"),
        ("LIST FLAGS Q", "-ERR Unknown flags found in the provided filter: Q"),
        ("LIST foo", "-ERR syntax error"),
        ("PAUSE x", "-ERR timeout is not an integer or out of range"),
        ("PAUSE -1", "-ERR timeout is negative"),
        ("PAUSE 1 foo", "-ERR CLIENT PAUSE mode must be WRITE or ALL"),
        ("PAUSE 1 ALL x", bad_pause),
        ("UNBLOCK 1", ":0"),
        ("UNBLOCK x", "-ERR value is not an integer or out of range"),
        ("UNBLOCK 1 foo", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
        ("GETREDIR", ":-1"),
        ("TRACKING OFF", "+OK"),
        ("TRACKING foo", "-ERR syntax error"),
        (
            "CACHING YES",
            "-ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
             OPTOUT mode enabled",
        ),
        ("NO-EVICT foo", "-ERR syntax error"),
        ("SETNAME \"a b\"", bad_name),
        ("SETINFO foo x", "-ERR Unrecognized option 'foo'"),
        ("REPLY", "-ERR wrong number of arguments for 'client|reply' command"),
    ];
    env.check_subcommands(client, "CLIENT", &cases);
    let replies = env.send(client, "CLIENT TRACKINGINFO\r\n");
    let expected =
        "*6\r\n$5\r\nflags\r\n*1\r\n$3\r\noff\r\n$8\r\nredirect\r\n:-1\r\n$8\r\nprefixes\r\n*0\r\n";
    assert_eq!(replies, expected);
}

#[test]
fn filters_choose_the_clients_that_meet_all_of_them() {
    let (mut env, [a, b, c]) = Harness::with_clients();
    env.send(a, "CLIENT SETNAME a\r\n");
    env.send(b, "CLIENT SETNAME b\r\nCLIENT SETINFO LIB-NAME py\r\nCLIENT CAPA redirect\r\n");
    env.send(c, "CLIENT SETNAME c\r\nCLIENT NO-EVICT ON\r\nCLIENT NO-TOUCH ON\r\n");
    let ids = [a, c].map(|it| env.send(it, "CLIENT ID\r\n")[1..].trim().to_owned()).join(" ");
    for (filter, expected) in [
        ("USER default DB 0", "abc"),
        ("SKIPME yes", "bc"),
        (&format!("ID {ids} NOT-NAME a"), "c"),
        (&format!("NOT-ID {ids}"), "b"),
        ("NAME a NAME b", "b"),
        ("LIB-NAME py CAPA r", "b"),
        ("NOT-CAPA r NOT-TYPE replica NOT-IP 192.0.2.1", "ac"),
        ("FLAGS Te", "c"),
        ("NOT-FLAGS eP", "abc"),
        ("FLAGS N", "ab"),
        ("IDLE 1000", ""),
    ] {
        let list = env.send(a, &format!("CLIENT LIST {filter}\r\n"));
        let names: String = list.split(' ').filter_map(|it| it.strip_prefix("name=")).collect();
        assert_eq!((&list[..1], &names[..]), ("$", expected), "{filter}");
    }
    assert_eq!(env.send(a, "CLIENT KILL NOT-LIB-NAME py\r\n"), ":1\r\n");
}

#[test]
fn client_reply_skip_applies_to_one_command() {
    let (mut env, client) = Harness::with_client();
    let skip = "CLIENT REPLY SKIP\r\n";
    let replies =
        env.send(client, &format!("{skip}{skip}ECHO a\r\nECHO b\r\n{skip}NOSUCH\r\nECHO c\r\n"));
    assert_eq!(replies, "$1\r\nb\r\n$1\r\nc\r\n");
}

#[test]
fn only_the_default_user_exists_at_first() {
    let (mut env, client) = Harness::with_client();
    let secret = "a5".repeat(32);
    let cases: &[(&str, &str)] = &[
        ("WHOAMI", "$7\r\ndefault"),
        ("USERS", "*1\r\n$7\r\ndefault"),
        ("GETUSER nobody", "$-1"),
        ("GENPASS", &format!("$64\r\n{secret}")),
        ("GENPASS 5", "$2\r\na5"),
        ("DRYRUN default GET k", "+OK"),
        ("DRYRUN default GET", "-ERR wrong number of arguments for 'get' command"),
        ("DRYRUN me GET k", "-ERR User 'me' not found"),
        ("CAT nosuch", "-ERR Unknown category 'nosuch'"),
        ("LOG", "*0"),
        ("SETUSER x", "+OK"),
    ];
    env.check_subcommands(client, "ACL", cases);
    let inside = env.send(client, "ACL CAT dangerous\r\n");
    assert!(inside.contains("client|kill") && !inside.contains("client|id"), "{inside}");
}

/// Nodes may have different addresses inside and outside a network.
#[test]
fn advertised_addresses_follow_the_clients_listener() {
    let mut env = Harness::new(Faults::default());
    let mut view = view_with_a_leader_per_node();
    for (node, known) in &mut view.nodes {
        // Node 3 has only one address.
        known.resp_address = Some(match node.0 {
            3 => "in3:1".to_owned(),
            number => format!("in{number}:1,out{number}:2"),
        });
    }
    env.gateway.update_topology(view);
    for (client, to, names) in [
        (1, "127.0.0.1:5000", ["in1", "in2", "in3"]),
        (2, "10.0.0.7:6380", ["out1", "out2", "in3"]),
        (3, "10.0.0.7:9", ["in1", "in2", "in3"]),
    ] {
        let (client, to) = (ConnectionId(client), to.parse().expect("an address"));
        env.gateway.on_connect(client, ("127.0.0.1:1".parse().unwrap(), to), 0, env.now);
        for command in ["SLOTS", "SHARDS", "NODES"] {
            let replies = env.send(client, &format!("CLUSTER {command}\r\n"));
            assert!(names.iter().all(|name| replies.contains(name)), "{to}: {replies}");
        }
        let moved = env.send(client, "GET bar\r\nGET hello\r\nGET foo\r\n");
        assert!(moved.contains(&format!(" {}:", names[2])), "{to}: {moved}");
    }
}
