//! Tests that the work of consumer group commands depends on their results, not on the backlog or consumer count.

use super::*;
use crate::Limits;

/// Asserts that each command's work grows less than threefold when the stream is 100 times larger.
fn assert_work_scales(make: fn(usize) -> TestHost, commands: &[&str]) {
    let mut hosts = [500, 50_000].map(make);
    for command in commands {
        let [(_, small), (reply, large)] =
            hosts.each_mut().map(|host| (host.send(command), sunstar_meter::used()));
        assert!(!reply.starts_with('-'), "{command}: {reply}");
        println!("{command}: {small} and {large}");
        assert!(large < 3 * small);
    }
}

/// Runs `command` with `#` replaced by each number from 1 to `count`.
fn run_numbered(host: &mut TestHost, count: usize, command: &str) {
    for number in 1..=count {
        let reply = host.send(&command.replace('#', &number.to_string()));
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

/// Creates `count` pending entries, alternating between consumers `even` and `odd`; `odd` claimed its own a minute later.
fn create_backlog(count: usize) -> TestHost {
    let mut host = TestHost::new();
    host.send("XGROUP CREATE {t}s g 0 MKSTREAM");
    run_numbered(&mut host, count, "XADD {t}s # f v");
    run_numbered(&mut host, count / 100, "XREADGROUP GROUP g even COUNT 100 STREAMS {t}s >");
    host.now_ms += 60_000;
    let odd = (1..=count).step_by(2).map(|id| id.to_string());
    let claim = ["XCLAIM", "{t}s", "g", "odd", "0"].map(String::from).into_iter().chain(odd);
    host.call(&claim.chain(["JUSTID".into()]).collect::<Vec<_>>());
    host
}

#[test]
fn finding_idle_entries_does_not_scan_the_backlog() {
    let commands = [
        "XPENDING {t}s g IDLE 90000 - + 10",
        "XPENDING {t}s g IDLE 90000 - + 10 even",
        "XPENDING {t}s g IDLE 1000 - + 10 odd",
        "XPENDING {t}s g IDLE 1000 100 + 10 even",
        "XREADGROUP GROUP g c CLAIM 90000 STREAMS {t}s >",
        "XREADGROUP GROUP g c COUNT 10 CLAIM 1000 STREAMS {t}s >",
        "XAUTOCLAIM {t}s g c 90000 - COUNT 10",
        "XREADGROUP GROUP g odd COUNT 10 STREAMS {t}s 0",
    ];
    assert_work_scales(create_backlog, &commands);
}

#[test]
fn entries_that_all_have_been_claimed_or_trimmed_are_not_looked_at_again() {
    let claimed_and_trimmed = |count: usize| {
        let mut host = create_backlog(count);
        run_numbered(&mut host, count / 100, "XAUTOCLAIM {t}s g even 1 #00 JUSTID");
        host.assert_replies(&format!("XTRIM {{t}}s MAXLEN 100 => :{}", count - 100));
        host
    };
    let commands =
        ["XPENDING {t}s g IDLE 1 100 + 10", "XREADGROUP GROUP g c COUNT 10 CLAIM 0 STREAMS {t}s >"];
    assert_work_scales(claimed_and_trimmed, &commands);
}

#[test]
fn trimming_passes_over_protected_entries() {
    let commands = [
        "XTRIM {t}s MAXLEN 0 ACKED",
        "XACK {t}s g 7 200",
        "XTRIM {t}s MAXLEN 0 ACKED",
        "XACK {t}s g 3",
        "XADD {t}s ACKED MAXLEN 10 * f v",
        "XTRIM {t}s MINID 50 KEEPREF",
        "XTRIM {t}s MINID 100 DELREF",
        "XDELEX {t}s ACKED IDS 1 150",
    ];
    assert_work_scales(create_backlog, &commands);
}

#[test]
fn trimming_most_of_a_backlog_copies_nothing_and_can_be_undone() {
    let mut host = create_backlog(20_000);
    let before = (host.machine.data_size(), host.send("SLOTHASH"));
    host.machine.set_limits(Limits { work_max: 2_000, ..Limits::STANDARD });
    assert!(host.send("XTRIM {t}s MAXLEN 10").starts_with("-ERR too much work"));
    host.machine.set_limits(Limits::STANDARD);
    assert_eq!((host.machine.data_size(), host.send("SLOTHASH")), before);
    for (kept, count) in [(19_000, 1_000), (10, 18_990)] {
        assert_eq!(host.send(&format!("XTRIM {{t}}s MAXLEN {kept}")), format!(":{count}"));
        assert!(sunstar_meter::used() < 10 * count, "{}", sunstar_meter::used());
        host.check_invariants();
    }
    host.clone_via_snapshot()
        .assert_replies("XRANGE {t}s - + COUNT 1 => *1 *2 $7 19991-0 *2 $1 f $1 v");
}

#[test]
fn work_does_not_grow_with_the_consumer_count() {
    assert_work_scales(
        |count| {
            let mut host = create_backlog(100);
            run_numbered(&mut host, count, "XCLAIM {t}s g # 0 1 JUSTID");
            host
        },
        &["XINFO GROUPS {t}s", "XPENDING {t}s g", "XINFO STREAM {t}s", "XAUTOCLAIM {t}s g c 0 -"],
    );
}

#[test]
fn acknowledging_takes_less_work_than_in_the_fifth_version() {
    let [fifth, newest] = [ClusterVersion::FIFTH, ClusterVersion::NEWEST].map(|version| {
        let mut host = TestHost::at_version(version);
        host.send("XGROUP CREATE {t}s g 0 MKSTREAM");
        run_numbered(&mut host, 1_000, "XADD {t}s # f v");
        host.send("XREADGROUP GROUP g c STREAMS {t}s >");
        let acknowledge = |id| {
            assert_eq!(host.send(&format!("XACK {{t}}s g {id}")), ":1");
            sunstar_meter::used()
        };
        (1..=1_000).map(acknowledge).sum::<u64>()
    });
    assert!(newest < fifth, "{newest} and {fifth}");
}

#[test]
fn xadd_allocates_no_new_undo_log() {
    let mut host = create_backlog(500);
    let [adding, refused] = ["s", "none"].map(|key| {
        let command = format!("XADD {{t}}{key} NOMKSTREAM * f v");
        allocation_counter::measure(|| run_numbered(&mut host, 1_000, &command)).count_total
    });
    println!("{adding} and {refused} allocations");
    // 1,000 `XADD`s must allocate fewer than five times each. Four are needed, for the entry, the old stream header and
    // the longer reply. If the undo log were not reused, it would be six.
    assert!(adding < refused + 5_000);
}
