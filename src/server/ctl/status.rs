//! `sunstar ctl status`: prints all nodes and groups, and the replicas of the nodes that it asks.

use std::process::ExitCode;

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_base::{GroupId, NodeId};
use sunstar_cli::table::render;
use sunstar_cli::wants_json;
use sunstar_remote::master::MasterClient;
use sunstar_remote::status::{NodeStatus, cluster_mismatch, fetch_each_status, fetch_overview};

use super::overview::{ClusterOverview, NodeOverview, cell, items, node_id};
use super::views::format_nodes;
use super::watch::{CommandOutput, print_or_watch};

/// Prints the cluster's status. The exit code concerns only the nodes in `--admin-addr`. 0: all are ready; 1: one is
/// not ready; 3: one does not respond.
pub(crate) fn print_status(matches: &ArgMatches) -> ExitCode {
    let addresses = MasterClient::from_args(matches).addresses;
    let as_json = wants_json(matches);
    let with_hash = matches.get_flag("hash");
    print_or_watch(matches, || query_and_render(&addresses, with_hash, as_json))
}

fn query_and_render(addresses: &[String], with_hash: bool, as_json: bool) -> CommandOutput {
    let answers = fetch_each_status(addresses, with_hash).into_iter();
    let answers = answers.map(|answer| answer.map_err(|why| why.cause().to_owned()));
    let answers: Vec<_> = addresses.iter().zip(answers).collect();
    let answered =
        answers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)));
    let asked: Vec<_> = answered.clone().map(|it| it.1).collect();
    let mismatch = cluster_mismatch(asked.iter().copied());
    // A node that is cut off would show all others as down.
    let best = answered.rev().max_by_key(|(_, it)| (it.is_ready, it.json["epoch"].as_u64()));
    let overview = best.filter(|_| mismatch.is_none()).map(|it| fetch_overview(it.0)).transpose();
    let (cluster, trouble) = match overview {
        Ok(overview) => (overview.map(|it| ClusterOverview::new(&it, &asked)), None),
        Err(error) => {
            (None, Some(format!("the rest of the cluster is not shown: {}", error.cause())))
        }
    };
    let text = if as_json {
        let all: Vec<Value> =
            answers.iter().map(|(address, answer)| node_json(address, answer)).collect();
        format!("{}\n", json!({ "nodes": all, "overview": cluster }))
    } else {
        render_tables(&answers, cluster.as_ref())
    };
    let code_of = |answer: &Result<NodeStatus, String>| match answer {
        Ok(status) => u8::from(!status.is_ready),
        Err(_) => 3,
    };
    let code = answers.iter().map(|(_, answer)| code_of(answer)).max().unwrap_or(0);
    let exit_code = code.max(u8::from(mismatch.is_some()));
    CommandOutput { text, exit_code, error: mismatch.or(trouble.filter(|_| !as_json)) }
}

fn node_json(address: &str, answer: &Result<NodeStatus, String>) -> Value {
    match answer {
        Ok(status) => {
            json!({ "admin_addr": address, "ready": status.is_ready, "status": status.json })
        }
        Err(cause) => json!({ "admin_addr": address, "ready": false, "error": cause }),
    }
}

const NODE_COLUMNS: [&str; 9] =
    ["NODE", "READY", "CORES", "GROUPS", "LEADS", "COMMANDS", "READS", "STATE BYTES", "STALLS"];
const GROUP_COLUMNS: [&str; 10] =
    ["GROUP", "NODE", "ROLE", "LEADER", "TERM", "COMMIT", "APPLIED", "KEYS", "STATE HASH", "CORE"];
const LANE_COLUMNS: [&str; 6] =
    ["LANE", "AS SEEN BY", "LEADER", "FRONTIER", "BEHIND BY MS", "ENTRIES THAT WAIT"];

const LANES_NOTE: &str = "In a group with lanes, COMMIT counts the entries of its first lane, and APPLIED those of all.\n";

fn render_tables(
    answers: &[(&String, Result<NodeStatus, String>)],
    cluster: Option<&ClusterOverview>,
) -> String {
    let mut nodes = vec![NODE_COLUMNS.map(str::to_owned)];
    let mut groups = vec![GROUP_COLUMNS.map(str::to_owned)];
    let mut lanes = vec![LANE_COLUMNS.map(str::to_owned)];
    let (mut refused, mut errors) = (String::new(), String::new());
    for (_, answer) in answers {
        match answer {
            Ok(status) => {
                nodes.push(node_row(status));
                refused.extend(not_ready_note(status));
                refused.extend(epoll_note(status));
                for core in status.cores() {
                    groups
                        .extend(items(&core["groups"]).map(|group| group_row(status, core, group)));
                }
                let merged = status.replicas().filter_map(|group| group["lanes"].as_array());
                lanes.extend(merged.flatten().map(|lane| lane_row(status, lane)));
                refused.extend(status.rejected_peers().map(|it| rejected_peer_note(status, it)));
                refused.extend(status.peers().filter_map(|peer| clock_skew_note(status, peer)));
            }
            Err(cause) => errors.extend([cause.as_str(), "\n"]),
        }
    }
    if nodes.len() == 1 {
        return errors;
    }
    let mut all_groups = String::new();
    if let Some(cluster) = cluster {
        refused.extend(add_other_nodes(&mut nodes, cluster));
        all_groups = format!("{}\n", cluster.groups_table());
    }
    groups[1..].sort_by_key(group_sort_key);
    lanes[1..].sort_by_key(group_sort_key);
    let lanes =
        if lanes.len() > 1 { format!("{LANES_NOTE}\n{}", render(&lanes)) } else { String::new() };
    let keys = key_placement_note(answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()))
        .unwrap_or_default();
    let cores = cluster.map_or("", |it| &it.core_use);
    format!(
        "{}{refused}{keys}{cores}\n{all_groups}{}{lanes}{errors}",
        render(&nodes),
        render(&groups)
    )
}

/// Adds the nodes that `rows` lacks. Returns a note on where their figures come from, if there are any.
fn add_other_nodes(rows: &mut Vec<Row>, cluster: &ClusterOverview) -> Option<String> {
    let id = |row: &Row| row[0].parse::<NodeId>().ok();
    let asked: Vec<_> = rows[1..].iter().filter_map(id).collect();
    let mut others = cluster.nodes.iter().filter(|it| !asked.contains(&it.node)).peekable();
    others.peek()?;
    let notes: String = others.clone().filter_map(NodeOverview::not_ready_note).collect();
    rows.extend(others.map(|it| cluster.node_row(it)));
    rows[1..].sort_by_key(id);
    let (asked, seen_by) = (format_nodes(&asked), cluster.seen_by);
    Some(format!(
        "{notes}{asked} answered; the other rows are what {seen_by} has heard in the last seconds\n"
    ))
}

/// Describes where keys are placed, according to the node with the newest shard map.
fn key_placement_note<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Option<String> {
    let newest = nodes.max_by_key(|status| status.json["epoch"].as_u64())?;
    Some(format!("\n{}\n", newest.json["keys"]["text"].as_str()?))
}

/// Clock skew above this is reported, because multi-leader groups are delayed by the skew.
const CLOCK_SKEW_MAX_US: u64 = 10_000;

type Row<const N: usize = 9> = [String; N];

/// Returns a sort key that orders rows by group, then by lane (one of a group's Raft logs).
fn group_sort_key<const N: usize>(row: &Row<N>) -> (u32, u32) {
    let group = row[0].parse::<GroupId>().ok();
    group.map_or((u32::MAX, 0), |group| (group.base().0, group.lane()))
}

fn node_row(status: &NodeStatus) -> Row {
    [
        format!("n{}", status.json["node"]),
        if status.is_ready { "yes" } else { "no" }.to_owned(),
        status.cores().len().to_string(),
        status.replicas().count().to_string(),
        status.leader_count().to_string(),
        status.sum_counter("commands").to_string(),
        status.sum_counter("reads").to_string(),
        status.sum_counter("state_bytes").to_string(),
        status.sum_counter("stalls").to_string(),
    ]
}

/// Describes why a node is not ready, including its recovery progress.
fn not_ready_note(status: &NodeStatus) -> Option<String> {
    (!status.is_ready)
        .then(|| format!("n{} is not ready: {}\n", status.json["node"], status.reason))
}

fn epoll_note(status: &NodeStatus) -> Option<String> {
    let (count, all) = (status.cores_on_epoll(), status.cores().len());
    let part = if count < all { format!(" {count} of its {all} cores") } else { String::new() };
    (count > 0).then(|| format!("n{} runs{part} on epoll, not io_uring\n", status.json["node"]))
}

/// Describes a peer that this node rejects because of its incarnation (the ID of its data directory).
fn rejected_peer_note(status: &NodeStatus, refused: &Value) -> String {
    let text = |key: &str| refused[key].as_str().unwrap_or("-");
    let (reporter, node, incarnation) =
        (&status.json["node"], &refused["node"], text("incarnation"));
    format!("n{reporter} refuses n{node} as incarnation {incarnation}; {}\n", text("remedy"))
}

/// Describes a peer whose clock is too far ahead of this node's.
fn clock_skew_note(status: &NodeStatus, peer: &Value) -> Option<String> {
    let (ahead, within) =
        (peer["clock"]["ahead_us"].as_i64()?, peer["clock"]["within_us"].as_u64()?);
    // Only the node whose clock is behind reports the skew, so that each pair appears once.
    let ahead = u64::try_from(ahead).ok().filter(|ahead| *ahead > within + CLOCK_SKEW_MAX_US)?;
    let (reporter, node) = (&status.json["node"], &peer["node"]);
    let ahead = ahead / 1_000;
    Some(format!(
        "the clock of n{node} is {ahead} ms ahead of that of n{reporter}: set both by NTP\n"
    ))
}

fn group_row(status: &NodeStatus, core: &Value, group: &Value) -> Row<10> {
    let number = |key: &str| cell(group[key].as_u64());
    [
        group_name(&group["group"]),
        format!("n{}", status.json["node"]),
        role_label(group),
        cell(node_id(&group["leader"])),
        number("term"),
        number("commit_index"),
        number("applied_index"),
        number("keys"),
        cell(group["state_hash"].as_str()),
        core["core"].to_string(),
    ]
}

/// Builds the table row for one lane (Raft log) of a multi-leader group, as seen by one node.
fn lane_row(status: &NodeStatus, lane: &Value) -> Row<6> {
    let number = |key: &str| lane[key].as_u64().unwrap_or_default();
    let frontier = number("frontier_us");
    [
        group_name(&lane["lane"]),
        format!("n{}", status.json["node"]),
        cell(node_id(&lane["leader"])),
        format!("{}.{:06}", frontier / 1_000_000, frontier % 1_000_000),
        (number("lag_us") / 1_000).to_string(),
        number("waiting").to_string(),
    ]
}

/// Formats a JSON group ID as a name such as `g1`.
pub(super) fn group_name(group: &Value) -> String {
    let number = group.as_u64().and_then(|number| u32::try_from(number).ok());
    cell(number.map(GroupId))
}

fn role_label(group: &Value) -> String {
    let role = group["role"].as_str().unwrap_or("-");
    let quarantined = group["quarantined"].as_bool() == Some(true);
    if quarantined { format!("{role}, quarantined") } else { role.to_owned() }
}

#[cfg(test)]
pub(crate) mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    /// Builds the status of a node with one core and two groups. The second has a leader only if `has_leader` is true.
    pub(crate) fn sample_status(has_leader: bool) -> NodeStatus {
        let leader = if has_leader { Value::from(2) } else { Value::Null };
        let no_leader =
            json!({ "rule": "no_leader", "subject": "g2", "message": "group g2 has no leader" });
        let unready = Vec::from_iter((!has_leader).then_some(no_leader));
        let json = json!({
            "node": 1, "stalls": 0, "unready": unready, "cores": [{
                "core": 0, "commands": 7, "groups": [
                    {"group": 1, "role": "leader", "leader": 1, "keys": 5, "applied_index": 9,
                     "term": 1, "commit_index": 9},
                    {"group": 2, "role": "follower", "leader": leader, "keys": 1,
                     "applied_index": 3, "term": 2, "commit_index": 4},
                ],
            }],
        });
        NodeStatus { json, is_ready: has_leader, reason: "group g2 has no leader".to_owned() }
    }

    #[test]
    fn table_lists_the_lanes_of_multi_lane_groups() {
        let mut status = sample_status(true);
        let lane = |lane: u16, leader: u64, lag_us: u64| {
            let frontier_us = 1_700_000_000_000_007_u64 - lag_us;
            let lane = GroupId(2).with_lane(lane).0;
            json!({ "lane": lane, "leader": leader, "frontier_us": frontier_us, "lag_us": lag_us, "waiting": 3 })
        };
        status.json["cores"][0]["groups"][1]["lanes"] = json!([lane(0, 2, 0), lane(1, 1, 12_000)]);
        let here = "a:1".to_owned();
        let text = render_tables(&[(&here, Ok(status))], None);
        assert!(text.contains(LANES_NOTE), "{text}");
        let lanes: Vec<&str> = text.lines().skip_while(|line| !line.starts_with("LANE")).collect();
        expect![[r#"
            LANE  AS SEEN BY  LEADER  FRONTIER           BEHIND BY MS  ENTRIES THAT WAIT
            g2    n1          n2      1700000000.000007  0             3
            g2.1  n1          n1      1699999999.988007  12            3"#]]
        .assert_eq(&lanes.join("\n"));
    }

    #[test]
    fn without_an_answer_there_are_no_tables() {
        let answers = [(&"b:1".to_owned(), Err("b:1: refused".to_owned()))];
        assert_eq!(render_tables(&answers, None), "b:1: refused\n");
    }

    #[test]
    fn clock_skew_is_reported() {
        let mut status = sample_status(true);
        let peer = |node: u64, ahead_us: i64| json!({ "node": node, "clock": { "ahead_us": ahead_us, "within_us": 400 } });
        status.json["peers"] =
            json!([peer(2, 1_234_567), peer(3, -1_234_567), peer(4, 10_400), { "node": 5 }]);
        let notes: Vec<_> = status.peers().filter_map(|it| clock_skew_note(&status, it)).collect();
        assert_eq!(notes.len(), 1, "{notes:?}");
        assert!(notes[0].contains("n2 is 1234 ms ahead of that of n1"), "{notes:?}");
    }

    #[test]
    fn the_table_shows_nodes_groups_and_who_did_not_answer() {
        let (here, there) = ("a:1".to_owned(), "b:1".to_owned());
        let answers = [(&here, Ok(sample_status(true))), (&there, Err("b:1: refused".to_owned()))];
        expect![[r#"
            NODE  READY  CORES  GROUPS  LEADS  COMMANDS  READS  STATE BYTES  STALLS
            n1    yes    1      2       1      7         0      0            0

            GROUP  NODE  ROLE      LEADER  TERM  COMMIT  APPLIED  KEYS  STATE HASH  CORE
            g1     n1    leader    n1      1     9       9        5     -           0
            g2     n1    follower  n2      2     4       3        1     -           0
            b:1: refused
        "#]]
        .assert_eq(&render_tables(&answers, None));
    }

    #[test]
    fn the_overview_adds_other_nodes_and_groups_and_yields_to_newer_answers() {
        let core =
            json!({ "replicas": 3, "commands": 4, "reads": 5, "state_bytes": 6, "stalls": 0 });
        let led = |term: u64| json!({ "leader": 3, "term": term, "keys": 0, "lags": [[3, 0], [4, 0]], "learners": [4], "has_given_all": true });
        let overview = json!({
            "node": 1,
            "nodes": [
                { "node": 1, "up": true }, { "node": 2, "up": false },
                { "node": 3, "up": true, "load": { "ready": false, "cores": [core, core] } },
                { "node": 4, "up": true },
            ],
            "groups": [
                { "group": 1, "led": led(0) }, { "group": GroupId(1).with_lane(1), "led": led(1) },
                { "group": 2, "members": [1, 2] }, { "group": 3, "led": led(1), "leaving": true },
            ],
            "slots": [[0, 9, 1], [10, 19, 2], [20, 16_383, 1]],
        });
        let status = sample_status(true);
        let cluster = ClusterOverview::new(&overview, &[&status]);
        expect![[r"
            NODE  READY  CORES  GROUPS  LEADS  COMMANDS  READS  STATE BYTES  STALLS
            n1    yes    1      2       1      7         0      0            0
            n2    down   -      -       0      -         -      -            -
            n3    no     2      6       2      8         10     12           0
            n4    up     -      -       0      -         -      -            -
            n1 answered; the other rows are what n1 has heard in the last seconds

            GROUP  LED BY  MEMBERS         KEYS  SLOTS
            g1     n1,n3   n3,n4(learner)  5     16374
            g2     -       n1,n2(down)     1     10
            g3     n3      n3,n4(learner)  0     left

            GROUP  NODE  ROLE      LEADER  TERM  COMMIT  APPLIED  KEYS  STATE HASH  CORE
            g1     n1    leader    n1      1     9       9        5     -           0
            g2     n1    follower  n2      2     4       3        1     -           0
        "]]
        .assert_eq(&render_tables(&[(&"a:1".to_owned(), Ok(status))], Some(&cluster)));
    }
}
