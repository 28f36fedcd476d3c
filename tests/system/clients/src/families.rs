//! Runs all command families through all libraries at once, while a leader is killed and restarted.
//!
//! Plain clients are connected to a surviving node, and must notice nothing. Cluster clients are also
//! connected to the killed node. Their commands in flight may fail, or run twice because libraries retry, so
//! that family is repeated on new keys. Until the node is back, errors are allowed but wrong replies are not.
//! Afterwards neither is allowed.
//!
//! Cluster clients also see elections: the former leader answers `MOVED`, and its `SCAN` no longer covers the
//! group. An affected family is repeated until it passes, so a persistent error still fails.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, Ordering};

use sunstar_testbed::{Progress, work_during};

use crate::conversation::{Answer, Conversation};
use crate::layout::{Layout, Leaders, Nodes};
use crate::library::{Client, Libraries};
use crate::restricted;
use crate::tally::Tally;

/// The command families that every test program implements.
const FAMILIES: [&str; 11] = [
    "connection",
    "server",
    "strings",
    "numbers",
    "bits",
    "keys",
    "lifetimes",
    "pipelines",
    "transactions",
    "refusals",
    "cluster",
];

/// How programs name the commands that cover only what a node leads.
const BY_NODE: [&str; 5] = ["SCAN:", "KEYS:", "RANDOMKEY:", "DBSIZE:", "CLUSTER "];

/// The phase of the test, by the state of the node that is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Act {
    Lives,
    Dies,
    IsDead,
    IsBack,
}

/// The current phase of the test, shared by all threads.
struct Stage {
    act: AtomicU8,
    /// The administration port of a node that lives. Redis has none.
    witness: Option<SocketAddr>,
}

impl Stage {
    const ACTS: [Act; 4] = [Act::Lives, Act::Dies, Act::IsDead, Act::IsBack];

    const fn new(witness: Option<SocketAddr>) -> Self {
        Self { act: AtomicU8::new(0), witness }
    }

    fn leaders(&self) -> Leaders {
        self.witness.map_or_default(Leaders::known_at)
    }

    fn now(&self) -> Act {
        Self::ACTS[usize::from(self.act.load(Ordering::SeqCst))]
    }

    fn next(&self) {
        self.act.fetch_add(1, Ordering::SeqCst);
    }
}

/// The results of one client.
#[derive(Debug, Default)]
struct Record {
    /// How often each family was right.
    right: BTreeMap<&'static str, u32>,
    /// Families that were repeated because of the kill or an election.
    repeated: u32,
    /// The last failure message of a repeated family.
    excused: String,
    deviations: Tally,
}

/// Runs all families while a node is killed and restarted.
pub(crate) fn check(
    nodes: &mut Nodes,
    clients: &[&Client],
    libraries: &Libraries,
    tally: &mut Tally,
) {
    let stage = Stage::new(Some(nodes.witness()));
    nodes.await_settled_leaders();
    let (gateway, victim) = (nodes.gateway(), nodes.victim());
    let records = observe(gateway, clients, libraries, &stage, |progress| {
        progress.await_more("at first", 1);
        stage.next();
        nodes.cluster.node(victim).kill();
        stage.next();
        progress.await_more("with a node dead", 2);
        nodes.cluster.node(victim).start();
        nodes.await_settled_leaders();
        stage.next();
        progress.await_more("with the node back", 2);
    });
    report(clients, records, tally);
}

/// Runs all families once, without killing a node.
pub(crate) fn check_calmly(
    gateway: SocketAddr,
    clients: &[&Client],
    libraries: &Libraries,
    tally: &mut Tally,
) {
    let stage = Stage::new(None);
    let records = observe(gateway, clients, libraries, &stage, |progress| {
        progress.await_more("in calm", 1);
    });
    report(clients, records, tally);
}

/// Lets all clients go through all families until `nemesis` returns.
fn observe(
    gateway: SocketAddr,
    clients: &[&Client],
    libraries: &Libraries,
    stage: &Stage,
    nemesis: impl FnOnce(&Progress),
) -> Vec<Record> {
    let work = |position: usize, progress: &Progress| {
        let client = clients[position];
        let program = libraries.program(client, &gateway.to_string());
        let mut conversation = Conversation::begin(client.name, program);
        let mut record = Record::default();
        let (families, first) = match libraries.authority {
            Some(_) => (&restricted::FAMILIES[..], 500_000),
            None => (families(client.layout), 0),
        };
        // Each client has its own range of key numbers.
        let mut numbers = position * 1_000_000 + first..;
        while !progress.is_stopped() {
            let leaders = stage.leaders();
            for family in families {
                record.go_through(family, client, stage, progress, &leaders, || {
                    let number = numbers.next().expect("there is no end");
                    conversation.order(&format!("{family} {number}"))
                });
            }
            progress.round_done(position);
        }
        record
    };
    work_during(clients.len(), work, nemesis)
}

fn families(layout: Layout) -> &'static [&'static str] {
    let count = FAMILIES.len();
    if layout == Layout::Cluster { &FAMILIES } else { &FAMILIES[..count - 1] }
}

impl Record {
    /// Runs a family, and repeats it if the kill, or an election since `leaders`, explains its failure.
    fn go_through(
        &mut self,
        family: &'static str,
        client: &Client,
        stage: &Stage,
        progress: &Progress,
        leaders: &Leaders,
        mut order: impl FnMut() -> Answer,
    ) {
        loop {
            let began = stage.now();
            let answer = order();
            let said = match &answer {
                Answer::Right(_) => {
                    *self.right.entry(family).or_default() += 1;
                    return;
                }
                Answer::Wrong(said) | Answer::Broken(said) => said,
            };
            let is_cluster = client.layout == Layout::Cluster;
            let cause = if is_cluster && kill_excuses(&answer, began, stage.now()) {
                "the kill"
            } else if is_cluster
                && election_excuses(&answer)
                && !leaders.are_still(&stage.leaders())
            {
                "an election"
            } else {
                return self.deviations.deviates(client.name, &format!("{family}: {said}"));
            };
            if progress.is_stopped() {
                return;
            }
            self.repeated += 1;
            if self.excused != *said {
                println!("  {} meets {cause}: {family}: {said}", client.name);
                self.excused.clone_from(said);
            }
        }
    }
}

/// Returns whether the kill can explain the answer of a client that was connected to the killed node.
fn kill_excuses(answer: &Answer, began: Act, ended: Act) -> bool {
    match answer {
        Answer::Right(_) => true,
        Answer::Wrong(_) => began <= Act::Dies && ended >= Act::Dies,
        Answer::Broken(_) => began < Act::IsBack && ended >= Act::Dies,
    }
}

/// Returns whether an election can explain the answer. Elections change the serving node, but no value.
fn election_excuses(answer: &Answer) -> bool {
    match answer {
        Answer::Right(_) | Answer::Broken(_) => true,
        Answer::Wrong(said) => BY_NODE.iter().any(|command| said.starts_with(command)),
    }
}

fn report(clients: &[&Client], records: Vec<Record>, tally: &mut Tally) {
    for (client, record) in clients.iter().zip(records) {
        let right: Vec<_> =
            record.right.iter().map(|(family, count)| format!("{family} {count}")).collect();
        println!("  {}: {}; {} repeated", client.name, right.join(", "), record.repeated);
        tally.extend(record.deviations);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_excuses_no_wrong_value() {
        assert!(election_excuses(&Answer::Wrong("SCAN: [] instead of [1]".to_owned())));
        assert!(election_excuses(&Answer::Broken("MOVED 1 127.0.0.1:1".to_owned())));
        assert!(!election_excuses(&Answer::Wrong("INCR: 83 instead of 42".to_owned())));
    }

    #[test]
    fn a_kill_excuses_what_it_can_cause() {
        let (wrong, broken) = (Answer::Wrong(String::new()), Answer::Broken(String::new()));
        for (began, ended, excuses_wrong, excuses_broken) in [
            (Act::Lives, Act::Lives, false, false),
            (Act::Lives, Act::IsDead, true, true),
            (Act::Dies, Act::Dies, true, true),
            (Act::IsDead, Act::IsDead, false, true),
            (Act::IsDead, Act::IsBack, false, true),
            (Act::IsBack, Act::IsBack, false, false),
        ] {
            assert_eq!(kill_excuses(&wrong, began, ended), excuses_wrong, "{began:?} {ended:?}");
            assert_eq!(kill_excuses(&broken, began, ended), excuses_broken, "{began:?} {ended:?}");
        }
    }
}
