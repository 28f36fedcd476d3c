//! An embedded Raft group: three replicas of a list of words, with disk, network and clock in memory.
//!
//! `cargo run -p sunstar-raft --example raft_group`

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Bytes, GroupId, Index, NodeId, Time, WallTime};
use sunstar_raft::{
    Configuration, EntryKind, Input, Message, Outcome, Output, Raft, RaftConfig, ReadError,
    ReadState, Stored, WaitFor,
};

/// One replica with its disk and state machine.
struct Host {
    raft: Raft,
    /// Effects that the host has yet to perform.
    output: Output,
    /// What survives a crash. Writes to this disk are durable at once.
    disk: Stored,
    /// The state machine, and the last index applied to it.
    words: Vec<String>,
    applied: Index,
    reads: Vec<ReadState>,
    outcomes: Vec<(u64, Outcome)>,
}

impl Host {
    fn start(node: NodeId, now: Time, disk: Stored) -> Self {
        Self {
            raft: Raft::new(now, RaftConfig::new(GroupId(1), node), disk.clone()),
            output: Output::default(),
            // There are no snapshots here: the state machine begins with nothing.
            words: Vec::new(),
            applied: disk.snapshot.index,
            disk,
            reads: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Performs the host's duties. Each round may produce more output.
    fn perform(&mut self, node: NodeId, now: Time, network: &mut VecDeque<Message>) {
        while !self.output.is_empty() {
            let todo = std::mem::take(&mut self.output);
            // 1. Send the messages that need not wait for the disk.
            network.extend(todo.messages);
            // 2. The disk: entries may replace the tail.
            self.disk.hard_state = todo.hard_state.unwrap_or(self.disk.hard_state);
            self.disk.doubt.take_if(|_| todo.doubt_ended);
            let written = todo.entries.last().map(|entry| (entry.term, entry.index));
            for entry in todo.entries {
                self.disk.entries.retain(|older| older.index < entry.index);
                self.disk.entries.push(entry);
            }
            // 3. All is durable now.
            for message in todo.messages_after_durable {
                if message.to == node {
                    self.raft.step(now, Input::Message(message), &mut self.output);
                } else {
                    network.push_back(message);
                }
            }
            if let Some((term, index)) = written {
                self.raft.step(now, Input::Appended { term, index }, &mut self.output);
            }
            // 4. The state machine.
            for entry in todo.committed {
                if entry.kind == EntryKind::Command {
                    self.words.push(String::from_utf8_lossy(&entry.payload).into_owned());
                }
                self.applied = entry.index;
            }
            self.raft.step(now, Input::Applied { index: self.applied }, &mut self.output);
            // 5. to 7. Confirmed reads, forwarded proposals, outcomes.
            self.reads.extend(todo.reads);
            for forwarded in todo.forwarded {
                self.raft.accept(now, WallTime(now.0), forwarded, &mut self.output);
            }
            self.outcomes.extend(todo.outcomes);
            // 8. and 9. This host never compacts or evicts its log.
            assert!(todo.snapshots.is_empty() && todo.entries_wanted.is_empty());
        }
    }
}

/// Hosts, the messages between them, and one clock.
struct Cluster {
    hosts: BTreeMap<NodeId, Host>,
    network: VecDeque<Message>,
    now: Time,
}

impl Cluster {
    fn run_until(&mut self, done: impl Fn(&BTreeMap<NodeId, Host>) -> bool) {
        loop {
            for (&node, host) in &mut self.hosts {
                host.perform(node, self.now, &mut self.network);
            }
            if let Some(message) = self.network.pop_front() {
                // To a node that is down: lost.
                if let Some(host) = self.hosts.get_mut(&message.to) {
                    host.raft.step(self.now, Input::Message(message), &mut host.output);
                }
            } else if done(&self.hosts) {
                return;
            } else {
                // The network is idle: advance the clock to the next deadline.
                let deadlines = self.hosts.values().map(|host| host.raft.deadline());
                self.now = self.now.max(deadlines.min().expect("hosts"));
                for host in self.hosts.values_mut() {
                    if host.raft.deadline() <= self.now {
                        host.raft.step(self.now, Input::Tick, &mut host.output);
                    }
                }
            }
        }
    }

    /// Waits until all running replicas agree on a leader; returns that leader and a follower.
    fn leader_and_follower(&mut self) -> (NodeId, NodeId) {
        self.run_until(|hosts| {
            let leader = hosts.values().next().and_then(|host| host.raft.leader());
            leader.is_some_and(|leader| hosts.contains_key(&leader))
                && hosts.values().all(|host| host.raft.leader() == leader)
        });
        let leader = self.hosts.values().find_map(|host| host.raft.leader()).expect("agreed on");
        (leader, *self.hosts.keys().find(|&&node| node != leader).expect("a follower"))
    }

    /// Submits a word anywhere, and waits until it can be seen there.
    fn submit(&mut self, at: NodeId, word: &str, context: u64) -> Outcome {
        let (now, wall) = (self.now, WallTime(self.now.0));
        let host = self.hosts.get_mut(&at).expect("is up");
        let payload = Bytes::copy_of(word.as_bytes());
        host.raft.submit(now, wall, payload, WaitFor::Applied, context, &mut host.output);
        self.run_until(|hosts| hosts[&at].outcomes.iter().any(|told| told.0 == context));
        self.hosts[&at].outcomes.last().expect("told").1
    }
}

fn main() -> Result<(), ReadError> {
    // An empty disk may be a wiped one, so a replica does not vote until it has asked the others.
    let blank = Stored::blank(Configuration::new([1, 2, 3].map(NodeId)));
    let start = |node| (NodeId(node), Host::start(NodeId(node), Time(0), blank.clone()));
    let hosts = [1, 2, 3].map(start).into_iter().collect();
    let mut cluster = Cluster { hosts, network: VecDeque::new(), now: Time(0) };

    // The group elects a leader; a follower takes a command.
    let (leader, follower) = cluster.leader_and_follower();
    let outcome = cluster.submit(follower, "hello", 7);
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");

    // The third replica reads: what was done before it must be seen.
    let third = *cluster.hosts.keys().find(|&&n| n != leader && n != follower).expect("three");
    let host = cluster.hosts.get_mut(&third).expect("is up");
    host.raft.read(cluster.now, 8, &mut host.output)?;
    cluster.run_until(|hosts| {
        let host = &hosts[&third];
        host.reads.iter().any(|read| read.context == 8 && read.index <= host.applied)
    });
    assert_eq!(cluster.hosts[&third].words, ["hello"]);

    // The leader crashes, and only its disk survives. The others elect another and go on.
    let disk = cluster.hosts.remove(&leader).expect("was up").disk;
    let (_, follower) = cluster.leader_and_follower();
    let outcome = cluster.submit(follower, "world", 9);
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");

    // It comes back and catches up.
    cluster.hosts.insert(leader, Host::start(leader, cluster.now, disk));
    cluster.run_until(|hosts| hosts.values().all(|host| host.words == ["hello", "world"]));

    // A follower loses its disk. It starts as at first, and the others repair it.
    cluster.hosts.insert(follower, Host::start(follower, cluster.now, blank));
    cluster.run_until(|hosts| {
        let host = &hosts[&follower];
        host.disk.doubt.is_none() && host.words == ["hello", "world"]
    });
    for (node, host) in &cluster.hosts {
        println!("{node}: {}", host.words.join(" "));
    }
    Ok(())
}
