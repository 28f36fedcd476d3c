//! What cluster version 8 added to the recording of `consumers.rs`: feeds with every kind of event, gaps and unfinished
//! transactions on their keys, named joins, groups that left and came back, and an encrypted backup and schedule.
//!
//! `expected` goes on with a line for each feed. `history` has what no backup holds: the events after each cursor in
//! `saved`, every shard map, and the schedule. `encrypted.tar.zst` is a second backup, whose two cuts have a key each.

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};
use sunstar_testbed::resp::Reply;
use sunstar_testbed::{Cluster, Testbed, http, wait_for};

use super::across::Contents;
use super::nodes::{Client, bytes, integer};
use super::typed::{self, EXPECTED, list, literal, shown};
use super::{consumers, differences, latin1, sha256};
use crate::archive;
use crate::release::read_lines;

pub(super) const CONTENTS: Contents = Contents { dump, audit };

const HISTORY: &str = include_str!("../../releases/690a9768/feeds/history");

/// The `cursors` that readers kept, the last `epoch`, and how many `ticks` of each client were answered.
const SAVED: &str = include_str!("../../releases/690a9768/feeds/saved");

/// The clients that each counted up three feeds in one transaction, until the nodes died.
const TICKING_CLIENTS: usize = 4;

/// Restores the encrypted backup into one new node; returns the faults.
pub(super) fn check_encrypted_backup(testbed: &Testbed, folder: &Path) -> io::Result<Vec<String>> {
    let (cluster, mut client) = typed::start_empty_node(testbed);
    let (backup, keys) = (cluster.directory().join("backup"), folder.join("throwaway-keys"));
    fs::create_dir(&backup)?;
    archive::unpack(&folder.join("encrypted.tar.zst"), &backup)?;
    let [backup, keys] = [backup, keys].map(|path| path.display().to_string());
    let output = cluster.ctl().command(&["restore", &backup, "--key-file", &keys]).output()?;
    assert!(output.status.success(), "ctl restore: {output:?}");
    Ok(differences("restored", &read_lines(&folder.join(EXPECTED))?, &dump(&mut client)))
}

/// The database and prefix of each feed. One prefix is longer than its feed's, and two feeds share a slot.
fn feeds() -> Vec<(u8, String)> {
    let tagged = (0..8).map(|number| format!("{{feed{number}}}/"));
    let others = ["{feed0}/text", "{feed0}:other/", "{small}/", "{again}/", "{late}/"];
    let longest = format!("{:p<1024}", "{longest}");
    let first = tagged.chain(others.map(str::to_owned)).chain([longest]).map(|prefix| (0, prefix));
    [(5, "{flushed}/".to_owned()), (6, "{swapped}/".to_owned())].into_iter().chain(first).collect()
}

fn dump(client: &mut Client) -> Vec<String> {
    let mut lines = (consumers::CONTENTS.dump)(client);
    for (database, prefix) in feeds() {
        client.must(&format!("SELECT {database}"), "+OK");
        let [of, bytes_max] = info(client, &prefix, ["prefix", "max-bytes"]);
        let keys = client.ask(&format!("FEED LIST {prefix}"));
        let (of, keys) = (digest(&literal(&of)), digest(&literal(&keys.elements()[1])));
        let bytes_max = integer(&bytes_max);
        lines.push(format!("feed {prefix:.20}: {of}, {bytes_max} bytes at most, keys {keys}"));
    }
    for number in 0..TICKING_CLIENTS {
        let is_whole = python_bool(tick(client, number).is_some());
        lines.push(format!("ticks {number} are whole and in order: {is_whole}"));
    }
    lines
}

fn audit(cluster: &Cluster) -> Option<String> {
    let saved: Value = serde_json::from_str(SAVED).expect("JSON");
    let mut lines = event_lines(&mut Client::of(cluster), &saved);
    let epochs = (1..=saved["epoch"].as_u64().expect("a number")).map(Some).chain([None]);
    lines.extend(epochs.map(|epoch| map_line(cluster, epoch)));
    let outlook = &ask_shard_master(cluster, &json!({"operation": "backups"}))["outlook"];
    let schedule =
        ["to", "every_s", "encrypts"].map(|it| python(&outlook["backups"]["schedule"][it]));
    let identity = cluster.all()[0].json("/status")["cluster"].as_str().map(str::to_owned);
    lines.push(format!(
        "identity: {}, schedule {}",
        identity.unwrap_or_default(),
        list(schedule.into_iter())
    ));
    let expected: Vec<_> = HISTORY.lines().map(str::to_owned).collect();
    differences("history", &expected, &lines).pop().or_else(|| (consumers::CONTENTS.audit)(cluster))
}

fn event_lines(client: &mut Client, saved: &Value) -> Vec<String> {
    let cursors: Vec<(String, String)> =
        serde_json::from_value(saved["cursors"].clone()).expect("pairs");
    let mut lines = Vec::new();
    for (database, prefix) in feeds() {
        client.must(&format!("SELECT {database}"), "+OK");
        let extent = info(client, &prefix, ["revisions", "oldest-cursor", "cursor"]);
        lines.push(format!("history: {prefix:.20} has {}", list(extent.iter().map(literal))));
        for (_, cursor) in cursors.iter().filter(|(of, _)| *of == prefix) {
            let found = follow(client, &prefix, cursor).map_or_else(
                |error| error,
                |all| format!("{} revisions {}", all.len(), digest(&list(all.iter().map(literal)))),
            );
            lines.push(format!("history: {prefix:.20} after {cursor}: {found}"));
        }
    }
    for number in 0..TICKING_CLIENTS {
        // This tick and that of `dump` come on top of those that were answered.
        let least = saved["ticks"][number].as_i64().expect("a number") + 2;
        let has_all = tick(client, number).is_some_and(|(first, last)| first == 1 && last >= least);
        lines.push(format!(
            "history: ticks {number} have all that were answered: {}",
            python_bool(has_all)
        ));
    }
    lines
}

/// Adds a tick to a client's three feeds. Returns the first and last count, if each feed has every count between them once.
fn tick(client: &mut Client, number: usize) -> Option<(i64, i64)> {
    let prefixes = [0, 1, 2].map(|feed| format!("bank:{{ticks{number}.{feed}}}/"));
    let counts = wait_for("the ticks are served", || {
        client.must("MULTI", "+OK");
        for prefix in &prefixes {
            client.must(&format!("INCR {prefix}count"), "+QUEUED");
        }
        let Reply::Array(counts) = client.ask("EXEC") else { return None };
        Some(counts)
    });
    let seen = prefixes.map(|prefix| {
        let [oldest] = info(client, &prefix, ["oldest-cursor"]);
        let revisions = follow(client, &prefix, &latin1(bytes(&oldest))).unwrap_or_default();
        let events = revisions.iter().flat_map(|revision| revision.elements()[1].elements());
        events
            .filter_map(|event| event.elements().last()?.to_string().parse().ok())
            .collect::<Vec<i64>>()
    });
    let (first, last) = (*seen[0].first()?, integer(&counts[0]));
    seen.iter().all(|counts| counts.iter().copied().eq(first..=last)).then_some((first, last))
}

/// Reads all revisions after `cursor`, or returns the first word of the error.
pub(super) fn follow(
    client: &mut Client,
    prefix: &str,
    cursor: &str,
) -> Result<Vec<Reply>, String> {
    let (mut cursor, mut revisions) = (cursor.to_owned(), Vec::new());
    loop {
        let reply = client.ask(&format!("FEED READ {prefix} {cursor}"));
        let Reply::Array(parts) = &reply else { return Err(shown(&reply)) };
        if bytes(&parts[0]) == cursor.as_bytes() {
            return Ok(revisions);
        }
        cursor = latin1(bytes(&parts[0]));
        revisions.extend_from_slice(parts[1].elements());
    }
}

pub(super) fn info<const N: usize>(
    client: &mut Client,
    prefix: &str,
    fields: [&str; N],
) -> [Reply; N] {
    let reply = client.ask(&format!("FEED INFO {prefix}"));
    fields.map(|field| {
        let mut pairs = reply.elements().chunks(2);
        pairs.find(|pair| bytes(&pair[0]) == field.as_bytes()).expect("a field of the reply")[1]
            .clone()
    })
}

/// The groups of a past shard map, or of the newest.
fn map_line(cluster: &Cluster, epoch: Option<u64>) -> String {
    let map = ask_shard_master(cluster, &json!({"operation": "query", "epoch": epoch}));
    let groups = map["groups"].as_array().into_iter().flatten().map(|it| {
        let [group, members, slot_count, slots, leaving] =
            ["group", "members", "slot_count", "slots", "leaving"].map(|field| python(&it[field]));
        format!("({group}, {members}, {slot_count}, '{:.4}', {leaving})", digest(&slots))
    });
    format!("identity: epoch {}: {}", python(&json!(epoch)), list(groups))
}

fn ask_shard_master(cluster: &Cluster, request: &Value) -> Value {
    wait_for("the shard master answers", || {
        let admin = cluster.all()[0].config().admin;
        let (status, body) = http::post(admin, "/placement", &request.to_string()).ok()?;
        serde_json::from_str(&body).ok().filter(|_| status == 200)
    })
}

/// Prints a value as Python does, which wrote the recording.
fn python(value: &Value) -> String {
    match value {
        Value::Null => "None".to_owned(),
        Value::Bool(holds) => python_bool(*holds).to_owned(),
        Value::String(text) => format!("'{text}'"),
        Value::Array(values) => list(values.iter().map(python)),
        _ => value.to_string(),
    }
}

const fn python_bool(holds: bool) -> &'static str {
    if holds { "True" } else { "False" }
}

pub(super) fn digest(text: &str) -> String {
    sha256(text.as_bytes())[..16].to_owned()
}
