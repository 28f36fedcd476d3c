//! Replies that do not fit a frame. Their pieces need no read-index round, and nothing else may go without one.

use sunstar::base::call::call_of;
use sunstar::base::stage::{ANY_OWNER, Handle, RAW, Stage};
use sunstar::base::{ConnectionId, NodeId, Sequence};
use sunstar::kv::Limits;
use sunstar::wire::client::{FLAG_LONG_VALUE, Operation, OperationKind, RequestBuilder, Status};

use super::client::Client;
use super::cluster::{Cluster, G1};

/// Returns a cluster in which the reply with the value of `k` is long.
fn cluster_with_long_value() -> (Cluster, Client) {
    let mut cluster = Cluster::new(3, 1, 8 << 20, 1).once_led(1);
    cluster.set_limits(Limits { inline_reply_bytes_max: 64, ..Limits::STANDARD });
    let mut client = Client::open(&mut cluster, 1, G1);
    client.put(&mut cluster, "k", &[b'x'; 100]);
    cluster.run_rounds(500);
    (cluster, client)
}

const fn call(value: &[u8]) -> Operation<'_> {
    let (sequence, kind) = (Sequence(0), OperationKind::Call);
    Operation { sequence, kind, flags: 0, key: b"k", value, expected: ANY_OWNER }
}

const fn get(key: &[u8]) -> Operation<'_> {
    Operation { kind: OperationKind::Get, key, expected: &[], ..call(&[]) }
}

fn send_reads(
    cluster: &mut Cluster,
    client: &mut Client,
    node: NodeId,
    reads: &[Operation<'_>],
) -> ConnectionId {
    client.send(cluster, node, &|request, out| {
        let mut builder = RequestBuilder::new();
        for read in reads {
            builder.push(read);
        }
        builder.encode_read(request, G1, out);
    })
}

fn first_value(cluster: &mut Cluster, connection: ConnectionId) -> Option<Vec<u8>> {
    Client::answer(cluster, connection, 200)?.answers.into_iter().next().map(|(_, value)| value)
}

fn request_for_header(handle: &[u8]) -> Vec<u8> {
    Stage::Get(&Handle::read(handle).expect("the reply is long").token, 0, 4).to_call()
}

const HANDLE_BYTES: usize = 33;

const HEADER: [u8; 5] = [RAW, b'$', b'1', b'0', b'0'];

#[test]
fn a_replica_that_is_cut_off_returns_a_piece_but_no_read_beside_it() {
    let (mut cluster, mut client) = cluster_with_long_value();
    let (_, follower) = cluster.leader_and_follower(G1);
    let read = send_reads(&mut cluster, &mut client, follower, &[call(&call_of(["GET", "k"]))]);
    let piece = request_for_header(&first_value(&mut cluster, read).expect("a handle"));
    cluster.cut_off(follower, cluster.others(follower));
    client.put(&mut cluster, "k", b"new");
    let alone = send_reads(&mut cluster, &mut client, follower, &[call(&piece)]);
    assert_eq!(first_value(&mut cluster, alone), Some(HEADER.to_vec()));
    let mixed = send_reads(&mut cluster, &mut client, follower, &[call(&piece), get(b"k")]);
    assert_eq!(first_value(&mut cluster, mixed), None);
}

#[test]
fn a_reply_that_waits_to_be_fetched_takes_unused_memory_and_then_the_pool() {
    for is_full in [false, true] {
        let (mut cluster, mut client) = cluster_with_long_value();
        if is_full {
            cluster.memory_max = 1;
            cluster.restart_all();
            cluster.set_limits(Limits { inline_reply_bytes_max: 64, ..Limits::STANDARD });
        }
        let leader = cluster.await_leader(2_000, G1);
        cluster.run_rounds(500);
        let held = |cluster: &Cluster| {
            let reactor = cluster.reactor(leader);
            (reactor.unused_memory_bytes(), reactor.pooled_bytes() as u64)
        };
        let before = held(&cluster);
        let read = send_reads(&mut cluster, &mut client, leader, &[call(&call_of(["GET", "k"]))]);
        let handle =
            Handle::read(&first_value(&mut cluster, read).expect("a reply")).expect("long");
        let (unused, pooled) = held(&cluster);
        let taken = (before.0 - unused >= handle.length, pooled - before.1 >= handle.length);
        assert_eq!(taken, (!is_full, is_full));

        let whole = Stage::Get(&handle.token, 0, handle.length).to_call();
        let fetch = send_reads(&mut cluster, &mut client, leader, &[call(&whole)]);
        first_value(&mut cluster, fetch).expect("a piece");
        assert_eq!(held(&cluster), before);
    }
}

#[test]
fn a_lagging_replica_does_not_report_the_reply_of_a_write_as_gone() {
    let (mut cluster, mut client) = cluster_with_long_value();
    let (leader, follower) = cluster.leader_and_follower(G1);
    cluster.cut(leader, follower);
    let (session, sequence) = (client.session, Sequence(client.sequence + 1));
    let written = client.until_applied(&mut cluster, |request, out| {
        let mut builder = RequestBuilder::new();
        builder.push(&Operation { sequence, ..call(&call_of(["GETDEL", "k"])) });
        builder.encode_write(request, G1, session, sequence, out);
    });
    let piece = request_for_header(&written.answers[0].1);
    cluster.cuts.clear();
    let fetch = send_reads(&mut cluster, &mut client, follower, &[call(&piece)]);
    assert_eq!(first_value(&mut cluster, fetch), Some(HEADER.to_vec()));
}

#[test]
fn a_get_returns_a_long_string_only_with_its_flag() {
    let (mut cluster, mut client) = cluster_with_long_value();
    let grow = call_of(["SETRANGE", "k", "1048576", "x"]);
    client.write(&mut cluster, OperationKind::Call, "k", &grow);
    let leader = cluster.await_leader(1, G1);
    for (flags, inline_reply_bytes_max, expected) in [
        (0, 2 << 20, [(Status::ValueTooLarge, 0), (Status::ReplyFull, 0)]),
        (FLAG_LONG_VALUE, 2 << 20, [(Status::Ok, (1 << 20) + 1), (Status::NotFound, 0)]),
        (FLAG_LONG_VALUE, 64, [(Status::ValueTooLarge, HANDLE_BYTES), (Status::NotFound, 0)]),
    ] {
        cluster.set_limits(Limits { inline_reply_bytes_max, ..Limits::STANDARD });
        let reads = [Operation { flags, ..get(b"k") }, get(b"missing")];
        let sent = send_reads(&mut cluster, &mut client, leader, &reads);
        let answers = Client::answer(&mut cluster, sent, 200).expect("a reply").answers;
        let found: Vec<_> = answers.iter().map(|(it, value)| (it.status, value.len())).collect();
        assert_eq!(found, expected);
    }
}

/// The client repeats a read that did not fit. If a later one were answered now, it would show an older state.
#[test]
fn no_read_is_answered_behind_one_that_does_not_fit() {
    let (mut cluster, mut client) = cluster_with_long_value();
    client.put(&mut cluster, "large", &vec![0; 1_000_000]);
    let (leader, long) = (cluster.await_leader(1, G1), call_of(["GET", "k"]));
    for mut reads in [vec![get(b"large"); 5], vec![call(&long); 129]] {
        reads.push(get(b"k"));
        let sent = send_reads(&mut cluster, &mut client, leader, &reads);
        let answers = Client::answer(&mut cluster, sent, 200).expect("a reply").answers;
        assert!(answers.iter().rev().take(2).all(|(it, _)| it.status == Status::ReplyFull));
    }
}
