//! Tests the commands behind a blocked one, when the pool has no room for them.

use std::fmt::Write;

use sunstar::base::ConnectionId;
use sunstar::pool::Part;

use crate::gateways::Gateways;

/// A wait in one group, which consumes its command, and one across groups, which executes it again.
const WAITS: [&str; 2] = ["BLPOP {t}q 0", "BLPOP a b c {t}q 0"];

/// Fills or empties the pool's long part, as the node's other cores can.
fn set_tight(gateways: &mut Gateways, is_tight: bool) {
    gateways.first.sync_memory_usage(if is_tight { 400 << 20 } else { 0 });
}

/// Passes on as much of `unsent` as a socket would.
fn read_socket(gateways: &mut Gateways, client: ConnectionId, unsent: &mut &[u8], most: usize) {
    if !unsent.is_empty() && !gateways.paused.contains(&client) {
        let now = gateways.cluster.now;
        let count = gateways.first.admit_input(client, now).min(most).min(unsent.len());
        let bytes = unsent.split_off(..count).expect("it is no longer");
        if count > 0 {
            gateways.first.on_input(client, bytes, now);
        }
    }
}

fn send_all(gateways: &mut Gateways, client: ConnectionId, commands: &str) {
    let mut unsent = commands.as_bytes();
    for _ in 0..1_000 {
        read_socket(gateways, client, &mut unsent, 64 << 10);
        gateways.pass(1);
    }
    assert!(unsent.is_empty() || gateways.closed.contains(&client), "a blocked client is read");
}

/// Returns a worker's pipeline, and its replies. The lengths show a command that is lost, repeated or out of order.
fn pipeline(worker: usize, jobs: usize, random: &mut fastrand::Rng) -> (String, String) {
    let (mut commands, mut replies, mut length) = (String::new(), Vec::new(), 0);
    for _ in 0..jobs {
        // A wait across groups pops its first key by a wait in one group, and the others by a transaction.
        let queue = queue_of(worker);
        let keys = ["@", "a b c @", "@ a b c"][random.usize(..3)].replace('@', &queue);
        write!(commands, "BLPOP {keys} 0\r\n").expect("a string takes it");
        replies.push(format!("*2 ${} {queue} $3 job", queue.len()));
        for _ in 0..random.usize(..6) {
            let most = 1 << [4, 11, 17][random.usize(..3)];
            let bytes = random.usize(1..most);
            let (key, text) = (format!("log{worker:02}"), "v".repeat(bytes));
            write!(commands, "*3\r\n$6\r\nAPPEND\r\n$5\r\n{key}\r\n${bytes}\r\n{text}\r\n")
                .expect("a string takes it");
            length += bytes;
            replies.push(format!(":{length}"));
        }
    }
    (commands, replies.join(" "))
}

fn queue_of(worker: usize) -> String {
    format!("{{t}}q{worker}")
}

#[test]
fn spooled_commands_run_once_and_in_order() {
    // With 40 workers, some have to wait for the disk.
    for (seed, count, jobs) in [(0, 2, 12), (1, 2, 12), (2, 3, 8), (3, 3, 8), (4, 40, 3)] {
        let random = &mut fastrand::Rng::with_seed(seed);
        let (mut gateways, producer) = Gateways::atomic(1).with_client();
        let workers: Vec<_> = (0..count).map(|it| gateways.connect(10 + it as u64)).collect();
        let pipelines: Vec<_> = (0..count).map(|it| pipeline(it, jobs, random)).collect();
        let mut unsent: Vec<_> = pipelines.iter().map(|it| it.0.as_bytes()).collect();
        for job in 0..jobs {
            set_tight(&mut gateways, job == 0 || random.u8(..4) > 0);
            for _ in 0..random.usize(1..400) {
                for (&worker, unsent) in workers.iter().zip(&mut unsent) {
                    read_socket(&mut gateways, worker, unsent, random.usize(1..40_000));
                }
                gateways.pass(1);
            }
            for worker in 0..count {
                gateways.ask(producer, &format!("RPUSH {} job", queue_of(worker)));
            }
        }
        for (&worker, unsent) in workers.iter().zip(&mut unsent) {
            while !unsent.is_empty() && gateways.now_ms() < 100_000 {
                read_socket(&mut gateways, worker, unsent, 64 << 10);
                gateways.pass(1);
            }
        }
        gateways.settle();
        for (&worker, (_, replies)) in workers.iter().zip(&pipelines) {
            assert_eq!(&gateways.heard(worker), replies, "seed {seed}");
            assert_eq!(gateways.spools.bytes(worker), 0, "seed {seed}");
        }
        assert_eq!(gateways.closed, [], "seed {seed}");
        assert!(!gateways.spools.pushes.contains(&0), "seed {seed}: {:?}", gateways.spools.pushes);
        assert!(gateways.first.sync_memory_usage(0) < 1 << 10, "seed {seed}: the pool is repaid");
    }
}

#[test]
fn a_worker_that_leaves_behind_its_spool_takes_no_job() {
    for wait in WAITS {
        let (mut gateways, [worker, other]) = Gateways::atomic(3).with_clients();
        set_tight(&mut gateways, true);
        send_all(&mut gateways, worker, &format!("{wait}\r\n{}", "INCR n\r\n".repeat(100_000)));
        assert!(gateways.spools.bytes(worker) > 798_000, "{wait}");
        gateways.first.input_ended(worker, gateways.cluster.now);
        gateways.pass(100);
        assert_eq!(gateways.closed, [worker], "{wait}");
        gateways.script(other, "RPUSH {t}q job => :1\nLLEN {t}q => :1\nEXISTS n => :0");
    }
}

#[test]
fn who_blocked_while_there_was_room_gives_it_back() {
    for wait in [WAITS[0], WAITS[1], "FEED READ {t} @ BLOCK 0"] {
        let (mut gateways, [worker, other]) = Gateways::atomic(3).with_clients();
        gateways.script(other, "FEED CREATE {t} => +OK");
        let listing = gateways.say(other, "FEED LIST {t}none");
        let wait = wait.replace('@', listing.split(' ').nth(2).expect("a cursor"));
        let echo = format!("*2\r\n$6\r\nEXISTS\r\n$30000\r\n{}\r\n", "k".repeat(30_000));
        send_all(&mut gateways, worker, &format!("{wait}\r\n{}PING\r\n", echo.repeat(60)));
        assert_eq!(gateways.spools.bytes(worker), 0, "{wait}");

        set_tight(&mut gateways, true);
        gateways.pass(1_100);
        assert!(gateways.first.sync_memory_usage(0) < 1 << 10, "{wait}");
        assert!(gateways.spools.bytes(worker) > 1_800_000, "{wait}");
        assert_eq!(gateways.call(other, "RPUSH {t}q job"), ":1");
        let replies = gateways.await_replies(worker, 62);
        assert!(replies.starts_with("*2 ") && replies.ends_with(" +PONG"), "{wait}: {replies}");
    }
}

#[test]
fn a_full_disk_closes_the_worker_before_it_takes_a_job() {
    for wait in WAITS {
        let (mut gateways, [worker, brief, other]) = Gateways::atomic(3).with_clients();
        gateways.spools.is_full = true;
        set_tight(&mut gateways, true);
        send_all(&mut gateways, worker, &format!("{wait}\r\n{}", "INCR n\r\n".repeat(1_000)));
        send_all(&mut gateways, brief, &format!("{wait}\r\nPING\r\n"));
        assert_eq!(gateways.closed, [worker], "{wait}");
        assert_eq!(gateways.call(other, "RPUSH {t}q job\r\nEXISTS n"), ":1 :0");
        assert_eq!(gateways.await_replies(brief, 2), "*2 $4 {t}q $3 job +PONG");
    }
}

/// Until its group has answered, a command is not known to block. A crowd of such clients must not pass the pool.
#[test]
fn a_full_pool_reads_little_behind_a_command_that_may_block() {
    let (mut gateways, [worker, other]) = Gateways::atomic(3).with_clients();
    let crowd = gateways.pool.charge(Part::Short, gateways.pool.limit(Part::Short));
    let commands = format!("{}\r\n{}", WAITS[0], "INCR n\r\n".repeat(10_000));
    let mut unsent = commands.as_bytes();
    for _ in 0..100 {
        read_socket(&mut gateways, worker, &mut unsent, 64 << 10);
    }
    assert!(commands.len() - unsent.len() <= 2 << 10, "{} bytes are left", unsent.len());

    // It is soon known, and then the client's departure is seen.
    for _ in 0..200 {
        read_socket(&mut gateways, worker, &mut unsent, 64 << 10);
        gateways.pass(1);
    }
    assert_eq!(unsent, b"");
    drop(crowd);
    gateways.first.input_ended(worker, gateways.cluster.now);
    gateways.pass(100);
    gateways.script(other, "RPUSH {t}q job => :1\nLLEN {t}q => :1\nEXISTS n => :0");
}

/// A chunk on its way is still in memory, so the room that it leaves in the long part is none.
#[test]
fn nobody_reads_ahead_while_the_disk_is_behind() {
    let (mut gateways, late) = Gateways::atomic(1).with_client();
    let commands = format!("{}\r\n{}", WAITS[0], "INCR n\r\n".repeat(1_000));
    gateways.spools.is_stalled = true;
    set_tight(&mut gateways, true);
    for number in 10..50 {
        let worker = gateways.connect(number);
        gateways.ask(worker, &commands);
    }
    gateways.ask_and_pass(late, WAITS[0], 1_100);
    set_tight(&mut gateways, false);
    let mut unsent = commands.as_bytes();
    for _ in 0..100 {
        read_socket(&mut gateways, late, &mut unsent, 1 << 10);
        gateways.pass(1);
    }
    assert!(commands.len() - unsent.len() <= 2 << 10, "{} bytes are left", unsent.len());
}
