//! Tests that the manual matches the program: its tables are complete, and its examples work.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use sunstar::io::ROUTES;
use sunstar::reactor::{GroupOperation, PlacementOperation};
use sunstar::server::SETTINGS;
use sunstar_testbed::{Node, http, wait_for, wait_until};

use crate::REPOSITORY;
use crate::support::manual::{assert_same, between, quoted, read, rows};
use crate::support::resp;
use crate::support::{ONE, THREE, items, restart_wiped, sunstar, testbed};

#[test]
fn the_table_of_settings_is_that_of_the_code() {
    let page = read("docs/command-line.md");
    let names = between(&page, "[in the file: `", "`]").map(str::to_owned);
    assert_same(names, SETTINGS.iter().map(|it| it.name.to_owned()));
}

#[test]
fn the_configuration_file_is_valid() {
    let page = read("docs/cluster.md");
    let directory = testbed().new_directory();
    let file = directory.path().join("n1.toml");
    let example = between(&page, "```toml", "```").next().expect("an example");
    std::fs::write(&file, example).expect("the directory is writable");
    let output = sunstar(["config", "check", file.to_str().expect("text")]);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn command_lines_use_real_subcommands_and_flags() {
    // The parser refuses an unknown word before it reaches `--help`, which keeps the command from running.
    let parses = |line: &str| sunstar(line.split_whitespace().chain(["--help"])).status.success();
    assert!(!parses("ctl no-such-command") && !parses("start --no-such-flag"));
    let mut lines: BTreeSet<String> = pages().flat_map(|page| command_lines(&page)).collect();
    assert!(lines.len() > 40, "found the examples: {lines:?}");
    lines.retain(|line| !parses(line));
    assert!(lines.is_empty(), "refused: {lines:#?}");
}

#[test]
fn the_table_of_routes_is_that_of_the_code() {
    let page = read("docs/admin-http.md");
    let documented = rows(&page, "Route").flat_map(|row| {
        let path = quoted(row[0]).next().expect("a path");
        row[1].split(',').map(move |method| (path, method.trim()))
    });
    assert_same(documented, ROUTES.iter().map(|route| (route.path, route.method)));
}

#[test]
fn request_bodies_are_valid() {
    let page = read("docs/admin-http.md");
    let bodies = |title| rows(&page, title).flat_map(|row| quoted(row[0]));
    for body in bodies("Body for `/placement`") {
        serde_json::from_str::<PlacementOperation>(body).expect(body);
    }
    for body in bodies("Body for `/group/<id>`") {
        serde_json::from_str::<GroupOperation>(body).expect(body);
    }
}

/// Some fields appear only during a first start, with several leaders, or after a lost disk.
#[test]
fn the_tables_of_fields_are_what_nodes_serve() {
    let mut served = BTreeSet::new();
    let mut note = |section: &str, value: Value| collect_fields(section, &value, &mut served);
    let mut cluster = testbed().prepare(THREE);
    cluster.node(0).start();
    note("Node status", await_field(cluster.node(0), "/status", "awaits"));

    cluster.nodes().iter_mut().skip(1).for_each(Node::start);
    cluster.await_leaders();
    cluster.ctl().await_health();
    cluster.ctl().done(&["join", "--lanes", "2", "--wait"]);
    for (section, path, field) in [
        ("Probes", "/health", "healthy"),
        ("Node status", "/status", "clock"),
        ("Node status", "/status", "lanes"),
        ("Placement", "/placement", "arriving"),
        ("Local shard map", "/map?json", "epoch"),
        ("Group members", "/group/1", "voters"),
        ("Node identity", "/member/n2", "generation"),
        ("Errors", "/group/999", "reason"),
    ] {
        note(section, await_field(cluster.node(0), path, field));
    }
    note("Placement", post(cluster.node(0), "/placement", r#"{"operation":"history","last":1}"#));

    restart_wiped(cluster.node(1));
    note("Node status", await_field(cluster.node(0), "/status", "remedy"));
    note("Node replacement", post(cluster.node(0), "/member/n2", "{}"));

    assert_same(documented_fields(&read("docs/admin-http.md")), served);
}

#[test]
fn the_table_of_redis_commands_is_what_a_node_serves() {
    let (_cluster, mut redis) = resp::start_connected(ONE, false);
    let served = redis.ask("COMMAND LIST").to_uppercase();
    let page = read("docs/redis.md");
    let documented = rows(&page, "Family").flat_map(|row| quoted(row[1]));
    assert_same(documented, served.split(' ').filter(|name| !name.contains('|')));
}

/// An example is one command without quoted arguments, followed by a reply of one line.
#[test]
fn redis_examples_give_the_replies_shown() {
    let (_cluster, mut redis) = resp::start_connected(ONE, false);
    let mut count = 0;
    for page in pages().filter(|page| page.contains("$ redis-cli ")) {
        wait_until("the node is empty", || redis.ask("FLUSHALL") == "+OK");
        // Every session has another name: a real one stands in for the one on the page.
        let session = redis.ask("SESSION OPEN");
        let shown = between(&page, "session open\n\"", "\"").next();
        let page = shown.map_or_else(|| page.clone(), |shown| page.replace(shown, &session));
        for (line, shown) in page.lines().zip(page.lines().skip(1)) {
            let Some(command) = line.trim().strip_prefix("$ redis-cli ") else { continue };
            let reply = match command.trim_start_matches("-c ") {
                "session open" => session.clone(),
                command => redis.ask(command),
            };
            assert_eq!(as_redis_cli_prints(&reply), shown.trim(), "{line}");
            count += 1;
        }
    }
    assert!(count > 5, "found the examples: {count}");
}

fn as_redis_cli_prints(reply: &str) -> String {
    match reply.split_at_checked(1) {
        Some(("+", status)) => status.to_owned(),
        Some((":", number)) => format!("(integer) {number}"),
        Some(("-", error)) => format!("(error) {error}"),
        _ => format!("\"{reply}\""),
    }
}

/// The arguments of each `sunstar` command that follows a prompt or stands in backquotes.
fn command_lines(page: &str) -> Vec<String> {
    let page = page.replace("\\\n", "");
    [("$ sunstar ", "\n"), ("$ cargo run --release -- ", "\n"), ("`sunstar ", "`")]
        .into_iter()
        .flat_map(|(start, end)| between(&page, start, end))
        .filter_map(|line| line.split('#').next()?.split(" 2>").next()?.split(" > ").next())
        // What stands in quotes is one word.
        .map(|line| line.split('\'').step_by(2).collect::<Vec<_>>().join("quoted"))
        .collect()
}

/// The first answer to `GET path` that contains `field` at any depth.
fn await_field(node: &Node, path: &str, field: &str) -> Value {
    wait_for("the node has recovered", || node.status());
    wait_for(&format!("{path} has `{field}`"), || {
        let (_, body) = node.get(path);
        body.contains(&format!("\"{field}\":")).then(|| serde_json::from_str(&body).expect("JSON"))
    })
}

/// The first successful answer to a request that is safe to repeat.
fn post(node: &Node, path: &str, body: &str) -> Value {
    wait_for(&format!("POST {path} succeeds"), || {
        let (code, body) = http::post(node.config().admin, path, body).ok()?;
        (code == 200).then(|| serde_json::from_str(&body).expect("JSON"))
    })
}

/// Adds the path of every field within `value`, such as `Node status.cores[].turns`.
fn collect_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    for element in items(value) {
        collect_fields(&format!("{path}[]"), element, fields);
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        // `incarnations` is keyed by node, and `trouble` is an error, which has a table of its own.
        if !["incarnations", "trouble"].contains(&name.as_str()) {
            collect_fields(&path, value, fields);
        }
        fields.insert(path);
    }
}

/// Returns the field paths that the page documents, in the format of `collect_fields`.
fn documented_fields(page: &str) -> Vec<String> {
    let mut fields = Vec::new();
    for section in page.split("\n## ") {
        let heading = section.lines().next().expect("a heading");
        for title in between(section, "\n\n| ", " |").filter(|title| title.starts_with("Field")) {
            let objects = if title == "Field" { vec![""] } else { quoted(title).collect() };
            for name in rows(section, title).flat_map(|row| quoted(row[0])) {
                fields.extend(objects.iter().map(|object| format!("{heading}{object}.{name}")));
            }
        }
    }
    fields
}

/// The text of each page at the top of the repository and in `docs/`.
fn pages() -> impl Iterator<Item = String> {
    [".", "docs", "docs/contributing"]
        .into_iter()
        .flat_map(|folder| Path::new(REPOSITORY).join(folder).read_dir().expect(folder))
        .map(|entry| entry.expect("a file").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .map(read)
}
