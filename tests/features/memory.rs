//! Tests the memory limit: writes beyond it are rejected, while reads continue and deletes free memory.
//! Connection buffers are limited too: a crowd waits, and who takes no replies is disconnected.

use std::io::Write;
use std::path::Path;

use sunstar::base::GroupId;
use sunstar::client::blocking::Client;
use sunstar::client::{ClientError, Rejection};
use sunstar::wire::client::{Outcome, RequestBuilder};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{wait_for, wait_until};

use crate::support::{
    ONE, ONE_SMP2, RawConnection, THREE, connect, encoded, key_of, read_frame, start_native,
    testbed,
};

const MIB: usize = 1 << 20;

/// A value so large that about a hundred copies fill a test node's memory.
static VALUE: [u8; 300 << 10] = [b'v'; 300 << 10];

#[test]
fn writes_past_the_bound_are_refused_until_deletes_make_room() {
    let (cluster, mut client) = start_native(THREE, &["--memory=32MiB"]);
    let written = fill(&mut client, key);
    assert!(written > 32, "refused after {written} values of 300 KiB");
    for node in cluster.all() {
        let core = &node.status().expect("it runs").cores[0];
        assert_eq!(core.memory_max, 32 << 20);
        assert!(core.state_bytes <= core.memory_max + (2 << 20), "{core:?}");
        assert!(!core.disk_full, "{core:?}");
    }

    let found = client.get(key(0).as_bytes()).expect("reads go on").value;
    assert_eq!(found.as_deref(), Some(&VALUE[..]));
    client.put(key(1).as_bytes(), &VALUE).expect("an overwrite of the same size takes no memory");
    let refused = client.put(key(written).as_bytes(), &VALUE).expect_err("there is no memory");
    assert!(refused.to_string().contains("--memory"), "the remedy is named: {refused}");
    // Another client opens a session of its own for it.
    let mut other = connect(&cluster);
    for number in 0..written / 2 {
        other.delete(key(number).as_bytes()).expect("deletes go on");
    }
    // A follower may lag here, because only the leader must have applied the deletes.
    client.put(key(0).as_bytes(), b"room again").expect("a write below the bound");
    assert_eq!(client.get(key(0).as_bytes()).expect("a read").value.unwrap(), b"room again");
    wait_until("all nodes hold less than they may", || {
        let mut statuses = cluster.all().iter().map(|node| node.status().expect("it runs"));
        statuses.all(|it| it.cores[0].state_bytes < it.cores[0].memory_max)
    });
    cluster.assert_replicas_agree();
}

/// The memory limit applies to the whole node, regardless of its cores and the placement of its groups.
#[test]
fn one_slot_gets_the_memory_of_all_cores_and_gives_it_back() {
    let (mut cluster, mut client) = start_native(ONE_SMP2, &["--memory=64MiB"]);
    let map = RawConnection::greet(cluster.node(0).config().client, GroupId(1)).0.map();
    for group in [GroupId(1), GroupId(2)] {
        let tag = String::from_utf8(key_of(&map, group)).expect("text");
        let key = |number: usize| format!("{{{tag}}}{number}").into_bytes();
        let written = fill(&mut client, key);
        let cores = cluster.node(0).status().expect("it runs").cores;
        let used: u64 = cores.iter().map(|core| core.state_bytes).sum();
        assert!((62 << 20..=64 << 20).contains(&used), "{group} is refused at {used} bytes");
        for number in 0..written {
            client.delete(&key(number)).expect("deletes go on");
        }
    }
}

/// Many connections leave replies unread, in total about ten times the core's pool.
#[test]
fn many_connections_hold_no_more_than_one_bound() {
    const GREEDY: usize = 64;
    static LARGE: [u8; MIB] = [b'v'; MIB];
    let (mut cluster, mut client) = start_native(ONE, &["--memory=32MiB"]);
    let address = cluster.node(0).config().client;
    let (mut asking, _) = RawConnection::greet(address, GroupId(1));
    let key = key_of(&asking.map(), GroupId(1));
    client.put(&key, &LARGE).expect("there is memory for it");
    let before = cluster.node(0).process().resident_bytes();

    let mut greedy = Vec::new();
    for _ in 0..GREEDY {
        let (mut connection, _) = RawConnection::greet(address, GroupId(1));
        for request in 0..8 {
            // The node may close the connection during the send.
            let _ = connection.send(&read_frame(request, GroupId(1), &key));
        }
        greedy.push(connection);
        let core = &cluster.node(0).status().expect("it runs").cores[0];
        assert!(core.client_buffers_bytes <= core.client_buffers_max, "{core:?}");
        assert!(core.pool_bytes <= core.pool_max, "{core:?}");
    }
    let core = &cluster.node(0).status().expect("it runs").cores[0];
    assert_eq!(core.pool_max, 68 << 20);
    assert!(core.client_buffers_bytes > core.client_buffers_max / 4, "it was not tried: {core:?}");
    // The kernel may have taken so many replies that there is still room. Then nobody is closed until they ask for more.
    wait_until("a client is closed", || {
        for connection in &mut greedy {
            let _ = connection.send(&read_frame(8, GroupId(1), &key));
        }
        cluster.node(0).log().contains("its untaken replies hold")
    });
    let grown = cluster.node(0).process().resident_bytes().saturating_sub(before);
    // The bound allows for one event-loop turn's replies, and for freed memory that the allocator retains
    // (`io/system/allocator.rs`).
    let tried = GREEDY * 8 * MIB;
    assert!(grown < tried as u64 / 2, "{} MiB more than before", grown >> 20);

    let read = wait_for("the pool has room", || {
        Some(asking.read(1, GroupId(1), &key)).filter(|it| it.outcome != Outcome::Overloaded)
    });
    assert_eq!((read.outcome, read.value.len()), (Outcome::Ok, MIB), "who holds little is served");
    client.put(&key, b"and so is a write").expect("it serves");
    drop(greedy);
    let held_bytes = || cluster.all()[0].status().expect("it runs").cores[0].client_buffers_bytes;
    wait_until("nothing is held any more", || held_bytes() == 0);
}

/// Native clients ask for several times the pool at once, and begin to read only when the node has answered.
#[test]
fn native_readers_wait_for_the_pool_and_are_not_closed() {
    const READERS: usize = 12;
    const READS: u64 = 12;
    let (cluster, mut client) = start_native(ONE, &["--memory=32MiB"]);
    let (address, group) = (cluster.all()[0].config().client, GroupId(1));
    let key = key_of(&RawConnection::greet(address, group).0.map(), group);
    client.put(&key, &vec![b'v'; MIB]).expect("there is memory for it");
    let frames: Vec<u8> = (0..READS).flat_map(|request| read_frame(request, group, &key)).collect();
    let mut readers = [(); READERS].map(|()| RawConnection::greet(address, group).0);

    for reader in &mut readers {
        reader.send(&frames).expect("the kernel takes it");
    }
    // Reads are answered in order, so those of the readers have been by now.
    client.get(b"absent").expect("a small read does not wait");
    std::thread::scope(|scope| {
        for reader in &mut readers {
            scope.spawn(|| {
                let mut unanswered = READS;
                while unanswered > 0 {
                    let reply = reader.receive_reply();
                    if reply.outcome == Outcome::Overloaded {
                        reader.send(&read_frame(reply.request, group, &key)).expect("still open");
                    } else {
                        assert_eq!((reply.outcome, reply.value.len()), (Outcome::Ok, MIB));
                        unanswered -= 1;
                    }
                }
            });
        }
    });
}

/// Native and Redis clients each send half of a large request, in total more than the core's pool. Then they all finish.
#[test]
fn half_sent_requests_wait_and_are_all_answered() {
    const CLIENTS: usize = 80;
    let (mut cluster, gateways) = testbed().start_resp(ONE, &["--memory=32MiB"]);
    let (address, group) = (cluster.node(0).config().client, GroupId(1));
    let tag = key_of(&RawConnection::greet(address, group).0.map(), group);
    let (key, mut builder) =
        ([b"{", &tag[..], b"}", &[b'k'; 1_000]].concat(), RequestBuilder::new());
    (0..1_000).for_each(|_| builder.push_get(&key));
    let frame = encoded(|out| builder.encode_read(1, group, out));
    let set = [b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n", &vec![b'v'; 1_000_000][..], b"\r\n"];
    let set = set.concat();
    let (frame, set) = (frame.split_at(frame.len() / 2), set.split_at(set.len() / 2));
    let mut natives = [(); CLIENTS].map(|()| RawConnection::greet(address, group).0);
    let mut others = [(); CLIENTS].map(|()| Connection::connect(gateways[0]));
    for (native, other) in natives.iter_mut().zip(&mut others) {
        native.send(frame.0).expect("the kernel takes it");
        other.stream().write_all(set.0).expect("the kernel takes it");
    }
    let mut bystander = Connection::connect(gateways[0]);
    assert_eq!(bystander.ask("INCR n"), ":1");
    let core = &cluster.node(0).status().expect("it runs").cores[0];
    assert!(
        (core.pool_max / 4..=core.client_buffers_max).contains(&core.client_buffers_bytes),
        "{core:?}"
    );

    std::thread::scope(|scope| {
        for (native, other) in natives.iter_mut().zip(&mut others) {
            scope.spawn(|| {
                native.send(frame.1).expect("it is not closed");
                assert_eq!(native.receive_reply().request, 1);
            });
            scope.spawn(|| {
                other.stream().write_all(set.1).expect("it is not closed");
                assert_eq!(other.receive_raw().expect("a reply"), b"+OK\r\n");
            });
        }
    });
}

/// Blocked clients have pipelines behind them, in total five times what the pool has for them. Half of them leave.
#[test]
fn pipelines_behind_blocked_commands_wait_on_the_disk() {
    const CLIENTS: usize = 400;
    let (cluster, gateways) = testbed().start_resp(ONE, &["--memory=32MiB"]);
    let set = [b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$400000\r\n", &vec![b'v'; 400_000][..], b"\r\n"];
    let pipeline = [&b"BLPOP queue 0\r\n"[..], &set.concat(), b"INCR done\r\n"].concat();
    let mut producer = Connection::connect(gateways[0]);
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| Connection::connect(gateways[0])).collect();
    for client in &mut clients {
        client.stream().write_all(&pipeline).expect("the kernel takes it");
    }
    let mut await_blocked = |count: usize| {
        let line = format!("blocked_clients:{count}");
        let has_line = |info: String| info.split_whitespace().any(|it| it == line);
        wait_until(&line, || has_line(producer.ask("INFO clients")));
    };
    await_blocked(CLIENTS);
    wait_until("a pipeline is on the disk", || has_spool(cluster.directory()));
    clients.truncate(CLIENTS / 2);
    await_blocked(CLIENTS / 2);

    assert_eq!(producer.ask(&format!("RPUSH queue{}", " job".repeat(CLIENTS))), ":400");
    for client in &mut clients {
        let [job, set, _] = [(); 3].map(|()| client.receive_raw().expect("it is not closed"));
        assert_eq!([job, set].concat(), b"*2\r\n$5\r\nqueue\r\n$3\r\njob\r\n+OK\r\n");
    }
    assert_eq!(producer.ask("LLEN queue"), ":200", "who has left takes nothing");
    assert_eq!(producer.ask("INCRBY done 0"), ":200");
    drop(clients);
    wait_until("the spools are removed", || !has_spool(cluster.directory()));
}

fn has_spool(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_spool(&entry.path())),
        Err(_) => path.to_string_lossy().ends_with(".spool.tmp"),
    }
}

fn key(number: usize) -> String {
    format!("{{k}}{number}")
}

/// Writes numbered keys until the memory is full, and returns how many were accepted.
fn fill<K: AsRef<[u8]>>(client: &mut Client, key: impl Fn(usize) -> K) -> usize {
    let is_refused = |&number: &usize| match client.put(key(number).as_ref(), &VALUE) {
        Ok(_) => false,
        Err(ClientError::Rejected(Rejection::MemoryFull)) => true,
        Err(error) => panic!("{error}"),
    };
    (0..1_000).find(is_refused).expect("the memory fills up")
}
