//! The histories of feeds give way to keys. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ConnectionId, GroupId, NodeId, Sequence};
use sunstar::wire::client::{Operation, OperationKind, RequestBuilder, Status};

use super::eviction::{configure, each, fill, left};
use super::rivals::{QUIET, Repeater, begin_move, cluster, owner, repeat, serves, warmed};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::gateways::Gateways;

const MEMORY: u64 = 16 << 20;

/// The size of the string that each feed has, and so of each of its revisions.
const VALUE: usize = 60_000;

fn small_cluster(nodes: u64, groups: u32) -> Cluster {
    let mut cluster = cluster(nodes, groups);
    cluster.restart_with_memory(MEMORY);
    cluster
}

fn connect(cluster: Cluster, policy: &str) -> (Gateways, ConnectionId) {
    let mut gateways = warmed(Gateways::on_every_node(cluster, 0));
    let client = configure(&mut gateways, 0, policy);
    (gateways, client)
}

/// Creates a feed with one key, and returns its cursor.
fn create_feed(gateways: &mut Gateways, client: ConnectionId, prefix: &str) -> String {
    assert_eq!(gateways.call(client, &format!("FEED CREATE {prefix} MAXBYTES 99000000")), "+OK");
    let create = format!("SETRANGE {prefix}key {} x", VALUE - 1);
    assert_eq!(gateways.call(client, &create), format!(":{VALUE}"));
    let info = gateways.call(client, &format!("FEED INFO {prefix}"));
    info.rsplit(' ').next().expect("the cursor comes last").to_owned()
}

/// Adds about `bytes` of revisions to a feed, by writes that need no memory themselves.
fn revise(gateways: &mut Gateways, client: ConnectionId, prefix: &str, bytes: u64) {
    let count = usize::try_from(bytes).expect("it is small") / VALUE;
    assert_eq!(each(gateways, client, 0..count, |it| format!("SETRANGE {prefix}key 0 {it}")), 0);
}

/// Fills the node that has least memory with the history of the feed `{a}/`, and returns an early cursor.
fn fill_with_history(gateways: &mut Gateways, client: ConnectionId) -> String {
    let cursor = create_feed(gateways, client, "{a}/");
    revise(gateways, client, "{a}/", 2 * MEMORY);
    assert!(working_bytes(gateways) > MEMORY * 3 / 4, "{}", working_bytes(gateways));
    cursor
}

fn working_bytes(gateways: &Gateways) -> u64 {
    gateways.cluster.brief_status(NodeId(1)).working_bytes
}

fn has_gap(gateways: &mut Gateways, client: ConnectionId, prefix: &str, cursor: &str) -> bool {
    gateways.call(client, &format!("FEED READ {prefix} {cursor} COUNT 1")).starts_with("-GAP")
}

/// Creates a string of `bytes`, and returns whether there was room.
fn store(gateways: &mut Gateways, client: ConnectionId, key: &str, bytes: u64) -> bool {
    let reply = gateways.call(client, &format!("SETRANGE {key} {} x", bytes - 1));
    assert!(reply == format!(":{bytes}") || reply.starts_with("-OOM"), "{reply}");
    reply.starts_with(':')
}

#[test]
fn no_write_is_refused_and_no_key_evicted_for_a_history() {
    for (groups, policy) in
        [(1, "noeviction"), (3, "noeviction"), (1, "allkeys-lru"), (3, "allkeys-lfu")]
    {
        let (mut gateways, client) = connect(small_cluster(3, groups), policy);
        fill(&mut gateways, client, "early", 0..100, "");
        let cursor = fill_with_history(&mut gateways, client);
        fill(&mut gateways, client, "{b}", 0..1_000, "");
        assert!(working_bytes(&gateways) > MEMORY / 2, "only what is needed goes");
        assert!(store(&mut gateways, client, "{a}large", MEMORY / 3), "{policy}");
        assert!(store(&mut gateways, client, "{c}large", MEMORY / 3), "{policy}");
        assert_eq!(left(&mut gateways, client, "early", 0..100), 100);
        assert_eq!(gateways.evicted_keys(), 0, "{policy}");
        assert!(has_gap(&mut gateways, client, "{a}/", &cursor));
        gateways.cluster.assert_converges(1_000);
    }
}

#[test]
fn a_follower_with_less_memory_has_the_leaders_trim() {
    let mut cluster = cluster(3, 1);
    cluster.memory_max = MEMORY;
    cluster.crash(NodeId(3));
    cluster.start(NodeId(3));
    let (mut gateways, client) = connect(cluster, "noeviction");
    fill_with_history(&mut gateways, client);
    assert!(store(&mut gateways, client, "b", MEMORY / 2));
    assert_ne!(gateways.cluster.leader(owner(&gateways, "a")), Some(NodeId(3)));
}

/// The writes need no memory themselves, so none of them is ever deferred or refused.
#[test]
fn busy_feeds_of_several_groups_keep_within_the_nodes_memory() {
    let (mut gateways, client) = connect(small_cluster(3, 3), "noeviction");
    let prefixes = ["{a}/", "{b}/", "{c}/"];
    for prefix in prefixes {
        create_feed(&mut gateways, client, prefix);
    }
    assert!(store(&mut gateways, client, "{a}large", MEMORY / 2));
    let writers = prefixes.map(|_| gateways.connect_to(1));
    for _ in 0..20 {
        for (writer, prefix) in writers.into_iter().zip(prefixes) {
            gateways.ask(writer, &vec![format!("SETRANGE {prefix}key 0 x"); 20].join("\r\n"));
        }
        gateways.pass(QUIET);
        assert!(working_bytes(&gateways) < MEMORY * 3 / 4, "{}", working_bytes(&gateways));
    }
    assert!(working_bytes(&gateways) > MEMORY / 4, "it was not tried");
}

/// The third node leads a lane, but cannot hear the first, whose lane has the writes that make the history grow.
#[test]
fn a_lane_whose_leader_lags_costs_no_history() {
    let [first, third] = [1, 3].map(NodeId);
    for is_atomic in [false, true] {
        let mut cluster = Cluster::with_lanes(3, 4 << 20);
        cluster.restart_with_memory(4 * MEMORY);
        let (mut gateways, client) = connect(cluster, "noeviction");
        let mut late = Client::open(&mut gateways.cluster, 77, GroupId(1));
        let cursor = create_feed(&mut gateways, client, "{a}/");
        gateways.pass(1_000);
        gateways.cluster.cut(first, third);
        revise(&mut gateways, client, "{a}/", 2 * MEMORY);

        let sent = [(); 3].map(|()| overwrite(&mut gateways.cluster, &mut late, third, is_atomic));
        gateways.pass(QUIET);
        gateways.cluster.mend_cuts();
        gateways.pass(1_000);
        let retry = overwrite(&mut gateways.cluster, &mut late, third, is_atomic);
        let statuses = [sent[0], retry].map(|it| {
            Client::answer(&mut gateways.cluster, it, 100).expect("answered").answers[0].0.status
        });
        assert!(!has_gap(&mut gateways, client, "{a}/", &cursor));
        assert_eq!(statuses, [Status::WindowExceeded, Status::Ok]);
    }
}

/// Sends a write that needs no memory, except for its revision in the feed `{a}/`.
fn overwrite(cluster: &mut Cluster, by: &mut Client, at: NodeId, is_atomic: bool) -> ConnectionId {
    by.sequence += 1;
    let (group, session, sequence) = (by.group, by.session, Sequence(by.sequence));
    by.send(cluster, at, &|request, out| {
        let (mut builder, kind) = (RequestBuilder::new(), OperationKind::Put);
        let (key, value, expected) = (&b"{a}/key"[..], &vec![1; VALUE - 1_000], &[][..]);
        builder.push(&Operation { sequence, kind, flags: 0, key, value, expected });
        if is_atomic {
            builder.make_atomic();
        }
        builder.encode_write(request, group, session, Sequence(1), out);
    })
}

#[test]
fn small_histories_outlast_a_large_one() {
    let (mut gateways, client) = connect(small_cluster(1, 3), "noeviction");
    let small = ["{a}small/", "{b}small/"].map(|prefix| {
        let cursor = create_feed(&mut gateways, client, prefix);
        revise(&mut gateways, client, prefix, 300_000);
        (prefix, cursor)
    });
    fill_with_history(&mut gateways, client);
    assert!(store(&mut gateways, client, "c", MEMORY / 2));
    for (prefix, cursor) in small {
        assert!(!has_gap(&mut gateways, client, prefix, &cursor), "{prefix}");
    }
}

#[test]
fn a_write_that_cannot_fit_leaves_the_histories_and_hinders_no_other() {
    let (mut gateways, client) = connect(small_cluster(3, 1), "noeviction");
    fill_with_history(&mut gateways, client);
    assert!(!store(&mut gateways, client, "huge", 2 * MEMORY));
    fill(&mut gateways, client, "key", 0..25, "");
    assert!(working_bytes(&gateways) > MEMORY * 3 / 4);
    assert!(!store(&mut gateways, client, "huge", 2 * MEMORY));
    assert!(store(&mut gateways, client, "large", MEMORY / 2));
}

#[test]
fn a_write_that_needs_more_than_the_histories_evicts_only_the_rest() {
    let (mut gateways, client) = connect(small_cluster(1, 3), "allkeys-lru");
    fill(&mut gateways, client, "key", 0..6_000, "");
    create_feed(&mut gateways, client, "{a}/");
    revise(&mut gateways, client, "{a}/", MEMORY);
    assert!(store(&mut gateways, client, "{a}large", MEMORY * 5 / 8));
    assert!((1..3_000).contains(&gateways.evicted_keys()), "{}", gateways.evicted_keys());
}

#[test]
fn a_node_fills_with_keys_and_then_refuses_although_a_feed_is_busy() {
    let (mut gateways, client) = connect(small_cluster(1, 3), "noeviction");
    fill_with_history(&mut gateways, client);
    let mut writers = [Repeater::start(&mut gateways, 1, "SETRANGE {a}/key 0 y")];
    for number in 0.. {
        gateways.ask(client, &format!("SETRANGE {{b}}{number} 199999 x"));
        let reply = loop {
            repeat(&mut gateways, &mut writers, 1);
            if let Some(reply) = gateways.take_replies(client, 1) {
                break reply;
            }
        };
        if reply != ":200000" {
            assert!(reply.starts_with("-OOM"), "{reply}");
            break;
        }
    }
    let status = gateways.cluster.brief_status(NodeId(1));
    assert!(status.state_bytes - status.working_bytes > MEMORY * 7 / 8, "{status:?}");
}

#[test]
fn a_slot_moves_although_histories_fill_its_nodes() {
    for moved in ["{a}", "{b}"] {
        let (mut gateways, client) = connect(small_cluster(3, 3), "noeviction");
        assert!(store(&mut gateways, client, &format!("{moved}large"), MEMORY / 8));
        fill_with_history(&mut gateways, client);
        let to = owner(&gateways, "c");
        begin_move(&mut gateways, moved, to);
        let has_moved = (0..100).any(|_| {
            gateways.pass(50);
            serves(&gateways, to, moved)
        });
        assert!(has_moved, "{moved}");
        assert!(store(&mut gateways, client, "b", MEMORY * 2 / 3), "{moved}");
        gateways.cluster.assert_converges(1_000);
    }
}
