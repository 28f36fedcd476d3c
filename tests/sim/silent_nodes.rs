//! Tests workers whose node or host falls silent while they wait, and what it costs the living to prove that they live.

use sunstar::base::call::call_of;
use sunstar::base::{ClusterVersion, ConnectionId, GroupId, Micros, NodeId};
use sunstar::client::{Command, Reply};
use sunstar::sim::{ClusterSpec, Testbench};

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
const SILENT: NodeId = NodeId(3);

const PAUSE: Micros = Micros::from_millis(100);

const GROUP_READ: &str = "XREADGROUP GROUP g c COUNT 1 BLOCK 0 NOACK STREAMS @q >";

/// How workers wait, and how the job `#` arrives. `@` is a hash tag of the first group, and `%` one of the second.
const QUEUES: [(&str, &str); 16] = [
    ("BLPOP @q 0", "RPUSH @q #"),
    ("BRPOP @none @q 0", "LPUSH @q #"),
    ("BLMPOP 0 1 @q LEFT COUNT 1", "RPUSH @q #"),
    ("BLMOVE @q @running LEFT LEFT 0", "RPUSH @q #"),
    ("BRPOPLPUSH @q %running 0", "LPUSH @q #"),
    ("BZPOPMIN @q 0", "ZADD @q 1 #"),
    ("BZMPOP 0 1 @q MIN", "ZADD @q 1 #"),
    ("BLPOP %none @q 0", "RPUSH @q #"),
    (GROUP_READ, "XADD @q * job #"),
    ("BLPOP @q 0", "RPUSH @new #; RENAME @new @q"),
    ("BLPOP @q 0", "RPUSH %new #; RENAME %new @q"),
    ("BLPOP @q 0", "RPUSH %new #; LMOVE %new @q LEFT RIGHT"),
    ("BLPOP @q 0", "MULTI; RPUSH @q #; INCR @count; EXEC"),
    ("BLPOP @q 0", "MULTI; RPUSH @q #; INCR %count; EXEC"),
    ("BLPOP @q 0", "EVAL redis.call('rpush',KEYS[1],ARGV[1]) 1 @q #"),
    ("BLPOP @q 0", "EVAL redis.call('rpush',KEYS[2],ARGV[1]) 2 %none @q #"),
];

/// Three nodes, each of which leads the group with its number.
struct Bench {
    bench: Testbench,
    tags: [String; 2],
}

impl Bench {
    fn new(lanes: u16, version: ClusterVersion) -> Self {
        let spec = ClusterSpec { lanes, ..ClusterSpec::for_measuring(3) };
        let bench = Testbench::at_version(1, spec, version);
        Self { tags: [1, 2].map(|group| bench.tag_in(GroupId(group))), bench }
    }

    fn newest() -> Self {
        Self::new(1, ClusterVersion::NEWEST)
    }

    fn expand(&self, text: &str) -> String {
        text.replace('@', &self.tags[0]).replace('%', &self.tags[1])
    }

    fn send(&mut self, client: ConnectionId, command: &str) {
        let command = self.expand(command);
        self.bench.send(client, &[&command.split(' ').collect::<Vec<_>>()]);
    }

    /// Runs commands one after the other, and returns the last reply.
    fn run(&mut self, client: ConnectionId, commands: &str) -> Reply {
        let mut reply = Reply::Integer(0);
        for command in commands.split("; ") {
            self.send(client, command);
            reply = self.bench.await_reply(client).0;
            assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        }
        reply
    }

    /// Puts a worker of each of `nodes` in line, in that order.
    fn wait<const N: usize>(&mut self, nodes: [NodeId; N], command: &str) -> [ConnectionId; N] {
        nodes.map(|node| {
            let worker = self.bench.connect(node);
            self.send(worker, command);
            self.bench.run_for(PAUSE);
            worker
        })
    }

    fn silence(&mut self, node: NodeId) {
        self.bench.world.lose_power(node);
        self.bench.run_for(Micros::from_millis(5));
    }

    /// Waits for a worker's reply, and returns the number of the job in it.
    fn job_of(&mut self, worker: ConnectionId) -> Option<u32> {
        job_in(&self.bench.await_reply(worker).0)
    }
}

fn job_in(reply: &Reply) -> Option<u32> {
    match reply {
        Reply::Array(items) => items.iter().find_map(job_in),
        Reply::Bulk(text) => str::from_utf8(text).ok()?.strip_prefix("job-")?.parse().ok(),
        _ => None,
    }
}

#[test]
fn jobs_pass_the_workers_of_a_dead_node_and_reach_the_living_in_order() {
    for (wait, push) in QUEUES {
        let mut it = Bench::newest();
        let producer = it.bench.connect(LEADER);
        if wait == GROUP_READ {
            it.run(producer, "XGROUP CREATE @q g $ MKSTREAM");
        }
        let workers =
            it.wait([SILENT, SILENT, SILENT, SILENT, FOLLOWER, SILENT, LEADER, FOLLOWER], wait);
        it.silence(SILENT);
        let began = it.bench.world.now();
        for (job, worker) in (0..).zip([workers[4], workers[6], workers[7]]) {
            it.run(producer, &push.replace('#', &format!("job-{job}")));
            assert_eq!(it.job_of(worker), Some(job), "{wait}, {push}");
        }
        // One reservation lapses for the whole node.
        let took = it.bench.world.now().since(began);
        assert!(took < Micros::from_millis(2_500), "{wait}, {push}: {took:?}");
    }
}

#[test]
fn no_command_misses_a_job_that_only_dead_workers_wait_for() {
    for (lanes, version, held) in [
        (1, ClusterVersion::NEWEST, 2),
        (3, ClusterVersion::NEWEST, 2),
        (1, ClusterVersion::NINTH, 0),
    ] {
        let mut it = Bench::new(lanes, version);
        it.wait([SILENT; 3], "BLPOP @q 0");
        it.silence(SILENT);
        let producer = it.bench.connect(FOLLOWER);
        assert_eq!(it.run(producer, "RPUSH @q a; RPUSH @q b; LLEN @q"), Reply::Integer(held));
    }
}

#[test]
fn a_new_leader_pops_nothing_for_the_workers_of_the_old_one() {
    let mut it = Bench::newest();
    let [.., living] = it.wait([LEADER, LEADER, FOLLOWER], "BLPOP @q 0");
    it.silence(LEADER);
    let producer = it.bench.connect(SILENT);
    it.run(producer, "RPUSH @q job-0 job-1");
    assert_eq!(it.job_of(living), Some(0));
    assert_eq!(it.run(producer, "LLEN @q"), Reply::Integer(1));
}

#[test]
fn a_job_stays_for_a_dead_worker_through_a_move_of_its_slot() {
    let mut it = Bench::newest();
    let [_, living] = it.wait([SILENT, FOLLOWER], "BLPOP @q 0");
    it.silence(SILENT);
    let producer = it.bench.connect(LEADER);
    it.run(producer, "RPUSH @q job-0");
    let key = it.expand("@q");
    it.bench.begin_move(&key, GroupId(2));
    assert_eq!(it.job_of(living), Some(0));
}

#[test]
fn a_native_client_that_falls_silent_gets_no_job() {
    let mut it = Bench::newest();
    let (key, mut client) = (it.expand("@q"), it.bench.native_client());
    let mut step = |it: &mut Bench, step| {
        let call = call_of(["BLOCK", step, "id", "BLPOP", &key, "0"]);
        let command = Command::Call { key: key.as_bytes(), call: &call, reads: false };
        it.bench.call_natively(&mut client, command).0
    };
    // The client runs only during its calls, and its connections stay open.
    assert!(step(&mut it, "START").starts_with(b"+WAITING"));
    let [living] = it.wait([LEADER], "BLPOP @q 0");
    let producer = it.bench.connect(LEADER);
    it.run(producer, "RPUSH @q job-0");
    assert_eq!(it.job_of(living), Some(0));
    it.run(producer, "RPUSH @q job-1");
    assert!(step(&mut it, "RENEW").ends_with(b"job-1\r\n"));
}

#[test]
fn only_a_worker_on_a_third_node_needs_a_write_of_its_own() {
    const ROUND_TRIP: u64 = 80_000;
    let mut it = Bench::newest();
    it.bench.set_all_round_trips(Micros(ROUND_TRIP));
    it.bench.run_for(Micros::from_secs(2));
    let producers = [LEADER, FOLLOWER].map(|node| it.bench.connect(node));
    // In halves of a round trip. A write takes two at the leader, and four at a follower.
    for (node, producer, halves) in
        [(LEADER, 0, 2), (LEADER, 1, 3), (FOLLOWER, 1, 4), (FOLLOWER, 0, 3 + 4)]
    {
        it.run(producers[producer], "DEL @q");
        let workers = it.wait([node; 3], "BLPOP @q 0");
        it.bench.run_for(Micros(4 * ROUND_TRIP));
        let began = it.bench.world.now();
        it.run(producers[producer], "RPUSH @q job-0 job-1 job-2");
        for (job, worker) in (0..).zip(workers) {
            let (reply, at) = it.bench.await_reply(worker);
            assert_eq!(job_in(&reply), Some(job));
            assert_eq!(at.since(began).0 / (ROUND_TRIP / 2), halves, "{node}, {producer}, {job}");
        }
    }
}

#[test]
fn workers_on_other_nodes_do_not_slow_a_list_down() {
    let [before, now] = [ClusterVersion::NINTH, ClusterVersion::NEWEST].map(time_jobs);
    assert!(now.0 < before.0 * 5 / 4, "{now:?}, {before:?}");
}

/// Returns the time that 16 workers on both followers need for 200 jobs, which are pushed one by one at the leader.
fn time_jobs(version: ClusterVersion) -> Micros {
    let (mut it, wait, push) = (Bench::new(1, version), "BLPOP @q 0", "RPUSH @q job");
    let workers: Vec<_> = (0..8).flat_map(|_| it.wait([FOLLOWER, SILENT], wait)).collect();
    let (producer, began, mut done) = (it.bench.connect(LEADER), it.bench.world.now(), 0);
    it.send(producer, push);
    while done < 200 {
        it.bench.run_for(Micros(20));
        if it.bench.take_reply(producer).is_some() {
            it.send(producer, push);
        }
        for &worker in &workers {
            if it.bench.take_reply(worker).is_some() {
                done += 1;
                it.send(worker, wait);
            }
        }
    }
    it.bench.world.now().since(began)
}
