//! Tests of long commands and replies: size limits, the pool's long part, and the bytes copied per event-loop turn.

use super::*;
use crate::protocol::OOM_ERROR;

const VALUE_REFUSED: &str = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
const EXECABORT_REPLY: &str = "-EXECABORT Transaction discarded because of previous errors.\r\n";

impl Harness {
    /// Like `send`, but delivers the text in chunks, as a socket would.
    fn send_in_chunks(&mut self, client: ConnectionId, text: &str) -> String {
        let pieces = text.as_bytes().chunks(99_991);
        pieces.map(|piece| self.send(client, str::from_utf8(piece).expect("text"))).collect()
    }

    /// Leaves this core only `bytes` of the pool's long part.
    pub(super) fn set_free_budget(&mut self, bytes: usize) {
        self.gateway.sync_memory_usage(self.gateway.cx.pool.long_bytes_max() - bytes);
    }
}

/// An oversized command is skipped to its end, however it is chunked, so that the next command is parsed.
#[test]
fn a_value_above_the_limit_is_refused_and_the_connection_goes_on() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "CONFIG SET proto-max-bulk-len 1mb\r\n"), "+OK\r\n");
    let set = encode(&["SET", "k", &"x".repeat(MIB + 1)]);
    let replies = env.send(client, &format!("INCR n\r\n{set}INCR n\r\n"));
    assert_eq!(replies, format!(":1\r\n{VALUE_REFUSED}:2\r\n"));
    let replies = env.send_in_chunks(client, &format!("{set}GET k\r\n"));
    assert_eq!(replies, format!("{VALUE_REFUSED}$-1\r\n"));
    let replies = env.send(client, &format!("MULTI\r\n{set}EXEC\r\n"));
    assert_eq!(replies, format!("+OK\r\n{VALUE_REFUSED}{EXECABORT_REPLY}"));
    assert_eq!(env.closed, []);
    let replies = env.send(client, "*2\r\n$3\r\nGET\r\n$1073741825\r\n");
    assert_eq!(replies, "-ERR Protocol error: invalid bulk length\r\n", "more than any command");
    assert_eq!(env.closed, [client]);
}

#[test]
fn a_length_is_refused_before_its_bytes_come() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "*2\r\n$4\r\nECHO\r\n$536870913\r\n"), VALUE_REFUSED);
    let other = env.connect(2);
    assert_eq!(env.send(other, "*2\r\n$4\r\nECHO\r\n$500000000\r\nabc"), "");
    assert!(env.gateway.cx.pool.used(Part::Long) < 100, "only what has arrived counts");
    env.set_free_budget(100 * MIB);
    let third = env.connect(3);
    assert_eq!(env.send(third, "*2\r\n$4\r\nECHO\r\n$200000000\r\n"), format!("-{OOM_ERROR}\r\n"));
    assert_eq!(env.closed, []);
}

#[test]
fn a_command_or_transaction_above_the_limit_is_refused() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "CONFIG SET client-query-buffer-limit 2mb\r\n"), "+OK\r\n");
    let value = "x".repeat(1_000_000);
    let push = encode(&["RPUSH", "k", &value, &value, &value]) + "PING\r\n";
    let refused =
        "-ERR command exceeds maximum allowed size (client-query-buffer-limit)\r\n+PONG\r\n";
    assert_eq!(env.send(client, &push), refused);
    assert_eq!(env.send_in_chunks(client, &push), refused);
    let sets = encode(&["SET", "k", &value]).repeat(3);
    let replies = env.send_in_chunks(client, &format!("MULTI\r\n{sets}EXEC\r\n"));
    let refused = "-ERR the transaction is too large (client-query-buffer-limit)\r\n";
    assert_eq!(replies, format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n{refused}{EXECABORT_REPLY}"));
    assert_eq!(env.gateway.cx.pool.used(Part::Long), 0);
}

/// One of them is asked to wait, but what was received before its socket is paused still arrives.
#[test]
fn of_two_commands_that_outgrow_the_budget_one_is_refused() {
    let (mut env, [one, other]) = Harness::with_clients();
    env.set_free_budget(5 * MIB);
    let text = "x".repeat(3 * MIB);
    for piece in encode(&["ECHO", &text]).as_bytes().chunks(100_000) {
        for client in [one, other] {
            env.gateway.on_input(client, piece, env.now);
            env.drain_outputs();
        }
    }
    env.run_until_idle();
    let mut replies = [one, other].map(|client| env.take_replies(client));
    replies.sort();
    assert!(
        replies == [bulk(&text), format!("-{OOM_ERROR}\r\n")],
        "they differ, and are too long to show"
    );
    assert_eq!(env.gateway.cx.pool.used(Part::Long), 0);
}

#[test]
fn a_stalled_long_command_is_closed_when_memory_is_needed() {
    for is_wanted_elsewhere in [false, true] {
        let (mut env, [stalled, other]) = Harness::with_clients();
        env.set_free_budget(5 * MIB);
        let echo = encode(&["ECHO", &"x".repeat(4 * MIB)]);
        env.send_in_chunks(stalled, &echo[..3 * MIB]);
        env.advance_millis(60_000);
        assert!(env.closed.is_empty(), "it is in nobody's way");
        if is_wanted_elsewhere {
            env.gateway.sync_memory_shortage(true);
        } else {
            assert_eq!(env.send_in_chunks(other, &echo), format!("-{OOM_ERROR}\r\n"));
        }
        env.advance_millis(1_000);
        assert_eq!(env.closed, [stalled]);
        assert!(env.send_in_chunks(other, &echo).starts_with('$'));
    }
}

#[test]
fn size_settings_have_the_ranges_and_errors_of_redis() {
    let (mut env, client) = Harness::with_client();
    let replies = env.send(client, "CONFIG GET proto-max-bulk-len client-query-buffer-limit\r\n");
    assert!(replies.contains("\n536870912\r") && replies.contains("\n1073741824\r"), "{replies}");
    for (value, words) in
        [("1k", "between 1048576 and"), ("513mb", "and 536870912"), ("x", "a memory value")]
    {
        env.check_contains(client, &format!("CONFIG SET proto-max-bulk-len {value}\r\n"), words);
    }
}

#[test]
fn commands_that_carry_no_data_take_no_long_arguments() {
    let (mut env, client) = Harness::with_client();
    let long = "x".repeat(MIB + 1);
    for (words, error) in [
        (["CLIENT", "SETNAME", &long], "-ERR the arguments are too long"),
        (["EVAL", &long, "0"], "-ERR the script is too long"),
        (["SET", &long, "v"], "-ERR the key has 1048577 bytes: 61440 at most"),
    ] {
        env.assert_reply_prefix(client, &encode(&words), error);
    }
}

#[test]
fn a_long_reply_is_sent_in_chunks_as_the_client_reads() {
    let (mut env, client) = Harness::with_client();
    let text = "0123456789".repeat(MIB / 2);
    let input = encode(&["ECHO", &text]) + "PING\r\nQUIT\r\n";
    env.gateway.on_input(client, input.as_bytes(), env.now);
    env.drain_outputs();
    let mut replies = env.take_replies(client);
    assert!((1..=MIB).contains(&replies.len()), "{} bytes in one turn", replies.len());
    env.unread_bytes.insert(client, 0);
    env.run_until_idle();
    replies += &env.take_replies(client);
    assert!(replies.len() <= 2 * MIB && env.closed.is_empty(), "{} bytes", replies.len());
    assert!(
        replies + &env.read_all(client) == bulk(&text) + "+PONG\r\n+OK\r\n",
        "they differ, and are too long to show"
    );
    assert_eq!((env.closed.len(), env.gateway.cx.pool.used(Part::Long)), (1, 0));
}

#[test]
fn monitor_and_slow_log_truncate_a_long_command() {
    let (mut env, [client, monitor]) = Harness::with_clients();
    env.send(monitor, "CONFIG SET slowlog-log-slower-than 0\r\nMONITOR\r\n");
    env.send(client, &encode(&["ECHO", &"x".repeat(3 * MIB)]));
    let line = env.take_replies(monitor);
    assert!(line.len() < 2 * MIB && line.ends_with("x... (2031621 more bytes)\"\r\n"));
    env.check_contains(client, "SLOWLOG GET 1\r\n", "x... (3145600 more bytes)");
}
