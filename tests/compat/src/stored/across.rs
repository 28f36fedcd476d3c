//! The directories of three nodes that were killed amid transfers across groups, and a backup taken amid them. They also
//! hold long values, long and empty keys, and scripts that the log names by their hash.
//!
//! `expected` has a line of JSON for each key outside the bank: database, start of the name, type, digest of name and
//! content, expiry. `transfers` has the least and the greatest count of each client: one that was not answered may
//! count or not.

use std::io;
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sunstar_testbed::resp::Reply;
use sunstar_testbed::{Cluster, Signal, Testbed, wait_for};

use super::nodes::{self, Client, Hosts, bytes, integer};
use super::typed::{self, DIRECTORIES, EXPECTED, literal, shown};
use super::{differences, latin1, sha256};
use crate::release::read_lines;

const CLIENTS: usize = 12;
const ACCOUNTS: usize = 60;
const OPENING_BALANCE: i64 = 1000;

/// One came by `SCRIPT LOAD` and one by `EVAL`. Both add to a key.
const SCRIPTS: [&str; 2] =
    ["e844c00619f446dac4825e6e56e2968132a00abe", "72992aa1acdbcc3cdb531a2c36b71fac927caeb5"];

/// The least and the greatest number of each client's transfers.
type Bounds = [[i64; CLIENTS]; 2];

/// What a recording holds beside the bank.
#[derive(Clone, Copy)]
pub(super) struct Contents {
    /// Reads the lines of `expected`.
    pub(super) dump: fn(&mut Client) -> Vec<String>,
    /// Finds a fault in what the directories hold and a backup does not.
    pub(super) audit: fn(&Cluster) -> Option<String>,
}

pub(super) const CONTENTS: Contents = Contents { dump, audit: |_| None };

/// Opens the directories twice; returns the faults.
pub(super) fn check_directories(
    testbed: &Testbed,
    folder: &Path,
    Contents { dump, audit }: Contents,
) -> io::Result<Vec<String>> {
    let (expected, mut bounds) =
        (read_lines(&folder.join(EXPECTED))?, bounds(folder, "three-killed")?);
    let mut cluster = nodes::prepare(testbed, Hosts::Three);
    nodes::unpack(&folder.join(DIRECTORIES), &cluster)?;
    let mut faults = Vec::new();
    for turn in ["first start", "second start"] {
        let mut client = nodes::start(&mut cluster);
        let bank = Bank::read(&mut client);
        faults.extend(bank.audit(turn, &bounds));
        faults.extend(differences(turn, &expected, &dump(&mut client)));
        faults.extend(audit(&cluster).map(|fault| format!("{turn}: {fault}")));
        // What the first start has decided stays.
        bounds = [bank.counts; 2];
        nodes::stop(&mut cluster, Signal::TERM);
    }
    Ok(faults)
}

/// Restores the backup into one new node; returns the faults.
pub(super) fn check_backup(
    testbed: &Testbed,
    folder: &Path,
    Contents { dump, .. }: Contents,
) -> io::Result<Vec<String>> {
    let (_cluster, mut client) = typed::restore(testbed, folder)?;
    let mut faults = Bank::read(&mut client).audit("restored", &bounds(folder, "backup")?);
    let expected = read_lines(&folder.join(EXPECTED))?;
    faults.extend(differences("restored", &expected, &dump(&mut client)));
    Ok(faults)
}

fn bounds(folder: &Path, archive: &str) -> io::Result<Bounds> {
    let all: Value = serde_json::from_str(&read_lines(&folder.join("transfers"))?.concat())?;
    Ok(serde_json::from_value(all[archive].clone())?)
}

struct Bank {
    counts: [i64; CLIENTS],
    balances: [i64; ACCOUNTS],
}

impl Bank {
    /// Reads by writing, which shows that the unfinished transactions have let go of every slot.
    fn read(client: &mut Client) -> Self {
        let numbers: Vec<_> = wait_for("the accounts are served", || {
            client.must("MULTI", "+OK");
            for (kind, count) in [("count", CLIENTS), ("account", ACCOUNTS)] {
                (0..count)
                    .for_each(|it| client.must(&format!("INCRBY bank:{kind}:{it} 0"), "+QUEUED"));
            }
            let Reply::Array(replies) = client.ask("EXEC") else { return None };
            Some(replies.iter().map(integer).collect())
        });
        Self {
            counts: *numbers.first_chunk().expect("a reply to each"),
            balances: *numbers.last_chunk().expect("a reply to each"),
        }
    }

    /// Each transfer follows from its client and its number, so the counts say what every account must hold.
    fn audit(&self, when: &str, [least, most]: &Bounds) -> Vec<String> {
        let (mut faults, mut due) = (Vec::new(), [OPENING_BALANCE; ACCOUNTS]);
        for (client, count) in self.counts.into_iter().enumerate() {
            let allowed = least[client]..=most[client];
            if !allowed.contains(&count) {
                faults.push(format!(
                    "{when}: client {client} has made {count} transfers, not {allowed:?}"
                ));
            }
            for number in 0..count {
                let hash = Sha256::digest(format!("{client} {number}"));
                let (source, amount) = (usize::from(hash[0]), i64::from(hash[2]) + 1);
                due[source % ACCOUNTS] -= amount;
                due[(source + 1 + usize::from(hash[1]) % (ACCOUNTS - 1)) % ACCOUNTS] += amount;
            }
        }
        if self.balances != due {
            faults.push(format!("{when}: the accounts hold {:?}, not {due:?}", self.balances));
        }
        faults
    }
}

/// The lines of all keys outside the bank, of the scripts and of the function.
fn dump(client: &mut Client) -> Vec<String> {
    let mut lines = Vec::new();
    for database in (0..16).rev() {
        client.must(&format!("SELECT {database}"), "+OK");
        let names = client.ask("KEYS *");
        for name in names.elements().iter().filter(|it| !bytes(it).starts_with(b"bank:")) {
            let key = latin1(bytes(name));
            let kind = client.ask(&format!("TYPE {key}")).to_string();
            let content = match kind.as_str() {
                "+hash" => literal(&client.ask(&format!("HGETALL {key}"))),
                _ => typed::content(client, &key, &kind),
            };
            let digest = sha256(format!("({}, {content})", literal(name)).as_bytes());
            let expiry_ms = integer(&client.ask(&format!("PEXPIRETIME {key}")));
            lines.push(
                json!([database, format!("{key:.30}"), kind, digest[..16], expiry_ms]).to_string(),
            );
        }
    }
    let results = SCRIPTS.map(|name| shown(&client.ask(&format!("EVALSHA {name} 1 early:0 0"))));
    lines.push(format!("scripts: [{}]", results.join(", ")));
    lines.push(format!("function: {}", shown(&client.ask("FCALL add 1 late:0 0"))));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_transfer_and_half_of_one_are_reported() {
        let mut bank = Bank { counts: [0; CLIENTS], balances: [OPENING_BALANCE; ACCOUNTS] };
        let unanswered = [[0; CLIENTS], [1; CLIENTS]];
        assert_eq!(bank.audit("now", &unanswered), [] as [String; 0]);
        assert_eq!(bank.audit("now", &[[1; CLIENTS]; 2]).len(), CLIENTS);
        bank.counts[3] = 1;
        assert_eq!(bank.audit("now", &unanswered).len(), 1);
    }
}
