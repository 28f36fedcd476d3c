//! Redis clients that work across groups while the nodes are replaced.
//!
//! A client loses its connection when its node stops, so not every outcome is known. Each has counters of its own in all
//! groups: they must stay equal, count every answered transaction, and count no refused one. All clients transfer between
//! the same accounts, so that old and new gateways compete for keys, and each hands jobs to a worker at another node.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use sunstar_testbed::resp::{Connection, Reply};
use sunstar_testbed::{Progress, wait_for, work_during};

/// Hash tags in each third of the slots, with even and odd numbers. The clients share them, and meet each other's holds.
const TAGS: [&str; 4] = ["a", "b", "c", "d"];

/// The hash tags of queues. No move puts the first two into one group, where a blocked pop on a locked key
/// would abort nodes of the first release with such locks.
pub(crate) const QUEUE_TAGS: [&str; 4] = ["a", "qc", "b", "c"];

const SCRIPT: &str =
    "local all = {} for i, key in ipairs(KEYS) do all[i] = redis.call('INCR', key) end return all";

/// Errors that a restart or a move can cause.
const PASSING: [&str; 4] = ["TRYAGAIN", "CLUSTERDOWN", "LOADING", "UNCERTAIN"];

/// The blocking timeout in seconds. It is below the socket timeout, to tell a lost job from a stopped node.
const JOB_TIMEOUT: &str = "60";

/// Rounds in which a client uses one node.
const STAY: usize = 16;

/// Does `work` while there is a client for each of the `nodes`. `phase` sets their keys apart from those of other calls.
pub(crate) fn during(nodes: &[SocketAddr], phase: &str, work: impl FnOnce()) {
    let run = |number, progress: &Progress| {
        let mut client =
            Client { number, name: format!("{phase}:{number}"), count: 0..=0, unanswered: 0 };
        client.run(nodes, progress);
        client.unanswered
    };
    let mut rounds = 0;
    let unanswered = work_during(nodes.len(), run, |progress| {
        progress.await_more("before the upgrade", 2);
        work();
        progress.await_more("after the upgrade", 2);
        rounds = progress.in_all();
    });
    let unanswered: u64 = unanswered.iter().sum();
    println!("{rounds} rounds across groups were right; {unanswered} were refused or cut off");
}

struct Client {
    number: usize,
    /// The client's name, which is part of its keys.
    name: String,
    /// The range of values that the client's counters may hold.
    count: RangeInclusive<i64>,
    unanswered: u64,
}

impl Client {
    fn run(&mut self, nodes: &[SocketAddr], progress: &Progress) {
        let (mut nodes, mut serial) = (nodes.iter().cycle().skip(self.number), 0);
        while !progress.is_stopped() {
            let [mut connection, mut worker] = [(); 2].map(|()| {
                wait_for("a node listens", || Connection::try_connect(*nodes.next()?).ok())
            });
            for _ in 0..STAY {
                serial += 1;
                let done = self
                    .transact(&mut connection, serial)
                    .and_then(|()| transfer(&mut connection, serial))
                    .and_then(|()| self.pipeline(&mut connection, serial))
                    .and_then(|()| self.hand_over(&mut connection, &mut worker, serial));
                if done.is_none() {
                    self.unanswered += 1;
                    break;
                }
                progress.round_done(self.number);
            }
        }
    }

    /// Increments all counters, in turn by `MULTI` and by a script.
    fn transact(&mut self, connection: &mut Connection, serial: usize) -> Option<()> {
        let keys = TAGS.map(|tag| format!("{{{tag}}}count:{}", self.name));
        let (keys, key_count) = (keys.each_ref().map(String::as_str), TAGS.len().to_string());
        let commands = if serial.is_multiple_of(2) {
            vec![[&["EVAL", SCRIPT, &key_count][..], &keys].concat()]
        } else {
            [&[vec!["MULTI"]][..], &keys.map(|key| vec!["INCR", key]), &[vec!["EXEC"]]].concat()
        };
        let (least, most) = self.count.clone().into_inner();
        self.count = least..=most + 1;
        let reply = exchange(connection, &commands)?.pop()?;
        if let Reply::Error(error) = &reply {
            if !error.starts_with("UNCERTAIN") {
                self.count = least..=most;
            }
            return None;
        }
        let Some(&Reply::Integer(count)) = reply.elements().first() else { panic!("{reply}") };
        assert_eq!(reply.elements(), TAGS.map(|_| Reply::Integer(count)), "one ran in part");
        assert!((least..=most).contains(&(count - 1)), "{count} follows {least}..={most}");
        // The upper bound stays: a transaction that was cut off may still run.
        self.count = count..=most + 1;
        Some(())
    }

    /// Writes a key in each group, renames one into another group, and reads all: each command must see those before it.
    fn pipeline(&self, connection: &mut Connection, serial: usize) -> Option<()> {
        // Commands that were cut off may still run, so their keys are not used again.
        let keys = TAGS.map(|tag| format!("{{{tag}}}piped:{}:{}", self.name, self.unanswered));
        let (keys, value) = (keys.each_ref().map(String::as_str), serial.to_string());
        let mut commands: Vec<_> = keys[1..].iter().map(|key| vec!["SET", key, &value]).collect();
        commands.extend([vec!["RENAME", keys[1], keys[0]], [&["MGET"][..], &keys].concat()]);
        let replies = exchange(connection, &commands).filter(|it| has_no_error(it))?;
        assert_eq!(replies.last()?.to_string(), format!("{value} nil {value} {value}"));
        Some(())
    }

    /// A worker waits for a job, in turn by a pop and by a move. It must get it, and leave no copy.
    fn hand_over(
        &self,
        producer: &mut Connection,
        worker: &mut Connection,
        serial: usize,
    ) -> Option<()> {
        let queues =
            QUEUE_TAGS.map(|tag| format!("{{{tag}}}jobs:{}:{}", self.name, self.unanswered));
        let (queues, job) = (queues.each_ref().map(String::as_str), serial.to_string());
        let turn = serial / 2;
        let (wait, from, expected, left) = if serial.is_multiple_of(2) {
            let from = queues[turn % queues.len()];
            ([&["BLPOP"][..], &queues, &[JOB_TIMEOUT]].concat(), from, format!("{from} {job}"), 0)
        } else {
            let (from, to) = (queues[turn % 2], queues[1 - turn % 2]);
            (vec!["BLMOVE", from, to, "LEFT", "LEFT", JOB_TIMEOUT], from, job.clone(), 1)
        };
        let mut call = |command| exchange(producer, &[command]).filter(|it| has_no_error(it));
        let clear = [&["DEL"][..], &queues].concat();
        worker.send_all([&wait]).ok()?;
        // Gives the worker the time to block.
        assert_eq!(call(clear.clone())?, [Reply::Integer(0)]);
        call(vec!["RPUSH", from, &job])?;
        let replies = receive(worker, &[wait]).filter(|it| has_no_error(it))?;
        assert_eq!(replies[0].to_string(), expected);
        assert_eq!(call(clear)?, [Reply::Integer(left)], "copies of job {job}");
        Some(())
    }
}

/// Pipelines two transfers and a read of all accounts. Whichever transfers have run, the sum is zero.
fn transfer(connection: &mut Connection, serial: usize) -> Option<()> {
    let (amount, mut commands) = (serial.to_string(), Vec::new());
    for distance in [1, 2] {
        let [from, to] = [0, distance].map(|ahead| TAGS[(serial + ahead) % TAGS.len()]);
        let (debit, credit) = (vec!["DECRBY", from, &amount], vec!["INCRBY", to, &amount]);
        commands.extend([vec!["MULTI"], debit, credit, vec!["EXEC"]]);
    }
    commands.push([&["MGET"][..], &TAGS].concat());
    let balances = exchange(connection, &commands).filter(|it| has_no_error(it))?.pop()?;
    let opened = balances.elements().iter().filter(|it| **it != Reply::Null);
    let sum: i64 = opened.map(|it| it.to_string().parse::<i64>().expect("a balance")).sum();
    assert_eq!(sum, 0, "the accounts hold {balances}");
    Some(())
}

fn has_no_error(replies: &[Reply]) -> bool {
    !replies.iter().any(|reply| matches!(reply, Reply::Error(_)))
}

fn exchange(connection: &mut Connection, commands: &[Vec<&str>]) -> Option<Vec<Reply>> {
    connection.send_all(commands).ok()?;
    receive(connection, commands)
}

/// Reads the replies, or returns `None` if the connection breaks. The first error must be a transient one.
pub(crate) fn receive(connection: &mut Connection, commands: &[Vec<&str>]) -> Option<Vec<Reply>> {
    let replies: Vec<_> =
        commands.iter().map(|_| connection.receive().ok()).collect::<Option<_>>()?;
    if let Some(Reply::Error(error)) = replies.iter().find(|it| matches!(it, Reply::Error(_))) {
        // A node that begins to stop between `MULTI` and `EXEC` wraps its refusal.
        let cause = error.trim_start_matches("EXECABORT Transaction discarded because of: ");
        assert!(PASSING.iter().any(|it| cause.starts_with(it)), "{commands:?}: {error}");
    }
    Some(replies)
}
