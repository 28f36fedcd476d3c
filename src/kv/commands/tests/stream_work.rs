//! Commands on consumer groups cost what their results do, however many entries are pending or consumers there are.

use super::*;
use crate::Limits;

/// A hundred times the size may add some levels to a search, and no more.
fn assert_alike(make: fn(usize) -> Host, commands: &[&str]) {
    let mut hosts = [500, 50_000].map(make);
    for command in commands {
        let [(_, small), (reply, large)] =
            hosts.each_mut().map(|host| (host.say(command), sunstar_meter::used()));
        assert!(!reply.starts_with('-'), "{command}: {reply}");
        println!("{command}: {small} and {large}");
        assert!(large < 3 * small);
    }
}

/// Says a command with each number up to `count` in the place of `#`.
fn repeat(host: &mut Host, count: usize, command: &str) {
    for number in 1..=count {
        let reply = host.say(&command.replace('#', &number.to_string()));
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

/// The IDs from 1 to `count` are pending with `even` and `odd` in turn. Those of `odd` were delivered again a minute later.
fn backlog(count: usize) -> Host {
    let mut host = Host::new();
    host.say("XGROUP CREATE {t}s g 0 MKSTREAM");
    repeat(&mut host, count, "XADD {t}s # f v");
    repeat(&mut host, count / 100, "XREADGROUP GROUP g even COUNT 100 STREAMS {t}s >");
    host.now_ms += 60_000;
    let odd = (1..=count).step_by(2).map(|id| id.to_string());
    let claim = ["XCLAIM", "{t}s", "g", "odd", "0"].map(String::from).into_iter().chain(odd);
    host.call(&claim.chain(["JUSTID".into()]).collect::<Vec<_>>());
    host
}

#[test]
fn idle_entries_are_searched() {
    assert_alike(
        backlog,
        &[
            "XPENDING {t}s g IDLE 90000 - + 10",
            "XPENDING {t}s g IDLE 90000 - + 10 even",
            "XPENDING {t}s g IDLE 1000 - + 10 odd",
            "XPENDING {t}s g IDLE 1000 100 + 10 even",
            "XREADGROUP GROUP g c CLAIM 90000 STREAMS {t}s >",
            "XREADGROUP GROUP g c COUNT 10 CLAIM 1000 STREAMS {t}s >",
            "XAUTOCLAIM {t}s g c 90000 - COUNT 10",
            "XREADGROUP GROUP g odd COUNT 10 STREAMS {t}s 0",
        ],
    );
}

#[test]
fn entries_that_all_have_been_claimed_or_trimmed_are_not_looked_at_again() {
    assert_alike(
        |count| {
            let mut host = backlog(count);
            repeat(&mut host, count / 100, "XAUTOCLAIM {t}s g even 1 #00 JUSTID");
            host.script(&format!("XTRIM {{t}}s MAXLEN 100 => :{}", count - 100));
            host
        },
        &[
            "XPENDING {t}s g IDLE 1 100 + 10",
            "XREADGROUP GROUP g c COUNT 10 CLAIM 0 STREAMS {t}s >",
        ],
    );
}

#[test]
fn trimming_passes_over_protected_entries() {
    assert_alike(
        backlog,
        &[
            "XTRIM {t}s MAXLEN 0 ACKED",
            "XACK {t}s g 7 200",
            "XTRIM {t}s MAXLEN 0 ACKED",
            "XACK {t}s g 3",
            "XADD {t}s ACKED MAXLEN 10 * f v",
            "XTRIM {t}s MINID 50 KEEPREF",
            "XTRIM {t}s MINID 100 DELREF",
            "XDELEX {t}s ACKED IDS 1 150",
        ],
    );
}

#[test]
fn trimming_most_of_a_backlog_copies_nothing_and_can_be_undone() {
    let mut host = backlog(20_000);
    let before = (host.machine.data(), host.say("SLOTHASH"));
    host.machine.set_limits(Limits { work_max: 2_000, ..Limits::STANDARD });
    assert!(host.say("XTRIM {t}s MAXLEN 10").starts_with("-ERR too much work"));
    host.machine.set_limits(Limits::STANDARD);
    assert_eq!((host.machine.data(), host.say("SLOTHASH")), before);
    for (kept, count) in [(19_000, 1_000), (10, 18_990)] {
        assert_eq!(host.say(&format!("XTRIM {{t}}s MAXLEN {kept}")), format!(":{count}"));
        assert!(sunstar_meter::used() < 10 * count, "{}", sunstar_meter::used());
        host.check();
    }
    host.restored().script("XRANGE {t}s - + COUNT 1 => *1 *2 $7 19991-0 *2 $1 f $1 v");
}

#[test]
fn consumers_are_not_added_up() {
    assert_alike(
        |count| {
            let mut host = backlog(100);
            repeat(&mut host, count, "XCLAIM {t}s g # 0 1 JUSTID");
            host
        },
        &["XINFO GROUPS {t}s", "XPENDING {t}s g", "XINFO STREAM {t}s", "XAUTOCLAIM {t}s g c 0 -"],
    );
}

#[test]
fn acknowledging_takes_less_work_than_in_the_fifth_version() {
    let [fifth, newest] = [ClusterVersion::FIFTH, ClusterVersion::NEWEST].map(|version| {
        let mut host = Host::of_version(version);
        host.say("XGROUP CREATE {t}s g 0 MKSTREAM");
        repeat(&mut host, 1_000, "XADD {t}s # f v");
        host.say("XREADGROUP GROUP g c STREAMS {t}s >");
        let acknowledge = |id| {
            assert_eq!(host.say(&format!("XACK {{t}}s g {id}")), ":1");
            sunstar_meter::used()
        };
        (1..=1_000).map(acknowledge).sum::<u64>()
    });
    assert!(newest < fifth, "{newest} and {fifth}");
}

#[test]
fn adding_an_entry_allocates_no_trail() {
    let mut host = backlog(500);
    let [adding, refused] = ["s", "none"].map(|key| {
        let command = format!("XADD {{t}}{key} NOMKSTREAM * f v");
        allocation_counter::measure(|| repeat(&mut host, 1_000, &command)).count_total
    });
    println!("{adding} and {refused} allocations");
    // The entry, the old header and the longer reply take four allocations. A new trail would take two more.
    assert!(adding < refused + 5_000);
}
