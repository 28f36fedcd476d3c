//! Runs the recipes of `docs/coordination.md` as they are printed, with the clients on different nodes.

use std::collections::BTreeMap;

use sunstar_testbed::resp::{Connection, Reply};
use sunstar_testbed::wait_for;

use crate::support::{THREE, resp};

const PAGE: &str = include_str!("../../docs/coordination.md");

#[test]
fn the_recipes_give_the_replies_shown() {
    let (_cluster, gateways) = resp::start(THREE, true);
    let mut gateways = gateways.into_iter().cycle();
    let mut connect = || Connection::connect(gateways.next().unwrap());
    let loaded = connect().call(&["FUNCTION", "LOAD", blocks("lua").next().unwrap()]).unwrap();
    assert_eq!(loaded.to_string(), "coordination");
    assert_eq!(blocks("text").count(), 5);
    for block in blocks("text") {
        let (mut clients, mut cursors) = (BTreeMap::new(), BTreeMap::<&str, String>::new());
        let mut last_commands = BTreeMap::new();
        for line in block.lines() {
            let (prompt, text) = line.split_once(' ').unwrap();
            let (name, direction) = prompt.split_at(prompt.len() - 1);
            let client = clients.entry(name).or_insert_with(&mut connect);
            if direction == ">" {
                let command = with_cursors(text, &cursors);
                let words: Vec<String> = command.split(' ').map(str::to_owned).collect();
                client.send_all([words.as_slice()]).unwrap();
                last_commands.insert(name, words);
                continue;
            }
            let reply = wait_for(line, || receive_or_repeat(client, &last_commands[name]));
            if let Some(cursor) = reply.elements().first() {
                cursors.entry(&text[1..3]).or_insert(cursor.to_string());
            }
            assert_eq!(printed(&reply), with_cursors(text, &cursors), "{line}");
        }
    }
}

/// Returns the reply to `command`. A `FEED READ` that has timed out is repeated with its new cursor, as the page says.
fn receive_or_repeat(client: &mut Connection, command: &[String]) -> Option<Reply> {
    let reply = client.receive().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let is_read = command[0] == "FEED" && command[1] == "READ";
    match reply.elements() {
        [cursor, revisions] if is_read && revisions.elements().is_empty() => {
            let mut repeat = command.to_vec();
            repeat[3] = cursor.to_string();
            client.send_all([repeat]).expect("the node runs");
            None
        }
        _ => Some(reply),
    }
}

fn blocks(language: &str) -> impl Iterator<Item = &'static str> {
    PAGE.split("```").filter_map(move |it| it.strip_prefix(language)?.strip_prefix('\n'))
}

fn with_cursors(text: &str, cursors: &BTreeMap<&str, String>) -> String {
    cursors.iter().fold(text.to_owned(), |text, (name, cursor)| text.replace(name, cursor))
}

fn printed(reply: &Reply) -> String {
    match reply {
        Reply::Array(all) => {
            format!("[{}]", all.iter().map(printed).collect::<Vec<_>>().join(", "))
        }
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        other => other.to_string(),
    }
}
