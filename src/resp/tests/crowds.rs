//! Many clients at once, each within its own limits, on a gateway whose pool they would overflow together.

use sunstar_base::Change;
use sunstar_pool::Pool;
use sunstar_wire::pubsub::{Batch, BatchId, Kind, Request, ToGateway};

use super::*;

const POOL_BYTES: usize = 4 * MIB;

/// What a client has written, and how much of it the gateway has read.
struct Socket {
    client: ConnectionId,
    written: String,
    read_bytes: usize,
}

impl Harness {
    /// Returns a gateway of a full node with a small pool, and `count` clients. The first has opened the groups' sessions.
    fn with_crowd(count: u64) -> (Self, Vec<ConnectionId>) {
        Self::with_pool_and_crowd(POOL_BYTES, count)
    }

    fn with_pool_and_crowd(pool_bytes: usize, count: u64) -> (Self, Vec<ConnectionId>) {
        let mut env = Self::new(Faults::default());
        let pool = Pool::with_sizes(1 << 30, 1, (pool_bytes, 1 << 10));
        pool.set_spare_memory(0, None, false);
        let (settings, view) = (env.gateway.cx.settings.clone(), env.gateway.topology().clone());
        env.gateway = Gateway::with_pool(settings, view, pool);
        let clients: Vec<_> = (1..=count).map(|id| env.connect(id)).collect();
        assert_eq!(env.send(clients[0], "SET k v\r\n"), "+OK\r\n");
        (env, clients)
    }

    /// Runs one turn as the server does: reads each socket that is not paused. Returns the most that the pool has held.
    fn read_sockets(&mut self, sockets: &mut [Socket]) -> usize {
        let pool = self.gateway.cx.pool.clone();
        for Socket { client, written, read_bytes } in sockets {
            if *read_bytes == written.len() || self.paused_connections.contains(client) {
                continue;
            }
            let is_tight = pool.limits_reading();
            let max = if is_tight { self.gateway.admit_input(*client, self.now) } else { MIB / 4 };
            let bytes = &written.as_bytes()[*read_bytes..written.len().min(*read_bytes + max)];
            if !bytes.is_empty() {
                self.gateway.on_input(*client, bytes, self.now);
            }
            *read_bytes += bytes.len();
        }
        let held = pool.total_used();
        self.tick_after(Micros::from_millis(1));
        self.drain_outputs();
        held.max(pool.total_used())
    }

    /// Runs turns until the gateway has read and answered everything. Returns the most that the pool has held.
    fn serve_sockets(&mut self, sockets: &mut [Socket]) -> usize {
        let mut peak = 0;
        for _ in 0..5_000 {
            peak = peak.max(self.read_sockets(sockets));
            if !self.gateway.is_busy() && sockets.iter().all(|it| it.read_bytes == it.written.len())
            {
                return peak;
            }
        }
        panic!("the crowd is not served");
    }

    /// Runs a turn in which each socket has got up to `bytes` more of `text`, and `millis` pass.
    fn trickle(&mut self, sockets: &mut [Socket], text: &str, bytes: usize, millis: u64) -> usize {
        for Socket { written, .. } in &mut *sockets {
            written.push_str(&text[written.len()..text.len().min(written.len() + bytes)]);
        }
        self.tick_after(Micros::from_millis(millis));
        self.read_sockets(sockets)
    }

    fn publish_batch(&mut self, requests: impl Iterator<Item = Request<'static>>) {
        let id = BatchId { run_id: 0, number: 0 };
        self.gateway
            .on_broker_message(ToGateway::RequestBatch(id, requests.collect::<Batch>()), self.now);
    }
}

fn sockets_with(clients: &[ConnectionId], text: &str) -> Vec<Socket> {
    clients
        .iter()
        .map(|&client| Socket { client, written: text.to_owned(), read_bytes: 0 })
        .collect()
}

#[test]
fn a_crowd_of_writers_waits_and_every_one_is_answered() {
    let set = encode(&["SET", "k", &"v".repeat(30_000)]);
    for (text, reply) in [
        (set.clone(), "+OK\r\n".to_owned()),
        (set.repeat(4), "+OK\r\n".repeat(4)),
        (
            format!("MULTI\r\n{set}{set}DISCARD\r\n"),
            "+OK\r\n+QUEUED\r\n+QUEUED\r\n+OK\r\n".to_owned(),
        ),
    ] {
        let (mut env, clients) = Harness::with_crowd(400);
        let peak = env.serve_sockets(&mut sockets_with(&clients, &text));
        assert!(peak <= POOL_BYTES, "{peak} bytes");
        assert!(clients.iter().all(|&it| env.take_replies(it) == reply) && env.closed.is_empty());
        assert_eq!(env.gateway.cx.pool.total_used(), 0);
    }
}

/// With the pool full of halves, each command would need an overdraft, and so a turn of its own.
#[test]
fn a_crowd_whose_commands_arrive_in_pieces_is_served_many_at_a_time() {
    let (mut env, clients) = Harness::with_crowd(600);
    let set = encode(&["SET", "k", &"v".repeat(12_000)]);
    let mut sockets = sockets_with(&clients, "");
    for _ in 0..200 {
        for Socket { written, read_bytes, .. } in &mut sockets {
            set[..set.len().min(*read_bytes + 2_000)].clone_into(written);
        }
        assert!(env.read_sockets(&mut sockets) <= POOL_BYTES);
    }
    assert!(clients.iter().all(|&it| env.take_replies(it) == "+OK\r\n"));
}

#[test]
fn a_crowd_of_long_commands_takes_turns() {
    let (mut env, clients) = Harness::with_crowd(12);
    let text = "v".repeat(2 * MIB);
    let peak = env.serve_sockets(&mut sockets_with(&clients, &encode(&["ECHO", &text])));
    assert!(peak <= POOL_BYTES + 2 * text.len(), "{peak} bytes");
    assert!(clients.iter().all(|&it| env.take_replies(it) == bulk(&text)));
}

/// Each outgrows the short part, so one overdraws that while another has the overdraft of the long part.
#[test]
fn a_crowd_of_long_transactions_takes_turns() {
    let (mut env, clients) = Harness::with_crowd(8);
    let sets = encode(&["SET", "k", &"v".repeat(100_000)]).repeat(25);
    let peak =
        env.serve_sockets(&mut sockets_with(&clients, &format!("MULTI\r\n{sets}DISCARD\r\n")));
    assert!(peak <= POOL_BYTES + 2 * sets.len(), "{peak} bytes");
    let replies = format!("+OK\r\n{}+OK\r\n", "+QUEUED\r\n".repeat(25));
    assert!(clients.iter().all(|&it| env.take_replies(it) == replies) && env.closed.is_empty());
}

/// Together the uploads are several times the pool. Each sends half at once, and then takes a minute.
#[test]
fn slow_uploads_hold_up_no_other_write() {
    let (long, short) = ("v".repeat(3 * MIB), "v".repeat(600_000));
    let sets = encode(&["SET", "k", &"v".repeat(20_000)]).repeat(150);
    let queued = format!("+OK\r\n{}+OK\r\n", "+QUEUED\r\n".repeat(150));
    for (count, upload, reply, other_bytes) in [
        (1, encode(&["ECHO", &long]), bulk(&long), 2 * MIB),
        (6, encode(&["ECHO", &long]), bulk(&long), 2 * MIB),
        (20, encode(&["ECHO", &short]), bulk(&short), 700_000),
        (1, format!("MULTI\r\n{sets}DISCARD\r\n"), queued, 2 * MIB),
    ] {
        let (mut env, clients) = Harness::with_crowd(count + 1);
        let (writer, slow) = clients.split_first().expect("there are some");
        let mut uploads = sockets_with(slow, &upload[..upload.len() / 2]);
        let value = "o".repeat(other_bytes);
        let mut peak = 0;
        for round in 0..10 {
            let mut other = sockets_with(&[*writer], &encode(&["ECHO", &value]));
            for _ in 0..100 {
                peak = peak.max(env.trickle(&mut uploads, &upload, upload.len() / 6_000, 18));
                peak = peak.max(env.read_sockets(&mut other));
            }
            assert!(env.take_replies(*writer) == bulk(&value), "{count} uploads, round {round}");
        }
        assert!(peak <= POOL_BYTES + upload.len() + 2 * other_bytes, "{peak} bytes");
        env.trickle(&mut uploads, &upload, upload.len(), 0);
        env.serve_sockets(&mut uploads);
        assert!(slow.iter().all(|&it| env.take_replies(it) == reply) && env.closed.is_empty());
        assert!(env.spools.chunks.values().all(VecDeque::is_empty));
        assert_eq!(env.gateway.cx.pool.total_used(), 0);
    }
}

/// Returns a gateway whose client has sent `begun`, which is in the spool by now because another core lacks memory.
fn with_spooled_upload(begun: &str) -> (Harness, [Socket; 1]) {
    let (mut env, clients) = Harness::with_crowd(1);
    let mut upload = [Socket { client: clients[0], written: begun.to_owned(), read_bytes: 0 }];
    env.serve_sockets(&mut upload);
    env.gateway.sync_memory_shortage(true);
    (0..3).for_each(|_| _ = env.trickle(&mut upload, begun, 0, 100));
    assert_eq!(env.gateway.cx.pool.total_used(), 0);
    (env, upload)
}

#[test]
fn an_upload_comes_back_from_the_spool_unchanged_wherever_it_was_cut() {
    let large = (0..200_000).map(|it| format!("{it:07}")).collect::<Vec<_>>().concat();
    let mut words = vec!["ECHO", &large, ""];
    words.extend(["small"].repeat(40_000));
    let command = encode(&words);
    for cut in (command.len() - 22..command.len()).chain([1_300_000]) {
        let (mut env, mut upload) = with_spooled_upload(&command[..cut]);
        let spooled = env.spools.chunks[&SpoolId::Input(upload[0].client)].iter().flatten();
        assert!(spooled.eq(&command.as_bytes()[..cut]), "cut at {cut}");
        upload[0].written = command.clone() + "PING\r\n";
        env.serve_sockets(&mut upload);
        let replies = env.take_replies(upload[0].client);
        assert!(replies.starts_with("-ERR wrong number of arguments for 'echo'"), "{replies}");
        assert!(replies.ends_with("\r\n+PONG\r\n") && replies.lines().count() == 2, "{replies}");
    }
}

#[test]
fn a_spooled_upload_ends_like_any_other_if_it_is_wrong_or_cut_short() {
    let begun = format!("*3\r\n$4\r\nECHO\r\n{}", bulk(&"v".repeat(2 * MIB)));
    let (mut env, [Socket { client, .. }]) = with_spooled_upload(&begun);
    env.assert_reply_prefix(client, "wrong\r\n", "-ERR Protocol error");
    assert_eq!(env.closed, [client]);

    let (mut env, [Socket { client, .. }]) = with_spooled_upload(&begun);
    env.gateway.input_ended(client, env.now);
    env.run_until_idle();
    assert!(env.take_replies(client).is_empty() && env.closed == [client]);

    let (mut env, mut upload) = with_spooled_upload(&begun);
    env.gateway.set_size_limits(8 << 20, 3 << 20);
    upload[0].written.extend([format!("${}\r\n", 4 * MIB), "v".repeat(2 * MIB)]);
    env.serve_sockets(&mut upload);
    assert!(env.take_replies(client).starts_with("-ERR command exceeds maximum allowed size"));
    assert!(
        env.spools.chunks.values().all(VecDeque::is_empty),
        "the rest is skipped, and takes no disk"
    );
}

/// TCP shows that a client has read only when it has freed many KiB, so a slow one seems idle for seconds.
#[test]
fn clients_that_read_a_little_every_few_seconds_are_not_closed() {
    let (mut env, clients) = Harness::with_crowd(101);
    let (newcomer, crowd) = clients.split_first().expect("there are some");
    let value = "v".repeat(80_000);
    env.send(*newcomer, &encode(&["SET", "k", &value]));
    env.unread_bytes.extend(crowd.iter().map(|&it| (it, 0)));
    env.socket_charge = env.gateway.cx.pool.charge(Part::Short, 0);
    let mut sockets = sockets_with(crowd, "GET k\r\n");
    for _ in 0..6 {
        (0..100).for_each(|_| _ = env.trickle(&mut sockets, "GET k\r\n", 0, 49));
        for (&client, unread) in &mut env.unread_bytes {
            *unread = unread.saturating_sub(1_000);
            env.gateway.set_unsent_bytes(client, *unread, env.now);
        }
        let mut late = sockets_with(&[*newcomer], &encode(&["SET", "k", &value]));
        (0..10).for_each(|_| _ = env.read_sockets(&mut late));
        assert_eq!(env.take_replies(*newcomer), "+OK\r\n");
    }
    assert!(
        env.gateway.cx.admission.short.has_crowd() && env.closed.is_empty(),
        "{:?}",
        env.closed
    );
}

#[test]
fn a_lone_pipeline_that_is_written_before_it_is_read_may_exceed_the_pool() {
    let (mut env, clients) = Harness::with_pool_and_crowd(12 * MIB, 1);
    let value = "v".repeat(50_000);
    env.unread_bytes.insert(clients[0], 0);
    env.socket_charge = env.gateway.cx.pool.charge(Part::Short, 0);
    let pair = encode(&["SET", "k", &value]) + "GET k\r\n";
    assert!(env.serve_sockets(&mut sockets_with(&clients, &pair.repeat(500))) > 18 * MIB);
    env.socket_charge.set(0);
    assert!(
        env.read_all(clients[0]) == ("+OK\r\n".to_owned() + &bulk(&value)).repeat(500),
        "they differ, and are too long to show"
    );
}

#[test]
fn a_newcomer_passes_a_crowd_that_has_stalled_with_the_overdraft() {
    let (mut env, clients) = Harness::with_crowd(201);
    let (newcomer, crowd) = clients.split_first().expect("there are some");
    let mut stalled = sockets_with(crowd, &encode(&["SET", "k", &"v".repeat(10_000)])[..9_000]);
    (0..3).for_each(|_| _ = env.read_sockets(&mut stalled));
    let mut large = sockets_with(&[*newcomer], &encode(&["SET", "k", &"v".repeat(500_000)]));
    for _ in 0..500 {
        env.read_sockets(&mut stalled);
        env.read_sockets(&mut large);
    }
    assert!(env.take_replies(*newcomer) == "+OK\r\n" && env.closed.is_empty());
}

#[test]
fn half_read_commands_neither_deadlock_nor_delay_a_small_one() {
    let (mut env, clients) = Harness::with_crowd(301);
    let (bystander, crowd) = clients.split_first().expect("there are some");
    let set = encode(&["SET", "other", &"v".repeat(60_000)]);
    let mut sockets = sockets_with(crowd, &set[..30_000]);
    for _ in 0..10 {
        assert!(env.read_sockets(&mut sockets) <= POOL_BYTES);
    }
    assert!(env.paused_connections.len() > 200);
    env.read_sockets(&mut sockets_with(&[*bystander], "GET k\r\n"));
    assert_eq!(env.take_replies(*bystander), bulk("v"));

    for socket in &mut sockets {
        socket.written.clone_from(&set);
    }
    assert!(env.serve_sockets(&mut sockets) <= POOL_BYTES);
    assert!(crowd.iter().all(|&it| env.take_replies(it) == "+OK\r\n"));
}

#[test]
fn who_stalls_in_a_command_is_closed_but_not_who_waits_for_it() {
    let (mut env, clients) = Harness::with_crowd(100);
    let set = encode(&["SET", "other", &"v".repeat(60_000)]);
    let mut sockets = sockets_with(&clients, &set[..50_000]);
    env.read_sockets(&mut sockets);
    env.read_sockets(&mut sockets);
    let stalled = sockets.iter().filter(|it| it.read_bytes == 50_000).map(|it| it.client);
    let stalled: Vec<_> = stalled.collect();
    assert!((10..50).contains(&stalled.len()), "{}", stalled.len());
    env.tick_after(Micros::from_secs(11));
    env.drain_outputs();
    assert_eq!(env.closed, stalled);
}

#[test]
fn replies_that_do_not_fit_are_read_again_when_there_is_room() {
    let (mut env, clients) = Harness::with_crowd(101);
    let (bystander, crowd) = clients.split_first().expect("there are some");
    let value = "v".repeat(100_000);
    env.send(*bystander, &encode(&["SET", "{k}large", &value]));
    env.unread_bytes.extend(crowd.iter().map(|&it| (it, 0)));
    env.socket_charge = env.gateway.cx.pool.charge(Part::Short, 0);
    let mut sockets = sockets_with(crowd, "GET k\r\nGET {k}large\r\nGET k\r\n");
    for _ in 0..10 {
        env.read_sockets(&mut sockets);
        let unsent = env.socket_charge.bytes();
        assert!((POOL_BYTES / 4..POOL_BYTES).contains(&unsent), "{unsent} bytes");
    }
    env.read_sockets(&mut sockets_with(&[*bystander], "GET k\r\n"));
    assert_eq!(env.take_replies(*bystander), bulk("v"));

    env.unread_bytes.clear();
    env.socket_charge.set(0);
    for &it in crowd {
        env.gateway.set_unsent_bytes(it, 0, env.now);
    }
    env.serve_sockets(&mut sockets);
    let replies = bulk("v") + &bulk(&value) + &bulk("v");
    assert!(crowd.iter().all(|&it| env.take_replies(it) == replies) && env.closed.is_empty());
}

#[test]
fn a_newcomer_waits_seconds_at_most_behind_a_crowd_that_does_not_read() {
    let (mut env, clients) = Harness::with_crowd(301);
    let (newcomer, crowd) = clients.split_first().expect("there are some");
    let value = "v".repeat(80_000);
    env.send(*newcomer, &encode(&["SET", "k", &value]));
    env.unread_bytes.extend(crowd.iter().map(|&it| (it, 0)));
    env.socket_charge = env.gateway.cx.pool.charge(Part::Short, 0);
    let mut sockets = sockets_with(crowd, &"GET k\r\n".repeat(3));
    (0..1_500).for_each(|_| _ = env.read_sockets(&mut sockets));

    let mut late = sockets_with(&[*newcomer], "GET k\r\n");
    (0..3_000).for_each(|_| _ = env.read_sockets(&mut late));
    assert!(env.take_replies(*newcomer) == bulk(&value) && !env.closed.contains(newcomer));
}

#[test]
fn a_client_that_has_gone_costs_no_reads_and_its_writes_still_run() {
    let (mut env, clients) = Harness::with_crowd(2);
    env.gateway.output_ended(clients[1]);
    env.send(clients[1], &"GET k\r\nINCR n\r\n".repeat(100));
    let stats = env.send(clients[0], "INFO commandstats\r\n");
    assert!(stats.contains("cmdstat_incr:calls=100,") && !stats.contains("cmdstat_get"), "{stats}");
}

#[test]
fn a_read_that_a_change_of_state_follows_is_never_repeated() {
    let (mut env, clients) = Harness::with_crowd(2);
    let value = "v".repeat(100_000);
    env.send(clients[0], &encode(&["SET", "k", &value]));
    env.gateway.on_input(clients[1], b"GET k\r\nCLIENT REPLY SKIP\r\nPING\r\nECHO a\r\n", env.now);
    let _full = env.gateway.cx.pool.charge(Part::Short, POOL_BYTES / 2);
    env.run_until_idle();
    assert!(
        env.take_replies(clients[1]) == bulk(&value) + &bulk("a"),
        "they differ, and are too long to show"
    );
    env.check_contains(clients[0], "INFO commandstats\r\n", "cmdstat_ping:calls=1,");
}

#[test]
fn messages_are_stored_once_however_their_subscribers_match() {
    static MESSAGE: [u8; 5_000] = [b'm'; 5_000];
    let subscribe_alike = |_| "SUBSCRIBE news\r\n".to_owned();
    let own_pattern = |id| format!("PSUBSCRIBE [n{id}]ews\r\n");
    let twice = |_| "SUBSCRIBE news\r\nPSUBSCRIBE n*\r\n".to_owned();
    for (subscribe, copies) in
        [(&subscribe_alike as &dyn Fn(u64) -> String, 1), (&own_pattern, 1), (&twice, 2)]
    {
        let (mut env, clients) = Harness::with_crowd(100);
        for &client in &clients {
            env.send(client, &subscribe(client.0));
            env.unread_bytes.insert(client, 0);
        }
        env.publish_batch(std::iter::repeat_n(
            Request::Publish(Kind::Channel, b"news", &MESSAGE),
            50,
        ));
        env.run_until_idle();
        let held = env.gateway.cx.pool.used(Part::Pushed);
        assert!((50 * 5_000..2 * MIB).contains(&held), "{held} bytes");
        for &client in &clients {
            let messages = env.read_all(client);
            assert_eq!(messages.matches(&bulk(&"m".repeat(5_000))).count(), copies * 50);
            assert_eq!(
                messages.split("message\r\n").nth(2).is_some_and(|it| it.starts_with("$2\r\nn*")),
                copies == 2
            );
        }
        assert_eq!(env.closed, []);
    }
}

#[test]
fn an_invalidation_is_stored_once_for_all_clients_with_its_prefix() {
    let (mut env, clients) = Harness::with_crowd(100);
    for &client in &clients {
        env.send(client, "HELLO 3\r\nCLIENT TRACKING ON BCAST PREFIX k\r\n");
        env.unread_bytes.insert(client, 0);
    }
    let keys: Vec<_> = (100..400).map(|number| format!("k{number}").repeat(250)).collect();
    let changed = keys.iter().map(String::as_str).chain(["other"]);
    env.gateway.on_keys_changed(
        changed.map(|key| Change::Key { key: key.as_bytes().into(), by: None }).collect(),
    );
    env.gateway.end_turn();
    env.run_until_idle();
    let held = env.gateway.cx.pool.used(Part::Pushed);
    assert!((300_000..MIB).contains(&held), "{held} bytes");
    let keys: Vec<_> = keys.iter().map(String::as_str).collect();
    let message = format!(">2\r\n{}{}", bulk("invalidate"), encode(&keys));
    assert!(clients.iter().all(|&it| env.read_all(it) == message));
}

#[test]
fn subscriptions_that_fill_the_pool_are_refused_and_nobody_is_closed() {
    let (mut env, clients) = Harness::with_crowd(40);
    let subscribe = encode(&["SUBSCRIBE", &"c".repeat(50_000)]);
    let replies: Vec<_> = clients.iter().map(|&it| env.send(it, &subscribe)).collect();
    env.advance_millis(20_000);
    assert!(replies[0].ends_with(":1\r\n") && replies[39].starts_with("-OOM subscriptions"));
    assert!(env.closed.is_empty() && env.gateway.cx.pool.total_used() < POOL_BYTES);
}

#[test]
fn a_batch_for_many_subscribers_takes_several_turns() {
    let (mut env, clients) = Harness::with_crowd(100);
    for &client in &clients {
        env.send(client, "SUBSCRIBE a b\r\n");
    }
    let publish = |channel| Request::Publish(Kind::Channel, channel, b"m");
    env.publish_batch([publish(b"a"), publish(b"b")].into_iter().cycle().take(800));
    env.drain_outputs();
    let first = env.take_replies(clients[0]);
    env.run_until_idle();
    let both = encode(&["message", "a", "m"]) + &encode(&["message", "b", "m"]);
    assert!(!first.is_empty() && first.len() < both.len() * 200);
    assert!(
        first + &env.take_replies(clients[0]) == both.repeat(400),
        "they differ, and are too long to show"
    );
}

#[test]
fn subscribers_that_take_nothing_are_closed_when_they_overdraw_the_pool() {
    static MESSAGE: [u8; 100_000] = [b'm'; 100_000];
    let (mut env, clients) = Harness::with_crowd(4);
    for &client in &clients {
        env.send(client, "SUBSCRIBE news\r\n");
    }
    env.unread_bytes.extend(clients[1..].iter().map(|&it| (it, 0)));
    for _ in 0..40 {
        env.publish_batch(std::iter::once(Request::Publish(Kind::Channel, b"news", &MESSAGE)));
        env.advance_millis(10);
        assert!(env.gateway.cx.pool.total_used() <= POOL_BYTES);
    }
    env.closed.sort();
    assert_eq!(env.closed, clients[1..]);
    assert!(env.take_replies(clients[0]).len() > 40 * MESSAGE.len());
    env.check_contains(
        clients[0],
        "RESET\r\nINFO memory\r\n",
        ",size=4194304,waiting_clients=0\r\n",
    );
}
