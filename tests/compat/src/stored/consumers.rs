//! What cluster version 5 added, in a recording with the bank of `across.rs`: consumer groups, fields that expire, the
//! cluster's settings and policy, a user, and slots that were gathered and spread.
//!
//! `expected` has a line of JSON for each key outside the bank, with its name and the digest of its content. Lines for
//! the settings and the users follow.

use serde_json::json;
use sunstar_testbed::Cluster;
use sunstar_testbed::resp::Reply;

use super::across::Contents;
use super::nodes::{Client, bytes};
use super::typed::{self, list, literal};
use super::{latin1, sha256};

pub(super) const CONTENTS: Contents = Contents { dump, audit };

const SETTINGS: [&str; 3] = ["notify-keyspace-events", "maxmemory-policy", "sentinel-master-names"];

/// The fields of `XINFO GROUPS` that do not depend on the moment.
const GROUP_FIELDS: [&str; 5] =
    ["name", "consumers", "pending", "last-delivered-id", "entries-read"];

fn audit(cluster: &Cluster) -> Option<String> {
    let plan = cluster.ctl().done(&["plan"]).to_string();
    (!plan.contains(r#""replace_after_s":2820"#)).then(|| format!("the policy has changed: {plan}"))
}

fn dump(client: &mut Client) -> Vec<String> {
    let mut lines = Vec::new();
    for key in sorted(client.ask("KEYS *").elements()) {
        if !bytes(&key).starts_with(b"bank:") {
            let key = latin1(bytes(&key));
            let digest = sha256(content(client, &key).as_bytes());
            lines.push(json!([key, digest[..16]]).to_string());
        }
    }
    for name in SETTINGS {
        lines.push(format!("{name}: {}", client.ask(&format!("CONFIG GET {name}")).elements()[1]));
    }
    let users = list(sorted(client.ask("ACL USERS").elements()).iter().map(literal));
    lines.push(format!(
        "users: {users}; reader: {}",
        client.ask("ACL DRYRUN reader GET early:compared")
    ));
    lines
}

fn content(client: &mut Client, key: &str) -> String {
    let kind = client.ask(&format!("TYPE {key}")).to_string();
    let value = typed::content(client, key, &kind);
    match kind.as_str() {
        "+hash" => {
            let fields = sorted(client.ask(&format!("HKEYS {key}")).elements());
            let names: Vec<String> = fields.iter().map(ToString::to_string).collect();
            let asked = format!("HPEXPIRETIME {key} FIELDS {} {}", names.len(), names.join(" "));
            format!("({value}, {})", literal(&client.ask(&asked)))
        }
        "+stream" => {
            let groups = client.ask(&format!("XINFO GROUPS {key}"));
            format!(
                "({value}, {})",
                list(groups.elements().iter().map(|it| group(client, key, it)))
            )
        }
        _ => value,
    }
}

/// A consumer group, as `XINFO GROUPS` describes it, with its pending entries.
fn group(client: &mut Client, key: &str, description: &Reply) -> String {
    let field = |name: &str| {
        let mut pairs = description.elements().chunks(2);
        &pairs.find(|pair| bytes(&pair[0]) == name.as_bytes()).expect("a field of the reply")[1]
    };
    let pending = client.ask(&format!("XPENDING {key} {} - + 9999", field("name")));
    let entry = |entry: &Reply| {
        let [id, owner, deliveries] = [0, 1, 3].map(|at| literal(&entry.elements()[at]));
        format!("({id}, {owner}, {deliveries})")
    };
    let fields = list(GROUP_FIELDS.into_iter().map(|name| literal(field(name))));
    format!("({fields}, {})", list(pending.elements().iter().map(entry)))
}

fn sorted(replies: &[Reply]) -> Vec<Reply> {
    let mut replies = replies.to_vec();
    replies.sort_by(|one, other| bytes(one).cmp(bytes(other)));
    replies
}
