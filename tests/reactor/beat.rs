//! Tests that a leader which is short of CPU time batches requests at a fixed interval.

use sunstar::base::Micros;
use sunstar::wire::client::{OperationKind, Outcome};

use super::client::{Client, read_frame, reply_of};
use super::cluster::{Cluster, G1};

const REQUESTS: u64 = 200;

/// Sends the leader a request in every millisecond, each on a connection of its own. Returns the
/// number of different moments at which they were answered.
fn rounds(cpu_wait: Micros, writes: bool) -> u64 {
    let mut cluster = Cluster::new(3, 1, 1 << 20, 81);
    cluster.run_until(4_000, |cluster| cluster.sleeps());
    let (mut client, key) = Client::with_key(&mut cluster, G1);
    client.put(&mut cluster, &key, b"v");
    let leader = cluster.leader(G1).expect("it has just written");
    cluster.reactor_mut(leader).record_cpu_wait(cpu_wait);
    let read = read_frame(G1, &key);
    let (mut open, mut rounds) = (Vec::new(), 0);
    // The extra rounds allow one batching interval and a round trip, but no heartbeat that could wake the group.
    for k in 0..REQUESTS + 7 {
        if k < REQUESTS {
            client.sequence += 1;
            let write = client.frame(OperationKind::Put, &key, b"w");
            open.push(client.send(&mut cluster, leader, if writes { &write } else { &read }));
        }
        cluster.round();
        let before = open.len();
        open.retain(|it| {
            let reply = cluster.replies.remove(it).map(|bytes| reply_of(&bytes));
            reply.inspect(|reply| assert_eq!(reply.outcome, Outcome::Ok)).is_none()
        });
        rounds += u64::from(open.len() < before);
    }
    assert_eq!(open, [], "unanswered");
    rounds
}

#[test]
fn writes_and_reads_share_rounds_while_the_cpu_is_short() {
    for writes in [true, false] {
        let (prompt, short) = (rounds(Micros(0), writes), rounds(Micros(1_000), writes));
        assert!(prompt >= REQUESTS * 2 / 3 && short < REQUESTS / 2, "{writes}: {prompt}, {short}");
    }
}
