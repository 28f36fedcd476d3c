//! Tests that a call's temporary memory counts against its memory budget.

use sunstar_txn::{NO_FENCE, Step, Transaction};

use super::*;
use crate::Limits;

const MIB: usize = 1 << 20;

/// Returns a host with a list of 6 MiB, and one of 200 short elements.
fn host_with_list(version: ClusterVersion) -> TestHost {
    let mut host = TestHost::at_version(version);
    host.machine.set_limits(Limits { undo_headroom_max: 1 << 20, ..Limits::STANDARD });
    for _ in 0..6 {
        host.call(&["RPUSH", "{t}list", &"e".repeat(MIB)]);
    }
    for number in 0..200 {
        host.send(&format!("RPUSH {{t}}ids {number}"));
    }
    host
}

impl TestHost {
    /// Applies a call with `free` MiB of free memory and piecewise replies enabled, and returns its status.
    pub(super) fn apply_with_free_mib(&mut self, free: u64, call: &[u8]) -> Status {
        self.begin_entry_with_limit(|used| used + (free << 20));
        let answer = self.apply_in_entry(Some([1; _]), call_op(call));
        assert!(answer.reply.as_ref().is_none_or(|it| !it.starts_with(b"-")), "{answer:?}");
        answer.status
    }
}

/// Wraps `call` in `TRY`, the first step of a cross-group transaction.
fn wrap_in_txn_try_step(call: Vec<u8>) -> Vec<u8> {
    let transaction = Transaction { fence: NO_FENCE, ..new_cross_group_txn(1) };
    [Step::Try.of(&transaction), call_of([""]), call].concat()
}

#[test]
fn a_call_without_room_for_its_working_memory_is_refused() {
    let pages = |count: u8, command: &str| {
        script_call(&format!(
            "local p = string.rep('x', 2e6) for i = 1, {count} do redis.call({command}, p) end"
        ))
    };
    let long_pattern = format!("{{t}}{}*", "k".repeat(50_000));
    for call in [
        script_call("return #redis.call('lrange', '{t}list', 0, -1)"),
        script_call("return #redis.call('dump', '{t}list')"),
        pages(8, "'publish', 'news'"),
        wrap_in_txn_try_step(pages(3, "'set', 'page' .. i")),
        wrap_in_txn_try_step(call_of(["RENAME", "{t}list", "o"])),
        wrap_in_txn_try_step(call_of(["SORT", "{t}ids", "BY", &long_pattern])),
    ] {
        let (mut host, shown) =
            (host_with_list(ClusterVersion::NEWEST), format!("{:.200}", reply_text(&call)));
        let before = host.machine.content_hash();
        assert_eq!(host.apply_with_free_mib(8, &call), Status::MemoryFull, "{shown}");
        assert_eq!(host.machine.content_hash(), before);
        assert!(host.machine.take_needed_memory_bytes() > Some(host.machine.bytes() + (8 << 20)));
        assert_eq!(host.apply_with_free_mib(100, &call), Status::Ok, "{shown}");
        let old_status = host_with_list(ClusterVersion::FOURTH).apply_with_free_mib(8, &call);
        assert_eq!(old_status, Status::Ok, "{shown}");
    }
}

#[test]
fn script_memory_for_replies_is_capped_by_free_memory() {
    let mut host = host_with_list(ClusterVersion::NEWEST);
    host.send("SETRANGE {t}page 100000000 x");
    let greedy_script = script_call(
        "local t = {} for i = 1, 110 do t[i] = redis.call('getrange', '{t}page', i, 1e6) end",
    );
    assert_eq!(host.apply_with_free_mib(0, &greedy_script), Status::MemoryFull);
    assert_eq!(host.apply_with_free_mib(200, &greedy_script), Status::Ok);
}

#[test]
fn full_node_still_pops_large_values() {
    let mut host = host_with_list(ClusterVersion::NEWEST);
    assert_eq!(host.apply_with_free_mib(0, &call_of(["LPOP", "{t}list", "6"])), Status::Ok);
}

#[test]
fn a_read_that_repeats_a_value_stops_at_the_share_of_its_group() {
    let mut host = host_with_list(ClusterVersion::NEWEST);
    host.call(&["HSET", "{t}hash", "f", &"v".repeat(MIB)]);
    let call = call_of([&["HMGET", "{t}hash"], &["f"; 80][..]].concat());
    for (share, is_refused) in [(0, true), (100 << 20, false)] {
        host.machine.set_read_memory_limit(1 << 30, share);
        let (_, reply) =
            host.machine.call_with_piecewise_replies(Some([1; _]), slot(), &call).expect("served");
        assert_eq!(reply.starts_with(b"-OOM"), is_refused);
    }
}

#[test]
fn chained_blocking_moves_copy_bounded_bytes_per_call() {
    let mut host = TestHost::new();
    for link in 0..100 {
        host.send(&format!("BLOCK START {link} BRPOPLPUSH {{t}}{link} {{t}}{} 0", link + 1));
    }
    host.call(&["RPUSH", "{t}0", &"e".repeat(MIB - 100)]);
    let served = host.machine.take_wakeups().len();
    assert!((50..70).contains(&served), "{served}");
    host.send(&format!("BLOCK RENEW {served} BRPOPLPUSH {{t}}{served} {{t}}{} 0", served + 1));
    assert_eq!(host.send("LLEN {t}100"), ":1");
}
