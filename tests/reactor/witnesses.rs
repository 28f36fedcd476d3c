//! Tests that a leader asks only a majority to confirm its reads.

use sunstar::base::{Incarnation, NodeId, Term};
use sunstar::wire::client::{Outcome, RequestBuilder, SealedRequest, Voucher};

use super::client::Client;
use super::cluster::{Cluster, G1};

struct Reader {
    cluster: Cluster,
    client: Client,
    leader: NodeId,
    key: String,
}

impl Reader {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(3, 1, 1 << 20, seed);
        cluster.run_until(4_000, |cluster| cluster.sleeps());
        let (mut client, key) = Client::with_key(&mut cluster, G1);
        client.put(&mut cluster, &key, b"v");
        cluster.run_until(4_000, |cluster| cluster.sleeps());
        let leader = cluster.leader(G1).expect("settled");
        Self { cluster, client, leader, key }
    }

    /// Reads once. Returns the milliseconds that it took.
    fn read(&mut self) -> u64 {
        let began = self.cluster.now;
        let reply = self.client.read(&mut self.cluster, self.leader, &self.key);
        assert_eq!((reply.outcome, &reply.answers[0].1[..]), (Outcome::Ok, &b"v"[..]));
        self.cluster.now.since(began).0 / 1_000
    }

    /// The followers and the bytes that each was sent, fewest first.
    fn sent(&self) -> Vec<(u64, NodeId)> {
        let followers = self.cluster.ids().into_iter().filter(|&node| node != self.leader);
        let sent = |node| self.cluster.sent.get(&(self.leader, node)).copied().unwrap_or(0);
        let mut all: Vec<_> = followers.map(|node| (sent(node), node)).collect();
        all.sort_unstable();
        all
    }
}

#[test]
fn one_follower_confirms_most_reads() {
    let mut reader = Reader::new(71);
    reader.read();
    reader.cluster.sent.clear();
    for _ in 0..100 {
        reader.read();
        assert_eq!(
            reader.cluster.reactor(reader.leader).read_fan_out_deadline(),
            None,
            "nothing waits"
        );
    }
    let sent = reader.sent();
    assert!(sent[0].0 > 0 && 3 * sent[0].0 < 2 * sent[1].0, "{sent:?}");
}

#[test]
fn a_follower_that_falls_silent_delays_one_read() {
    let mut reader = Reader::new(72);
    let usual = reader.read();
    reader.cluster.sent.clear();
    assert_eq!(reader.read(), usual);
    let [(0, _), (_, witness)] = reader.sent()[..] else { panic!("{:?}", reader.sent()) };
    reader.cluster.cuts.insert((witness, reader.leader));
    assert_eq!(reader.read(), usual + 2);
    assert!((0..100).all(|_| reader.read() == usual));
}

#[test]
fn a_voucher_counts_only_from_a_followers_known_disk_in_the_leaders_term() {
    let Reader { mut cluster, mut client, leader, key } = Reader::new(73);
    let followers = cluster.others(leader);
    let (node, incarnation) = (followers[0], cluster.incarnation(followers[0]));
    let term = cluster.replica(node, G1).expect("a replica").term;
    let valid = Voucher { node, incarnation, term };
    cluster.cuts.extend(followers.iter().map(|&follower| (follower, leader)));
    for voucher in [
        Voucher { term: term.next(), ..valid },
        Voucher { term: Term(term.0 - 1), ..valid },
        Voucher { incarnation: Incarnation(incarnation.0 + 1), ..valid },
        Voucher { node: leader, incarnation: cluster.incarnation(leader), term },
        valid,
    ] {
        let connection = client.send(&mut cluster, leader, &|request, out| {
            let mut builder = RequestBuilder::new();
            builder.push_get(key.as_bytes());
            builder.set_voucher(Some(voucher));
            let mut frame = builder.seal(request, G1, None, SealedRequest::default());
            frame.add_checksums();
            out.extend_from_slice(frame.bytes());
        });
        let outcome = Client::answer(&mut cluster, connection, 5).map(|reply| reply.outcome);
        assert_eq!(outcome, (voucher == valid).then_some(Outcome::Ok), "{voucher:?}");
    }
}
