//! A workload of uniquely numbered appends, and a check that each ran exactly once.
//!
//! Each client appends numbered records `cCCCnNNNNNN;` to private and shared keys, with many in flight but
//! only one per key. An append returns the new length, so an acknowledged record must end exactly there,
//! whatever other clients appended. The check fails if a record is duplicated, missing, displaced or was
//! never acknowledged, or if a client's records are out of order.
//!
//! Each client also reads its private keys. They must hold all acknowledged records, and otherwise at most
//! the one record that is in flight.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_client::blocking::Client;
use sunstar_client::{Command, Options};
use sunstar_testbed::{Cluster, Progress, work_during};

/// The results of one client's appends.
#[derive(Debug, Default)]
pub struct Ledger {
    /// By key: (length answered, record), in the order of acknowledgement.
    acknowledged: BTreeMap<String, Vec<(u64, String)>>,
    /// The errors of failed appends and reads.
    pub failures: Vec<String>,
}

impl Ledger {
    /// Returns the number of acknowledged appends.
    pub fn count(&self) -> usize {
        self.acknowledged.values().map(Vec::len).sum()
    }

    /// Returns an error message unless a private key holds all acknowledged records, plus at most one in
    /// flight.
    fn contradiction(&self, key: &str, found: &[u8]) -> Option<String> {
        let records = self.acknowledged.get(key).map_or(&[][..], Vec::as_slice);
        let (length, found_length) = (records.len() * RECORD, found.len());
        let last = records.last().map_or(&[][..], |(_, record)| record.as_bytes());
        let is_current =
            [length, length + RECORD].contains(&found_length) && found[..length].ends_with(last);
        // Appends that failed may have happened.
        (!is_current && self.failures.is_empty())
            .then(|| format!("read of {key}: {found_length} bytes, {length} were acknowledged"))
    }
}

/// Lets `clients` clients append until `disturb` returns.
pub fn append_during(
    targets: &[String],
    clients: usize,
    disturb: impl FnOnce(&Progress),
) -> Vec<Ledger> {
    let append = |client, progress: &_| append_until_stopped(targets, client, progress);
    work_during(clients, append, disturb)
}

/// Runs `disturb` while `clients` clients append. Then asserts that every append ran exactly once, and that all
/// replicas have the same state.
pub fn assert_appends_survive(
    cluster: &mut Cluster,
    clients: usize,
    disturb: impl FnOnce(&mut Cluster, &Progress),
) {
    let targets = cluster.targets();
    let ledgers = append_during(&targets, clients, |progress| disturb(cluster, progress));
    assert!(ledgers.iter().all(|ledger| ledger.count() > 0));
    assert_all_found(&targets, &ledgers);
    cluster.assert_replicas_agree();
}

fn append_until_stopped(targets: &[String], client: usize, progress: &Progress) -> Ledger {
    let mut ledger = Ledger::default();
    let mut connection = connect(targets, client);
    for round in (0..usize::MAX).take_while(|_| !progress.is_stopped()) {
        let submitted: Vec<_> = (0..2 * LANES)
            .map(|lane| {
                let key = key(client, round, lane);
                let record = format!("c{client:03}n{:06};", round * 2 * LANES + lane);
                let command = Command::Append { key: key.as_bytes(), value: record.as_bytes() };
                let ticket = connection.submit(command).expect("a small command");
                (ticket, key, record)
            })
            .collect();
        let own = key(client, round, round % LANES);
        let read =
            connection.submit(Command::Get { key: own.as_bytes() }).expect("a small command");
        match connection.wait(read) {
            Ok(answer) => ledger.failures.extend(ledger.contradiction(&own, &answer.value)),
            Err(error) => ledger.failures.push(format!("read of {own}: {error}")),
        }
        for (ticket, key, record) in submitted {
            match connection.wait(ticket) {
                Ok(answer) => {
                    let length = u64::try_from(answer.number).expect("a length");
                    ledger.acknowledged.entry(key).or_default().push((length, record));
                }
                Err(error) => ledger.failures.push(format!("{record} to {key}: {error}")),
            }
        }
        progress.round_done(client);
    }
    ledger
}

fn connect(targets: &[String], client: usize) -> Client {
    let options = Options { seed: client as u64 + 1, ..Options::default() };
    Client::connect(targets, options).expect("a cluster that serves")
}

/// Half of the appends go to keys of the client's own, half to shared ones; values stay far below
/// the limit, since keys change every so many rounds.
fn key(client: usize, round: usize, lane: usize) -> String {
    let generation = round / ROUNDS_PER_KEY;
    if lane < LANES {
        format!("own-{client:03}-{lane}-{generation}")
    } else {
        format!("shared-{lane}-{generation}")
    }
}

/// Asserts that every acknowledged append is found exactly once, where its answer says, that no
/// append failed or is in doubt, and that nothing else is found.
pub fn assert_all_found(targets: &[String], ledgers: &[Ledger]) {
    let failures: Vec<_> = ledgers.iter().flat_map(|ledger| &ledger.failures).collect();
    assert!(failures.is_empty(), "appends failed or in doubt: {failures:#?}");
    let mut by_key: BTreeMap<&str, Vec<(u64, &str)>> = BTreeMap::new();
    for ledger in ledgers {
        for (key, records) in &ledger.acknowledged {
            let all = by_key.entry(key).or_default();
            all.extend(records.iter().map(|(length, record)| (*length, record.as_str())));
        }
    }
    let mut connection = connect(targets, ledgers.len());
    for (key, acknowledged) in by_key {
        let read = connection.get(key.as_bytes()).expect("a read").value;
        let value = read.expect("a key that was written");
        let value = String::from_utf8(value).expect("only records were appended");
        assert_each_once(key, &value, acknowledged);
    }
}

fn assert_each_once(key: &str, value: &str, mut acknowledged: Vec<(u64, &str)>) {
    acknowledged.sort_unstable();
    let found: Vec<&str> = value.split_inclusive(';').collect();
    let expected: Vec<&str> = acknowledged.iter().map(|(_, record)| *record).collect();
    if found != expected {
        let both: (BTreeSet<_>, BTreeSet<_>) = (found.iter().collect(), expected.iter().collect());
        let missing: Vec<_> = both.1.difference(&both.0).take(10).collect();
        let surplus: Vec<_> = both.0.difference(&both.1).take(10).collect();
        panic!(
            "{key}: {} records found, {} acknowledged; missing {missing:?}, never acknowledged \
             {surplus:?}, {} found twice",
            found.len(),
            expected.len(),
            found.len() - both.0.len(),
        );
    }
    for (position, (length, record)) in acknowledged.iter().enumerate() {
        let end = (position + 1) * RECORD;
        assert_eq!(*length, end as u64, "{key}: {record} was answered with another place");
    }
    assert_in_order(key, &found);
}

/// Asserts that each client's records appear in the order of their numbers.
fn assert_in_order(key: &str, found: &[&str]) {
    let mut last: BTreeMap<&str, &str> = BTreeMap::new();
    for record in found {
        let (client, number) = record.split_at(4);
        let before = last.insert(client, number);
        assert!(before.is_none_or(|before| before < number), "{key}: {record} after {before:?}");
    }
}

/// Bytes of a record.
const RECORD: usize = "c000n000000;".len();
/// Keys of each client at a time, and shared keys at a time.
const LANES: usize = 4;
const ROUNDS_PER_KEY: usize = 1_000;

#[test]
fn a_value_as_acknowledged_passes() {
    let acknowledged = vec![(24, "c001n000000;"), (12, "c000n000000;")];
    assert_each_once("k", "c000n000000;c001n000000;", acknowledged);
}

#[test]
#[should_panic(expected = "missing [\"c000n000002;\"]")]
fn a_lost_record_is_found_out() {
    assert_each_once("k", "c000n000000;", vec![(12, "c000n000000;"), (24, "c000n000002;")]);
}

#[test]
#[should_panic(expected = "1 found twice")]
fn a_doubled_record_is_found_out() {
    assert_each_once("k", "c000n000000;c000n000000;", vec![(12, "c000n000000;")]);
}

#[test]
#[should_panic(expected = "another place")]
fn a_wrong_answer_is_found_out() {
    assert_each_once("k", "c000n000000;", vec![(24, "c000n000000;")]);
}

#[test]
fn a_stale_read_is_found_out() {
    let mut ledger = Ledger::default();
    assert_eq!(ledger.contradiction("k", b"c000n000000;"), None);
    ledger.acknowledged.insert("k".to_owned(), vec![(12, "c000n000000;".to_owned())]);
    assert_eq!(ledger.contradiction("k", b"c000n000000;c000n000008;"), None);
    for wrong in [&b""[..], b"c000n000008;"] {
        assert!(ledger.contradiction("k", wrong).is_some());
    }
}

#[test]
#[should_panic(expected = "c000n000000; after")]
fn a_wrong_order_is_found_out() {
    let acknowledged = vec![(12, "c000n000002;"), (24, "c000n000000;")];
    assert_each_once("k", "c000n000002;c000n000000;", acknowledged);
}
