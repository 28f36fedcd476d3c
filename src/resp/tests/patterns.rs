//! Tests that long or numerous patterns and prefixes do not stall the core.

use super::*;

/// A pattern and a text that take billions of steps.
fn slow_pattern_and_text() -> [String; 2] {
    [format!("*{}b*", "a?".repeat(200_000)), "a".repeat(900_000)]
}

#[test]
fn a_subscriber_with_a_slow_pattern_is_closed_alone() {
    let (mut env, [greedy, modest, publisher]) = Harness::with_clients();
    let [pattern, channel] = slow_pattern_and_text();
    env.send(greedy, &encode(&["PSUBSCRIBE", &pattern]));
    env.send(modest, "PSUBSCRIBE a*\r\n");
    assert_eq!(env.send(publisher, &encode(&["PUBLISH", &channel, "m"])), ":1\r\n");
    assert!(env.take_replies(modest).contains("pmessage"));
    assert_eq!(env.closed, [greedy]);
}

#[test]
fn a_listing_with_a_slow_pattern_is_rejected() {
    let (mut env, [client, subscriber, _]) = Harness::with_clients();
    let [pattern, channel] = slow_pattern_and_text();
    env.send(subscriber, &encode(&["SUBSCRIBE", &channel]));
    let stars = "*".repeat(1 << 20);
    for words in [
        &["PUBSUB", "CHANNELS", &pattern][..],
        &["CONFIG", "GET", &format!("{stars}#")[2..], &format!("{stars}%")[2..], &stars],
        &["COMMAND", "LIST", "FILTERBY", "PATTERN", &stars],
    ] {
        let replies = env.send(client, &encode(words));
        assert!(replies.starts_with("-ERR") && replies.contains("takes too long"), "{replies:.99}");
    }
}

#[test]
fn a_command_is_rejected_if_its_acl_patterns_are_too_slow() {
    let (mut env, [client, _, _]) = Harness::with_clients();
    let [pattern, channel] = slow_pattern_and_text();
    let rule = format!("&{pattern}");
    env.send(client, &encode(&["ACL", "SETUSER", "u", "on", ">pw", "+@all", &rule]));
    assert_eq!(env.send(client, "AUTH u pw\r\n"), "+OK\r\n");
    let replies = env.send(client, &encode(&["PUBLISH", &channel, "m"]));
    assert!(replies.starts_with("-NOPERM") && replies.contains("take too long"), "{replies}");
}

#[test]
fn very_many_prefixes_are_tracked_unless_two_overlap() {
    let (mut env, [client, _, _]) = Harness::with_clients();
    let mut track = |prefixes: &[&str]| {
        let options = prefixes.iter().flat_map(|prefix| ["PREFIX", prefix]);
        let words: Vec<_> =
            ["CLIENT", "TRACKING", "ON", "BCAST"].into_iter().chain(options).collect();
        env.send(client, &encode(&words))
    };
    let error = track(&["z", "abc", "b", "ab", "a"]);
    assert!(error.contains("'abc' overlaps with another provided prefix 'ab'"));
    for letter in ["p", "q"] {
        let many: Vec<_> = (0..50_000).map(|number| format!("{letter}{number}:")).collect();
        assert_eq!(track(&many.iter().map(String::as_str).collect::<Vec<_>>()), "+OK\r\n");
    }
    assert!(track(&["p7:x"]).contains("'p7:x' overlaps with an existing prefix 'p7:'"));
    assert!(track(&["q"]).contains("'q' overlaps with an existing prefix 'q0:'"));
}
