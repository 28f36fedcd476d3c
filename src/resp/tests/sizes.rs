//! Tests of long commands and replies: size limits, the memory budget, and the bytes copied per event-loop turn.

use sunstar_base::ClusterVersion;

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

    /// Leaves this core only `bytes` of the memory budget.
    pub(super) fn limit_budget(&mut self, bytes: usize) {
        self.gateway.sync_budget(self.gateway.cx.budget.limit - bytes);
    }
}

/// An oversized command is skipped to its end, however it is chunked, so that the next command is parsed.
#[test]
fn a_value_above_the_limit_is_refused_and_the_connection_goes_on() {
    let (mut door, client) = Harness::with_client();
    assert_eq!(door.send(client, "CONFIG SET proto-max-bulk-len 1mb\r\n"), "+OK\r\n");
    let set = encode(&["SET", "k", &"x".repeat(MIB + 1)]);
    let heard = door.send(client, &format!("INCR n\r\n{set}INCR n\r\n"));
    assert_eq!(heard, format!(":1\r\n{VALUE_REFUSED}:2\r\n"));
    let heard = door.send_in_chunks(client, &format!("{set}GET k\r\n"));
    assert_eq!(heard, format!("{VALUE_REFUSED}$-1\r\n"));
    let heard = door.send(client, &format!("MULTI\r\n{set}EXEC\r\n"));
    assert_eq!(heard, format!("+OK\r\n{VALUE_REFUSED}{EXECABORT_REPLY}"));
    assert!(door.closed.is_empty());
    let heard = door.send(client, "*2\r\n$3\r\nGET\r\n$1073741825\r\n");
    assert_eq!(heard, "-ERR Protocol error: invalid bulk length\r\n", "more than any command");
    assert_eq!(door.closed, [client]);
}

#[test]
fn a_length_is_refused_before_its_bytes_come() {
    let (mut door, client) = Harness::with_client();
    assert_eq!(door.send(client, "*2\r\n$4\r\nECHO\r\n$536870913\r\n"), VALUE_REFUSED);
    let other = door.connect(2);
    assert_eq!(door.send(other, "*2\r\n$4\r\nECHO\r\n$500000000\r\nabc"), "");
    assert!(door.gateway.cx.budget.used() < 100, "only what has arrived counts");
    door.limit_budget(100 * MIB);
    let third = door.connect(3);
    assert_eq!(door.send(third, "*2\r\n$4\r\nECHO\r\n$200000000\r\n"), format!("-{OOM_ERROR}\r\n"));
    assert!(door.closed.is_empty());
}

#[test]
fn a_command_or_transaction_above_the_limit_is_refused() {
    let (mut door, client) = Harness::with_client();
    assert_eq!(door.send(client, "CONFIG SET client-query-buffer-limit 2mb\r\n"), "+OK\r\n");
    let value = "x".repeat(1_000_000);
    let push = encode(&["RPUSH", "k", &value, &value, &value]) + "PING\r\n";
    let refused =
        "-ERR command exceeds maximum allowed size (client-query-buffer-limit)\r\n+PONG\r\n";
    assert_eq!(door.send(client, &push), refused);
    assert_eq!(door.send_in_chunks(client, &push), refused);
    let sets = encode(&["SET", "k", &value]).repeat(3);
    let heard = door.send_in_chunks(client, &format!("MULTI\r\n{sets}EXEC\r\n"));
    let refused = "-ERR the transaction is too large (client-query-buffer-limit)\r\n";
    assert_eq!(heard, format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n{refused}{EXECABORT_REPLY}"));
    assert_eq!(door.gateway.cx.budget.used(), 0);
}

#[test]
fn of_two_commands_that_outgrow_the_budget_one_is_refused() {
    let (mut door, [one, other]) = Harness::with_clients();
    door.limit_budget(5 * MIB);
    let text = "x".repeat(3 * MIB);
    let (echo, mut heard) = (encode(&["ECHO", &text]), [String::new(), String::new()]);
    for piece in echo.as_bytes().chunks(100_000) {
        for (client, heard) in [one, other].into_iter().zip(&mut heard) {
            *heard += &door.send(client, str::from_utf8(piece).expect("text"));
        }
    }
    heard.sort();
    assert!(heard == [bulk(&text), format!("-{OOM_ERROR}\r\n")]);
    assert_eq!(door.gateway.cx.budget.used(), 0);
}

#[test]
fn a_stalled_long_command_is_closed_when_memory_is_needed() {
    for is_wanted_elsewhere in [false, true] {
        let (mut door, [stalled, other]) = Harness::with_clients();
        door.limit_budget(5 * MIB);
        let echo = encode(&["ECHO", &"x".repeat(4 * MIB)]);
        door.send_in_chunks(stalled, &echo[..3 * MIB]);
        door.advance_millis(60_000);
        assert!(door.closed.is_empty(), "it is in nobody's way");
        if is_wanted_elsewhere {
            door.gateway.sync_memory_shortage(true);
        } else {
            assert_eq!(door.send_in_chunks(other, &echo), format!("-{OOM_ERROR}\r\n"));
        }
        door.advance_millis(1_000);
        assert_eq!(door.closed, [stalled]);
        assert!(door.send_in_chunks(other, &echo).starts_with('$'));
    }
}

#[test]
fn size_settings_have_the_ranges_and_errors_of_redis() {
    let (mut door, client) = Harness::with_client();
    let heard = door.send(client, "CONFIG GET proto-max-bulk-len client-query-buffer-limit\r\n");
    assert!(heard.contains("\n536870912\r") && heard.contains("\n1073741824\r"), "{heard}");
    for (value, words) in
        [("1k", "between 1048576 and"), ("513mb", "and 536870912"), ("x", "a memory value")]
    {
        door.check_contains(client, &format!("CONFIG SET proto-max-bulk-len {value}\r\n"), words);
    }
}

#[test]
fn before_the_upgrade_the_earlier_limits_hold() {
    let (mut door, client) = Harness::with_client();
    door.gateway.set_version(ClusterVersion::THIRD);
    assert_eq!(door.send(client, &encode(&["SET", "k", &"x".repeat(MIB + 1)])), VALUE_REFUSED);
    door.check_prefix(client, "SET '' v\r\n", "-ERR empty keys are not supported before");
}

#[test]
fn commands_that_carry_no_data_take_no_long_arguments() {
    let (mut door, client) = Harness::with_client();
    let long = "x".repeat(MIB + 1);
    for (words, error) in [
        (["CLIENT", "SETNAME", &long], "-ERR the arguments are too long"),
        (["EVAL", &long, "0"], "-ERR the script is too long"),
        (["SET", &long, "v"], "-ERR the key has 1048577 bytes: 61440 at most"),
    ] {
        door.check_prefix(client, &encode(&words), error);
    }
}

#[test]
fn a_long_reply_is_sent_in_chunks_as_the_client_reads() {
    let (mut door, client) = Harness::with_client();
    let text = "0123456789".repeat(MIB / 2);
    let input = encode(&["ECHO", &text]) + "PING\r\nQUIT\r\n";
    door.gateway.on_input(client, input.as_bytes(), door.now);
    door.drain_outputs();
    let mut heard = door.take_replies(client);
    assert!((1..=MIB).contains(&heard.len()), "{} bytes in one turn", heard.len());
    door.unread_bytes.insert(client, 0);
    door.run_until_idle();
    heard += &door.take_replies(client);
    assert!(heard.len() <= 2 * MIB && door.closed.is_empty(), "{} bytes", heard.len());
    assert!(heard + &door.read_all(client) == bulk(&text) + "+PONG\r\n+OK\r\n");
    assert_eq!((door.closed.len(), door.gateway.cx.budget.used()), (1, 0));
}

#[test]
fn monitor_and_slow_log_truncate_a_long_command() {
    let (mut door, [client, monitor]) = Harness::with_clients();
    door.send(monitor, "CONFIG SET slowlog-log-slower-than 0\r\nMONITOR\r\n");
    door.send(client, &encode(&["ECHO", &"x".repeat(3 * MIB)]));
    let line = door.take_replies(monitor);
    assert!(line.len() < 2 * MIB && line.ends_with("x... (2031621 more bytes)\"\r\n"));
    door.check_contains(client, "SLOWLOG GET 1\r\n", "x... (3145600 more bytes)");
}
