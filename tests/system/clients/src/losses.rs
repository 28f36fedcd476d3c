//! Sends increments through a proxy that drops every hundredth reply. With `ONCE`, each must run exactly once
//! despite retries. Without it there is no guarantee, so the result is only printed.

use sunstar_testbed::{Testbed, work_during};

use crate::conversation::{Answer, Conversation};
use crate::layout::{Layout, Nodes};
use crate::library::{Client, Libraries};
use crate::lost_answers::Losses;
use crate::tally::Tally;

/// Lets all clients count at once, each its own keys.
///
/// # Panics
/// If the nodes do not become ready.
pub(crate) fn check(
    testbed: &Testbed,
    layout: Layout,
    increments: u64,
    clients: &[&Client],
    libraries: &Libraries,
    tally: &mut Tally,
) {
    let keys =
        clients.iter().flat_map(|client| ["once", "plain", "expiring"].map(|way| key(client, way)));
    let losses = Losses::of(keys);
    let nodes = Nodes::start(testbed, layout, Some(&losses));
    let gateway = nodes.gateway().to_string();
    let work = |position: usize, _: &_| {
        let client = clients[position];
        let mut conversation =
            Conversation::begin(client.name, libraries.program(client, &gateway));
        let mut count = |name: &str, times: u64, way: &str| {
            conversation.order(&format!("count {} {times} {way}", key(client, name)))
        };
        let once = count("once", increments, "once");
        let plain = count("plain", increments / 10, "plain");
        (once, plain, count("expiring", Losses::EVERY, "once"))
    };
    let counted = work_during(clients.len(), work, |_| {});
    for (client, (once, plain, expired)) in clients.iter().zip(counted) {
        let lost = losses.count(&key(client, "once"));
        println!(
            "  {}: {increments} increments with ONCE, {lost} answers lost: {once}; {} without, {}: {plain}",
            client.name,
            increments / 10,
            losses.count(&key(client, "plain")),
        );
        if once != Answer::Right(increments.to_string()) {
            tally.deviates(client.name, &format!("{increments} increments, each ONCE: {once}"));
        }
        if lost < increments / Losses::EVERY {
            tally.deviates(
                client.name,
                &format!("only {lost} answers were lost: nothing was checked"),
            );
        }
        if !matches!(&expired, Answer::Broken(said) if said.contains("outcome unknown")) {
            tally.deviates(client.name, &format!("a lost answer, then SESSION_EXPIRED: {expired}"));
        }
    }
}

fn key(client: &Client, way: &str) -> String {
    format!("{}:{way}", client.name.replace(' ', "-"))
}
