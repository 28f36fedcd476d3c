//! What a program offers, as it says itself: on its command line, and as three running nodes.

use std::collections::BTreeSet;

use serde_json::Value;
use sunstar_testbed::resp::{Connection, Reply};
use sunstar_testbed::{Cluster, Shape, Testbed, wait_for};

use super::Surface;

/// Settings whose defaults follow from the machine.
const OF_THE_MACHINE: [&str; 4] = ["smp", "cpuset", "memory", "groups"];

/// In this order: each finds the cluster as those before it left it. Some fail, to show the fields of an error.
const CTL_LINES: [&str; 18] = [
    "join --lanes 3 --wait",
    "join --wait",
    "status --hash",
    "health",
    "nodes",
    "groups",
    "shards",
    "epochs",
    "move 0-9 --to g1 --wait",
    "move-leader g1 n2",
    "group members g1",
    "group transfer g1 n3",
    "drain n3",
    "undrain n3",
    "leave g5 --wait",
    "forget g5",
    "member replace n9",
    "move 0-9 --to g99",
];

const ROUTES: [&str; 8] = [
    "/status",
    "/health",
    "/placement",
    "/map?json",
    "/group/1",
    "/member/n2",
    "/livez",
    "/readyz",
];

/// All but the Rust API.
pub(super) fn surface(testbed: &Testbed) -> Surface {
    let (cluster, addresses) =
        testbed.start_resp(Shape { nodes: 3, smp: 1 }, &["--resp-forward", "--groups=3"]);
    let mut redis = Connection::connect(addresses[0]);
    assert_eq!(redis.ask("SET a b"), "+OK");
    let running = [
        ("resp-commands", redis_commands(&mut redis)),
        ("resp-config", redis_settings(&mut redis)),
        ("resp-info", info_fields(&mut redis)),
        ("metrics", metrics(&cluster)),
        ("ctl-json", ctl_fields(&cluster)),
        ("http-json", route_fields(&cluster)),
    ];
    drop(cluster);
    let mut surface = Surface::from([("help", help(testbed, &[])), ("config", settings(testbed))]);
    surface.extend(running.map(|(kind, lines)| (kind, lines.into_iter().collect())));
    surface
}

/// The help of a command and of all commands in it.
fn help(testbed: &Testbed, command: &[&str]) -> Vec<String> {
    let text = printed(testbed, &[command, &["--help"]].concat());
    let mut lines = vec![[&["=== sunstar"], command].concat().join(" ")];
    lines.extend(text.lines().map(str::to_owned));
    let list = text.lines().skip_while(|line| *line != "Commands:").skip(1);
    let rows = list.take_while(|line| line.is_empty() || line.starts_with("  "));
    let names = rows.filter_map(|row| row.get(2..)?.split(' ').next());
    for name in names.filter(|name| !["", "help"].contains(name)) {
        lines.extend(help(testbed, &[command, &[name]].concat()));
    }
    lines
}

fn settings(testbed: &Testbed) -> Vec<String> {
    let line = |line: &str| match line.split_once(" = ") {
        Some((name, _)) if OF_THE_MACHINE.contains(&name) => format!("{name} = of the machine"),
        _ => line.to_owned(),
    };
    printed(testbed, &["config", "print"]).lines().map(line).collect()
}

/// Runs the program where it finds no configuration file.
fn printed(testbed: &Testbed, arguments: &[&str]) -> String {
    let empty = testbed.new_directory();
    let mut command = testbed.command();
    // The help is wrapped to this width, whatever the terminal's.
    command.args(arguments).current_dir(&empty).env("COLUMNS", "100");
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn redis_commands(redis: &mut Connection) -> BTreeSet<String> {
    let describe = |command: &Reply| {
        let [name, arity, flags, first, last, step, ..] = command.elements() else {
            panic!("not the description of a command: {command:?}");
        };
        format!("{name} arity {arity} keys [{first}, {last}, {step}] {flags}")
            .replace([':', '+'], "")
    };
    let commands = redis.call(&["COMMAND"]).expect("a reply");
    let names = redis.ask("COMMAND LIST");
    let subcommands = names.split(' ').filter(|name| name.contains('|'));
    let subcommands = subcommands.map(|name| format!("word {name}"));
    commands.elements().iter().map(describe).chain(subcommands).collect()
}

fn redis_settings(redis: &mut Connection) -> BTreeSet<String> {
    let settings = redis.call(&["CONFIG", "GET", "*"]).expect("a reply");
    settings.elements().iter().step_by(2).map(Reply::to_string).collect()
}

fn info_fields(redis: &mut Connection) -> BTreeSet<String> {
    let info = redis.ask("INFO everything");
    info.lines().filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect()
}

fn metrics(cluster: &Cluster) -> BTreeSet<String> {
    // The gauges of a peer appear with the answer to its first ping.
    let text = wait_for("the metrics of peers", || {
        let (_, text) = cluster.all()[0].get("/metrics");
        ["sunstar_peer_round_trip", "sunstar_peer_clock_offset"]
            .iter()
            .all(|it| text.contains(it))
            .then_some(text)
    });
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(str::to_owned).collect()
}

fn ctl_fields(cluster: &Cluster) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for line in CTL_LINES {
        let (code, answer) = cluster.ctl().json(&line.split(' ').collect::<Vec<_>>());
        assert!(code <= 3, "ctl {line}: exit code {code}: {answer}");
        lines.extend(fields(&answer, "").iter().map(|field| format!("ctl {line}: {field}")));
    }
    lines
}

fn route_fields(cluster: &Cluster) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for route in ROUTES {
        for node in cluster.all() {
            let (code, body) = node.get(route);
            let found = if body.starts_with('{') {
                fields(&serde_json::from_str(&body).expect("JSON"), "")
            } else {
                vec![format!("(text, status {code})")]
            };
            lines.extend(found.iter().map(|field| format!("{route}: {field}")));
        }
    }
    lines
}

/// The path of every field, such as `groups[].slots`.
fn fields(value: &Value, path: &str) -> Vec<String> {
    match value {
        Value::Object(object) => {
            let dot = if path.is_empty() { "" } else { "." };
            object
                .iter()
                .flat_map(|(key, inner)| fields(inner, &format!("{path}{dot}{key}")))
                .collect()
        }
        Value::Array(all) if all.iter().any(|inner| inner.is_object() || inner.is_array()) => {
            all.iter().flat_map(|inner| fields(inner, &format!("{path}[]"))).collect()
        }
        _ => vec![path.to_owned()],
    }
}
