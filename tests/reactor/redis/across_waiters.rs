//! Clients that are blocked on keys of several groups wait as they do in Redis.

use sunstar::base::{AlignedBuf, ConnectionId, NodeId};
use sunstar::wire::frame::trusted_frames;
use sunstar_testbed::extent;

use super::histories::recorder::Recorder;
use super::rivals::{
    QUIET, Repeater, STEPS, entries, gateway_setups, gateway_setups_with_clients, interrupt, multi,
    repeat, three_groups, warm_client,
};
use crate::gateways::Gateways;

/// A wait for `b` and for a key of another group, a write that serves it, and its reply. All but the last take what
/// they get. `#` is the timeout in seconds and `%` in milliseconds.
const WAITS: [(&str, &str, &str); 7] = [
    ("BLPOP a b #", "RPUSH b x", "*2 $1 b $1 x"),
    ("BLMPOP # 2 b a RIGHT", "RPUSH b x", "*2 $1 b *1 $1 x"),
    ("BZPOPMIN a b #", "ZADD b 1 x", "*3 $1 b $1 x $1 1"),
    ("BZMPOP # 2 b a MAX", "ZADD b 1 x", "*2 $1 b *1 *2 $1 x $1 1"),
    ("BLMOVE b c LEFT LEFT #", "RPUSH b x", "$1 x"),
    ("BRPOPLPUSH b c #", "RPUSH b x", "$1 x"),
    ("XREAD BLOCK % STREAMS a b $ $", "XADD b 1-1 f v", "*1 *2 $1 b *1 *2 $3 1-1 *2 $1 f $1 v"),
];

/// The client blocks without a timeout.
#[track_caller]
fn block(gateways: &mut Gateways, client: ConnectionId, wait: &str) {
    gateways.ask(client, &wait.replace(['#', '%'], "0"));
    assert_eq!(soon(gateways, client), "", "{wait}");
}

fn soon(gateways: &mut Gateways, client: ConnectionId) -> String {
    gateways.hear_after(client, QUIET)
}

/// Asserts that a finished blocking command consumes no element and delays no other command.
#[track_caller]
fn assert_withdrawn(gateways: &mut Gateways, client: ConnectionId, write: &str) {
    gateways.call(client, write);
    gateways.ask(client, "DEL b");
    assert_eq!(soon(gateways, client), ":1", "{write}");
}

#[test]
fn the_write_serves_a_waiter_before_the_next_command_runs() {
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        for (wait, write, reply) in WAITS {
            block(&mut gateways, worker, wait);
            gateways.call(writer, &format!("{write}\r\nDEL b"));
            assert_eq!(soon(&mut gateways, worker), reply, "{wait}");
        }
    }
}

#[test]
fn so_it_does_in_a_pipeline_across_groups() {
    let pipelines = [
        "MSET c 1 {a}x 1\r\nRPUSH b x\r\nLPOP b\r\nMSET c 2 {a}x 2".to_owned(),
        [multi("RPUSH b x; INCR c"), multi("LPOP b; INCR c")].join("\r\n"),
        [multi("INCR c; RPUSH b x"), multi("INCR c; LPOP b")].join("\r\n"),
        multi("RPUSH b x; INCR c") + "\r\nDEL b c",
        multi("RPUSH b x; INCR c"),
        "SET c 1\r\nSET d 1\r\nRPUSH b x\r\nSET e 1\r\nDEL b\r\nSET f 1\r\nSET g 1".to_owned(),
    ];
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        for wait in ["BLPOP a b 0", "BLPOP b 0"] {
            for pipeline in &pipelines {
                block(&mut gateways, worker, wait);
                let replies = gateways.call(writer, &format!("{pipeline}\r\nEXISTS b {{a}}none"));
                assert!(replies.ends_with(" :0"), "{wait}: {pipeline}: {replies}");
                assert!(!replies.split(' ').any(|it| it.starts_with('-')), "{replies}");
                assert_eq!(soon(&mut gateways, worker), "*2 $1 b $1 x", "{wait}: {pipeline}");
            }
        }
    }
}

#[test]
fn so_it_does_before_a_read_in_a_shared_rehearsal() {
    let pipeline = [multi("RPUSH b x; RENAME a c"), multi("LLEN b; SET a 2")].join("\r\n");
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        for wait in ["BLPOP a b 0", "BLPOP b 0"] {
            gateways.call(writer, "DEL a");
            block(&mut gateways, worker, wait);
            gateways.call(writer, "SET a 1");
            let replies = gateways.call(writer, &pipeline);
            assert!(replies.ends_with("*2 :0 +OK"), "{wait}: {replies}");
            assert_eq!(soon(&mut gateways, worker), "*2 $1 b $1 x", "{wait}");
        }
    }
}

#[test]
fn so_it_does_under_once() {
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(1, [1, 1]) {
        let session = gateways.call(worker, "SESSION OPEN");
        let token = session.rsplit(' ').next().expect("a token");
        for (sequence, (wait, write, reply)) in (1..).zip(WAITS) {
            let once = format!("ONCE c {token} {sequence} {}", wait.replace(['#', '%'], "0"));
            block(&mut gateways, worker, &once);
            gateways.call(writer, &format!("{write}\r\nDEL b"));
            assert_eq!(soon(&mut gateways, worker), reply, "{wait}");
            assert_eq!(gateways.call(writer, &once), reply, "a copy of {wait}");
        }
    }
}

/// The flush waits for the locks of the transaction, whose commit then wakes the worker.
#[test]
fn so_it_does_before_a_flush_that_has_waited_for_the_write() {
    let (mut gateways, [worker, flusher]) = three_groups().with_clients_at([1, 2]);
    for wait in ["BLPOP a b 0", "BLPOP b 0"] {
        // The first push locks its keys, and the second all slots.
        for push in ["SET c 1; RPUSH b x", "SET c 1; RPUSH b x; DBSIZE"] {
            for step in (0..QUIET).step_by(extent(6, 3)) {
                block(&mut gateways, worker, wait);
                let writer = interrupt(&mut gateways, &multi(push), step);
                gateways.ask(flusher, "FLUSHALL");
                gateways.unstall_after(QUIET);
                assert_eq!(gateways.await_replies(flusher, 1), "+OK");
                gateways.await_replies(writer, multi(push).lines().count());
                let reply = soon(&mut gateways, worker);
                assert_eq!(reply, "*2 $1 b $1 x", "{wait}: {push}, stalled after {step} rounds");
            }
        }
    }
}

#[test]
fn a_flush_waits_for_a_chain_of_moves() {
    let (mut gateways, [worker, writer]) = three_groups().with_clients_at([1, 2]);
    for keys in ["b a", "a {b}1", "{b}1 {a}1", "{a}1 {b}2", "{b}2 {a}2", "{a}2 {b}3"] {
        let mover = gateways.connect_to(3);
        block(&mut gateways, mover, &format!("BLMOVE {keys} LEFT LEFT 0"));
    }
    block(&mut gateways, worker, "BLPOP {b}3 0");
    assert_eq!(gateways.call(writer, "RPUSH b x\r\nFLUSHALL"), ":1 +OK");
    assert_eq!(soon(&mut gateways, worker), "*2 $4 {b}3 $1 x");
}

/// The workers pass one element around for ever, so that a key is reserved at all times.
#[test]
fn busy_workers_do_not_starve_a_flush() {
    let (mut gateways, [writer]) = three_groups().with_clients_at([2]);
    let moves = ["BLMOVE a b LEFT LEFT 0", "BLMOVE b a LEFT LEFT 0"].repeat(8);
    let mut workers: Vec<_> =
        moves.iter().map(|it| Repeater::start(&mut gateways, 1, it)).collect();
    gateways.pass(QUIET);
    gateways.ask(writer, "RPUSH a x\r\nFLUSHALL");
    repeat(&mut gateways, &mut workers, 10 * QUIET);
    assert_eq!(gateways.heard(writer), ":1 +OK");
}

/// The first worker leaves, and the push commits, while a flush locks the slot. So that worker stays in the queue.
#[test]
fn a_waiter_that_has_left_a_locked_slot_is_passed_over() {
    let (mut gateways, [next, flusher]) = three_groups().with_clients_at([1, 2]);
    for push in ["SET c 1; RPUSH b x x", "RPUSH b x x; SET c 1"] {
        for step in STEPS {
            let first = gateways.connect_to(1);
            gateways.stuck.push(first);
            block(&mut gateways, first, "BLPOP a b 0");
            block(&mut gateways, next, "BLPOP a b 0");
            interrupt(&mut gateways, &multi(push), step);
            gateways.ask_and_pass(flusher, "FLUSHALL", QUIET);
            gateways.disconnect(first);
            gateways.unstall_after(QUIET);
            assert_eq!(gateways.hear(next), "*2 $1 b $1 x", "{push}, stalled after {step} rounds");
            assert_eq!(gateways.await_replies(flusher, 1), "+OK");
            gateways.call(flusher, "DEL b");
        }
    }
}

#[test]
fn an_element_has_moved_before_its_source_is_used_again() {
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        block(&mut gateways, worker, "BLMOVE a b LEFT LEFT 0");
        gateways.call(writer, "RPUSH a x");
        assert_eq!(gateways.call(writer, "LLEN a\r\nLLEN b"), ":0 :1");
    }
}

#[test]
fn a_moved_element_serves_the_waiter_of_its_destination() {
    for (mut gateways, [first, second, third, writer]) in
        gateway_setups_with_clients(3, [1, 2, 3, 1])
    {
        block(&mut gateways, first, "BLMOVE a b LEFT LEFT 0");
        block(&mut gateways, second, "BLMOVE b c LEFT LEFT 0");
        block(&mut gateways, third, "BLPOP a c 0");
        assert_eq!(gateways.call(writer, "RPUSH a x\r\nDEL a b c"), ":1 :0");
        let replies = [first, second, third].map(|it| soon(&mut gateways, it));
        assert_eq!(replies, ["$1 x", "$1 x", "*2 $1 c $1 x"]);
    }
}

/// Jobs come one by one to `b`, and then one for each worker at once. A worker waits again after each job.
fn assert_take_turns(waits: &[&str]) {
    for (mut gateways, [writer]) in gateway_setups_with_clients(3, [1]) {
        let workers: Vec<_> =
            (0..).zip(waits).map(|(at, &wait)| (gateways.connect_to(1 + at % 3), wait)).collect();
        for &(worker, wait) in &workers {
            block(&mut gateways, worker, wait);
        }
        for (job, (worker, wait)) in workers.repeat(2).into_iter().enumerate() {
            gateways.call(writer, &format!("RPUSH b job{job}"));
            assert!(
                soon(&mut gateways, worker).ends_with(&format!("job{job}")),
                "job {job}: {wait}"
            );
            block(&mut gateways, worker, wait);
        }
        let jobs: Vec<_> = (0..waits.len()).map(|job| format!("job{job}")).collect();
        gateways.call(writer, &format!("RPUSH b {}", jobs.join(" ")));
        for (job, (worker, wait)) in jobs.iter().zip(workers) {
            assert!(soon(&mut gateways, worker).ends_with(job), "{job} of one push: {wait}");
        }
    }
}

#[test]
fn workers_take_turns() {
    assert_take_turns(&["BLPOP a b 0"; 5]);
}

#[test]
fn waiters_of_one_group_and_of_several_stand_in_one_queue() {
    assert_take_turns(&["BLPOP b a c 0", "BLPOP b 0", "BLMOVE b d LEFT LEFT 0", "BLPOP f b 0"]);
}

#[test]
fn one_entry_serves_all_readers_of_a_stream() {
    let [.., (wait, write, reply)] = WAITS;
    for mut gateways in gateway_setups(3) {
        let [writer, readers @ ..] = [1, 1, 2, 2, 3].map(|node| gateways.connect_to(node));
        for reader in readers {
            block(&mut gateways, reader, wait);
        }
        gateways.call(writer, &format!("{write}\r\nDEL b"));
        assert_eq!(readers.map(|it| soon(&mut gateways, it)), [reply; 4]);
    }
}

#[test]
fn a_reader_with_an_id_finds_its_entry_whenever_that_comes() {
    for (mut gateways, [reader, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        for step in 0..QUIET / 2 {
            gateways.ask_and_pass(reader, "XREAD BLOCK 0 STREAMS a b $ 0", step);
            gateways.call(writer, "XADD b 1-1 f v");
            let reply = "*1 *2 $1 b *1 *2 $3 1-1 *2 $1 f $1 v";
            assert_eq!(soon(&mut gateways, reader), reply, "after {step} rounds");
            assert_withdrawn(&mut gateways, writer, "XADD b 2-1 f v");
        }
    }
}

#[test]
fn a_woken_waiter_takes_the_key_that_it_has_named_first() {
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(1, [1, 1]) {
        for (first, second) in [("a", "b"), ("b", "a"), ("c", "b")] {
            block(&mut gateways, worker, &format!("BLPOP {first} {second} 0"));
            gateways.call(writer, &multi("RPUSH a x; RPUSH b x; RPUSH c x"));
            assert_eq!(gateways.call(writer, "DEL a b c"), ":2");
            assert_eq!(soon(&mut gateways, worker), format!("*2 $1 {first} $1 x"));
        }
    }
}

#[test]
fn two_writes_in_two_groups_wake_one_waiter_and_the_next_gets_the_rest() {
    for mut gateways in gateway_setups(3) {
        for next in ["BLPOP b a 0.3", "BLPOP b 0.2"] {
            for lead in [0, 2, 5, 9] {
                let mut recorder = Recorder::new(&mut gateways, &[1, 2, 3, 1]);
                for (worker, wait) in [(0, "BLPOP a b 0.3"), (1, next)] {
                    recorder.send_and_rest(worker, wait);
                }
                for (writer, key) in [(2, "b"), (3, "a")] {
                    recorder.send(writer, &format!("RPUSH {key} {writer}"));
                    recorder.send(writer, &format!("LPOP {key}"));
                    recorder.pass(lead);
                }
                recorder.pass(2 * QUIET);
                let are_answered = [0, 2, 3].iter().all(|&it| recorder.is_answered(it));
                assert!(are_answered, "{next}, {lead} ms apart");
                recorder.assert_serial(&["EXISTS a b"]);
            }
        }
    }
}

/// The renewal of the second worker queues behind the transaction, whose commit then reserves `f` for that worker.
#[test]
fn a_waiter_in_the_queue_of_a_lock_does_not_wait_for_its_own_reservation() {
    for mut gateways in gateway_setups(3) {
        for step in STEPS {
            let [across, within] = [1, 2].map(|node| gateways.connect_to(node));
            block(&mut gateways, across, "BLPOP a b 0");
            block(&mut gateways, within, "BLPOP b f 0");
            interrupt(&mut gateways, &multi("SET c 1; RPUSH b x; RPUSH f y"), step);
            gateways.unstall_after(1_100);
            gateways.pass(3 * QUIET);
            let replies = [across, within].map(|it| gateways.heard(it));
            assert_eq!(replies, ["*2 $1 b $1 x", "*2 $1 f $1 y"], "stalled after {step} rounds");
        }
    }
}

/// The older worker is passed over while its gateway stalls, and its timeout ends while the key is reserved for the younger one.
#[test]
fn a_wait_does_not_time_out_beside_an_element_that_a_younger_one_will_leave() {
    let mut gateways = three_groups();
    for (wait, write, reply) in &WAITS[..6] {
        let [older, younger, writer] = [1, 3, 2].map(|node| gateways.connect_to(node));
        gateways.ask_and_pass(older, &wait.replace('#', "3.5"), QUIET);
        gateways.stall(NodeId(1));
        gateways.pass(3_300);
        block(&mut gateways, younger, wait);
        gateways.stall(NodeId(3));
        let push_two = format!("{write}{}", if write.starts_with('Z') { " 1 y" } else { " x" });
        gateways.call_and_pass(writer, &push_two, 300);
        gateways.stalled.retain(|&(gateway, _)| gateway != NodeId(1));
        gateways.unstall_after(1_100);
        let replies = [older, younger].map(|it| gateways.hear(it).replace('y', "x"));
        assert_eq!(replies, [*reply; 2], "{wait}");
    }
}

#[test]
fn opposed_moves_that_are_woken_together_both_end() {
    for (mut gateways, [one, other, writer]) in gateway_setups_with_clients(3, [1, 2, 3]) {
        block(&mut gateways, one, "BLMOVE a b LEFT RIGHT 0");
        block(&mut gateways, other, "BLMOVE b a LEFT RIGHT 0");
        gateways.call(writer, &multi("RPUSH a x; RPUSH b y"));
        assert_eq!([gateways.hear(one), gateways.heard(other)], ["$1 x", "$1 y"]);
        assert_eq!(gateways.call(writer, "LPOP a 9\r\nLPOP b 9"), "*1 $1 y *1 $1 x");
    }
}

#[test]
fn client_unblock_ends_a_wait() {
    for (mut gateways, [worker, other]) in gateway_setups_with_clients(1, [1, 1]) {
        let unblock = gateways.call(worker, "CLIENT ID").replace(':', "CLIENT UNBLOCK ");
        for (wait, write, _) in WAITS {
            let cases =
                [("TIMEOUT", "*-1"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")];
            for (how, reply) in cases {
                block(&mut gateways, worker, wait);
                assert_eq!(gateways.call(other, &format!("{unblock} {how}")), ":1", "{wait}");
                assert_eq!(soon(&mut gateways, worker), reply, "{wait}");
                assert_withdrawn(&mut gateways, other, write);
            }
        }
    }
}

#[test]
fn a_key_that_changes_its_type_ends_no_wait() {
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(1, [1, 1]) {
        for (wait, write, reply) in WAITS {
            block(&mut gateways, worker, wait);
            gateways.call(writer, "SET a text\r\nSADD b member");
            assert_eq!(gateways.hear(worker), "", "{wait}");
            gateways.call(writer, &format!("FLUSHDB\r\n{write}"));
            assert_eq!(gateways.hear(worker), reply, "{wait}");
        }
    }
}

#[test]
fn a_wait_whose_key_has_got_another_type_times_out() {
    for (mut gateways, [worker, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        for (wait, ..) in &WAITS[..6] {
            gateways.ask_and_pass(worker, &wait.replace('#', "0.1"), QUIET);
            gateways.call(writer, "SET b text");
            assert_eq!(gateways.await_replies(worker, 1), "*-1", "{wait}");
            gateways.call(writer, "DEL b");
        }
    }
}

#[test]
fn a_move_to_another_type_fails_and_leaves_the_element_to_the_next_waiter() {
    for (mut gateways, [mover, next, writer]) in gateway_setups_with_clients(1, [1; 3]) {
        block(&mut gateways, mover, "BLMOVE a b LEFT LEFT 0");
        block(&mut gateways, next, "BLPOP a 0");
        gateways.call(writer, "SET b text\r\nRPUSH a x");
        assert!(soon(&mut gateways, mover).starts_with("-WRONGTYPE"));
        assert_eq!(soon(&mut gateways, next), "*2 $1 a $1 x");
    }
}

#[test]
fn a_wait_times_out_on_time() {
    for (mut gateways, [worker]) in gateway_setups_with_clients(1, [1]) {
        for (wait, write, _) in WAITS {
            let since = gateways.now_ms();
            assert_eq!(
                gateways.call(worker, &wait.replace('#', "0.11").replace('%', "110")),
                "*-1"
            );
            let waited = gateways.now_ms() - since;
            assert!((110..135).contains(&waited), "{wait}: {waited} ms");
            assert_withdrawn(&mut gateways, worker, write);
        }
    }
}

#[test]
fn an_element_that_comes_at_the_timeout_is_delivered_or_stays() {
    for mut gateways in gateway_setups(3) {
        for wait in ["BLPOP a b 0.05", "BLMOVE b a LEFT RIGHT 0.05"] {
            for lead in (0..18).step_by(3) {
                let mut recorder = Recorder::new(&mut gateways, &[1, 2]);
                recorder.send_and_rest(0, wait);
                recorder.pass(lead);
                recorder.send(1, "RPUSH b 1");
                recorder.assert_serial(&["LPOP a", "LPOP b"]);
            }
        }
    }
}

#[test]
fn idle_waiters_cost_each_group_no_more_than_they_cost_the_only_one() {
    let costs = gateway_setups(1).map(|mut gateways| {
        for (wait, ..) in WAITS.repeat(3) {
            let worker = gateways.connect_to(1);
            gateways.ask(worker, &wait.replace(['#', '%'], "0"));
        }
        gateways.pass(500);
        gateways.frames.clear();
        let before = entries(&gateways);
        gateways.pass(3_000);
        (
            entries(&gateways) - before,
            trusted_frames(&AlignedBuf::copy_of(&gateways.frames)).count(),
        )
    });
    let costs: Vec<_> = costs.collect();
    let [one, three] = costs[..] else { unreachable!("there are two clusters") };
    let is_in_proportion = three.0 <= 3 * one.0 && three.1 <= 3 * one.1;
    assert!(is_in_proportion, "entries and frames: {three:?} and {one:?}");
}

#[test]
fn the_element_of_a_worker_that_leaves_at_any_step_goes_to_the_next() {
    for (mut gateways, [next, writer]) in gateway_setups_with_clients(3, [1, 2]) {
        for (wait, write, reply) in [WAITS[0], WAITS[2]] {
            for step in STEPS {
                let worker = gateways.connect_to(3);
                gateways.stuck.push(worker);
                block(&mut gateways, worker, wait);
                block(&mut gateways, next, wait);
                gateways.ask_and_pass(writer, write, step);
                gateways.disconnect(worker);
                assert_eq!(gateways.hear(next), reply, "{wait}, step {step}");
                assert_eq!(gateways.say(writer, "EXISTS a b"), ":1 :0", "{wait}, step {step}");
            }
        }
    }
}

/// A single group keeps popping for a client until it detects the dead gateway, so this test needs several groups.
#[test]
fn a_worker_whose_gateway_has_died_takes_no_element() {
    let mut gateways = three_groups();
    let [next, writer, dead @ ..] = [1, 2, 3, 3, 3, 3].map(|node| gateways.connect_to(node));
    for worker in dead.into_iter().chain([next]) {
        block(&mut gateways, worker, "BLPOP a b 0");
    }
    gateways.kill_gateway(NodeId(3), false);
    assert_eq!(gateways.call(writer, "RPUSH b x y\r\nLRANGE b -1 -1"), ":2 *1 $1 y");
    assert_eq!(gateways.await_replies(next, 1), "*2 $1 b $1 x");
}

#[test]
fn a_move_whose_gateway_dies_at_any_step_leaves_its_element_in_one_list() {
    for mut gateways in gateway_setups(3) {
        for step in STEPS {
            let (worker, writer) = (warm_client(&mut gateways, 3), gateways.connect_to(1));
            block(&mut gateways, worker, &format!("BLMOVE {{a}}{step} {{b}}{step} LEFT LEFT 0"));
            gateways.ask_and_pass(writer, &format!("RPUSH {{a}}{step} x"), step + 3);
            gateways.kill_gateway(NodeId(3), step % 2 == 0);
            gateways.start_gateway(NodeId(3));
        }
        let reader = gateways.connect_to(2);
        for step in STEPS {
            let removed = gateways.call(reader, &format!("DEL {{a}}{step} {{b}}{step}"));
            assert_eq!(removed, ":1", "step {step}");
        }
    }
}

#[test]
fn consumers_of_a_group_take_turns_and_learn_of_its_end() {
    for (mut gateways, [first, second, writer]) in gateway_setups_with_clients(3, [1, 2, 3]) {
        gateways.call(writer, "XGROUP CREATE a g $ MKSTREAM\r\nXGROUP CREATE b g $ MKSTREAM");
        let wait = |name| format!("XREADGROUP GROUP g {name} COUNT 1 BLOCK 0 STREAMS a b > >");
        block(&mut gateways, first, &wait("block"));
        block(&mut gateways, second, &wait("streams"));
        let pending = gateways
            .call(writer, &format!("{}\r\nXPENDING b g", multi("XADD b 1-1 f v; XADD b 2-1 f v")));
        assert!(pending.ends_with("$5 block $1 1 *2 $7 streams $1 1"), "{pending}");
        for (consumer, id) in [(first, "1-1"), (second, "2-1")] {
            assert_eq!(
                soon(&mut gateways, consumer),
                format!("*1 *2 $1 b *1 *2 $3 {id} *2 $1 f $1 v")
            );
        }
        for end in ["XGROUP DESTROY b g", "DEL b"] {
            block(&mut gateways, first, &wait("last"));
            gateways.call(writer, end);
            assert!(soon(&mut gateways, first).starts_with("-NOGROUP"), "{end}");
            gateways.call(writer, "XGROUP CREATE b g $ MKSTREAM");
        }
    }
}
