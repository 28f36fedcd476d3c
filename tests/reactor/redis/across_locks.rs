//! Tests which commands wait for the locks of a cross-group transaction, in which order, and for how long.

use sunstar::base::{GroupId, NodeId};

use super::rivals::{
    QUIET, Repeater, STEPS, begin_move, entries, gateway_setups, gateway_setups_with_clients,
    interrupt, multi, repeat, serves, warm_client, warm_gateways,
};

#[test]
fn busy_transactions_let_other_commands_in() {
    for mut gateways in gateway_setups(3) {
        let transfer = multi("INCR a; INCR b");
        let busy = [(1, &transfer[..]); 4].into_iter();
        let all =
            busy.chain([(2, "GET a"), (2, "GET b"), (3, "INCR a"), (1, "INCR b"), (3, "MGET a b")]);
        let mut all: Vec<_> =
            all.map(|(node, it)| Repeater::start(&mut gateways, node, it)).collect();
        repeat(&mut gateways, &mut all, 400);
        let waits: Vec<_> = all.iter().map(|it| it.wait_ms_max).collect();
        assert!(waits.iter().all(|&ms| ms < 100), "{waits:?}");
    }
}

#[test]
fn gateways_take_turns_on_a_hot_pair_of_keys() {
    for mut gateways in gateway_setups(3) {
        let transfers = [multi("INCR a; INCR b"), multi("INCR b; INCR a")];
        let clients = (1..=3).cycle().zip(transfers.iter().cycle()).take(12);
        let mut all: Vec<_> =
            clients.map(|(node, it)| Repeater::start(&mut gateways, node, it)).collect();
        repeat(&mut gateways, &mut all, 500);
        let waits: Vec<_> = all.iter().map(|it| it.wait_ms_max).collect();
        assert!(waits.iter().all(|&ms| ms < 150), "{waits:?}");
    }
}

#[test]
fn commands_that_meet_a_lock_run_before_a_later_transaction() {
    for mut gateways in gateway_setups(3) {
        for step in STEPS {
            interrupt(&mut gateways, &multi("INCR a; APPEND b ''; INCR c"), step);
            let clients = [1, 2, 1, 2, 2].map(|node| gateways.connect_to(node));
            let transaction = multi("INCR d; APPEND b 5");
            let writes = ["APPEND b 1", "APPEND b 2", "APPEND b 3", "APPEND b 4", &transaction];
            for (client, write) in clients.into_iter().zip(writes) {
                gateways.ask_and_pass(client, write, 10);
            }
            gateways.unstall_after(QUIET);
            gateways.pass(QUIET);
            let replies = clients.map(|client| gateways.heard(client));
            let lengths =
                replies.each_ref().map(|it| it.rsplit_once(':').map_or("none", |it| it.1));
            // One release wakes all commands, so those of different gateways race.
            let in_order = lengths[0] < lengths[2] && lengths[1] < lengths[3] && lengths[4] == "5";
            assert!(in_order, "step {step}: {lengths:?}");
            gateways.say(clients[0], "DEL b");
        }
    }
}

#[test]
fn whoever_meets_a_lock_does_not_ask_again_and_again() {
    for mut gateways in gateway_setups(3) {
        interrupt(&mut gateways, "MSET a 1 b 1 c 1", STEPS[1]);
        for command in ["INCR a", "GET b", "INCR c", "MSET d 1 b 2"] {
            let client = gateways.connect_to(1);
            gateways.ask(client, command);
        }
        gateways.pass(QUIET);
        let before = (entries(&gateways), gateways.frames.len());
        gateways.pass(100);
        assert_eq!((entries(&gateways), gateways.frames.len()), before);
    }
}

#[test]
fn a_dead_gateway_delays_only_the_keys_that_it_has_named() {
    const WRITES: &str = "INCR {a}#; INCR {b}#; INCR {c}#; INCR {d}#; INCR {f}#";
    for (mut gateways, [bystander]) in gateway_setups_with_clients(3, [1]) {
        for step in STEPS {
            let clients = [warm_client(&mut gateways, 3), gateways.connect_to(3)];
            gateways.ask(clients[0], &multi(&WRITES.replace('#', &format!("whole{step}"))));
            let pipeline = WRITES.replace('#', &format!("piped{step}")).replace("; ", "\r\n");
            gateways.ask_and_pass(clients[1], &pipeline, step);
            gateways.kill_gateway(NodeId(3), step % 2 == 0);
            gateways.pass(5);
            let commands = "EXISTS a b c d f\r\nINCR b\r\nMSET a 1 c 1\r\nDEL a b c";
            let replies = gateways.say_within(bystander, commands, 2 * QUIET);
            assert_eq!(replies, ":0 :1 +OK :3", "step {step}");
            gateways.start_gateway(NodeId(3));
        }
        let since = gateways.now_ms();
        for step in STEPS {
            let remove =
                |name| "DEL {a}# {b}# {c}# {d}# {f}#".replace('#', &format!("{name}{step}"));
            let [whole, piped] =
                ["whole", "piped"].map(|name| gateways.call(bystander, &remove(name)));
            let is_atomic = [":0", ":5"].contains(&&*whole) && piped.starts_with(':');
            assert!(is_atomic, "step {step}: {whole}, {piped}");
        }
        assert!(
            gateways.now_ms() - since < 3_000,
            "its own keys took {} ms",
            gateways.now_ms() - since
        );
    }
}

#[test]
fn a_dead_group_delays_only_the_keys_that_its_transactions_have_named() {
    // The last two nodes are a majority for `c`, but not for `f` or `b`.
    let mut gateways = warm_gateways(5, 5);
    for number in 0..12 {
        let client = gateways.connect_to(1 + number % 3);
        let write = if number % 2 == 0 { "MSET {c}# 1 {f}# 1" } else { "MSET {b}# 1 {c}# 1" };
        gateways.ask_and_pass(client, &write.replace('#', &number.to_string()), 1);
    }
    gateways.crash(NodeId(4));
    gateways.crash(NodeId(5));
    gateways.update_view_after(300);
    for node in 1..=3 {
        let client = gateways.connect_to(node);
        let replies =
            gateways.say_briefly(client, "GET f\r\nINCR b\r\nMSET f 1 b 1\r\nDEL b f\r\nGET c");
        assert_eq!(replies, "$-1 :1 +OK :2", "node {node}");
    }
}

#[test]
fn a_slot_moves_although_its_locks_overlap_for_ever() {
    for writes in [
        &multi("INCR {a}#; INCR {b}#; INCR {c}#"),
        "INCR {a}#\r\nINCR {b}#\r\nINCR {c}#\r\nINCR {d}#",
    ] {
        let mut gateways = warm_gateways(3, 3);
        gateways.delay_max = 4;
        let start = |own: u64| {
            Repeater::start(&mut gateways, 1 + own % 3, &writes.replace('#', &own.to_string()))
        };
        let mut all: Vec<_> = (0..9).map(start).collect();
        begin_move(&mut gateways, "b", GroupId(2));
        let has_moved = (0..50).any(|_| {
            repeat(&mut gateways, &mut all, 20);
            serves(&gateways, GroupId(2), "b")
        });
        assert!(has_moved, "{writes}");
        gateways.settle();
        let reader = gateways.connect_to(1);
        for (own, repeater) in all.iter().enumerate() {
            let count = gateways.call(reader, &format!("INCRBY {{b}}{own} 0"));
            assert_eq!(count, format!(":{}", repeater.answered + 1), "{writes}");
        }
    }
}
