//! Tests replacing a node that loses its data directory under load.

use std::process::Output;

use serde_json::{Value, json};
use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::{Cluster, Shape, http, wait_for, wait_until};

use crate::support::{THREE, THREE_SMP2, restart_wiped, testbed};

const CLIENTS: usize = 6;

/// Asserts that the replacement of a down node is not reported as done, since it may return with another disk.
fn assert_not_done_while_down(cluster: &mut Cluster, position: usize) {
    cluster.node(position).kill();
    let name = format!("n{}", position + 1);
    let is_down = || said(&replace(cluster, 0, &name, &["--timeout=0"]))["up"] == false;
    wait_until("its death is known", is_down);
    let late = replace(cluster, 0, &name, &["--timeout=1"]);
    assert!(!late.status.success(), "{late:?}");
    assert_eq!(said(&late)["reason"], "late");
    cluster.bring_back(position);
}

/// Waits until the node at `by` rejects node `refused`, and returns the rejected incarnation.
fn await_refusal(cluster: &Cluster, by: usize, refused: u64) -> String {
    wait_for("the wiped node is refused by name", || {
        let status = cluster.all()[by].status().expect("it runs");
        Some(status.refused.into_iter().find(|one| one.node == refused)?.incarnation)
    })
}

/// `sunstar ctl member replace`, asking a node.
fn replace(cluster: &Cluster, asked: usize, node: &str, more: &[&str]) -> Output {
    let words = [&["member", "replace", node], more].concat();
    cluster.all()[asked].ctl().json_command(&words).output().expect("the program runs")
}

fn said(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn assert_replaced(output: &Output) {
    assert!(output.status.success(), "{output:?}");
    let replacement = said(output);
    assert_eq!(replacement["accepted"], true, "{replacement}");
    let groups = replacement["groups"].as_array().expect("groups");
    assert!(!groups.is_empty() && groups.iter().all(|group| group["step"] == "done"));
}

#[test]
fn a_wiped_node_is_refused_until_it_is_replaced_and_then_votes_again() {
    let mut cluster = testbed().start(THREE_SMP2);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        progress.await_more("at first", 20);
        let alive = replace(cluster, 0, "n2", &["--timeout=0"]);
        assert_eq!(said(&alive)["reason"], "no-change", "nothing of it is lost");

        let mut last = String::new();
        for round in 0..2 {
            restart_wiped(cluster.node(1));
            let refused = await_refusal(cluster, 0, 2);
            assert_ne!(last, refused, "another disk");
            assert_eq!(await_refusal(cluster, 2, 2), refused, "by everyone, as the same");
            let why = "sunstar ctl member replace n2";
            wait_until("the wiped node logs the remedy", || cluster.all()[1].log().contains(why));
            wait_until("and so do the others", || cluster.all()[0].log().contains(why));
            progress.await_more("without it", 10);
            let unknown = replace(cluster, 0, "n2", &["--incarnation=00000000000000aa"]);
            assert_eq!(said(&unknown)["reason"], "invalid", "no such one is there");
            // In the first round, one command starts the replacement without waiting, and another node is asked next.
            if round == 0 {
                assert!(replace(cluster, 2, "n2", &["--no-wait"]).status.success());
            }
            assert_replaced(&replace(cluster, 0, "n2", &[]));
            assert_replaced(&replace(cluster, 2, "n2", &[]));
            cluster.await_leaders();
            progress.await_more("with it", 10);
            // Without n1, every quorum needs the replaced node's vote.
            cluster.node(0).kill();
            progress.await_more("thanks to it", 20);
            cluster.bring_back(0);
            assert_not_done_while_down(cluster, 1);
            last = refused;
        }
    });
}

/// The default group count depends on the founding machine, and is part of the cluster's identity.
#[test]
fn a_replacement_may_have_another_number_of_cores() {
    let mut cluster = testbed().start(THREE);
    for (position, smp) in [(2, 2), (0, 3)] {
        cluster.node(position).config_mut().set("smp", smp);
        restart_wiped(cluster.node(position));
        let name = format!("n{}", position + 1);
        await_refusal(&cluster, 1, position as u64 + 1);
        assert_replaced(&replace(&cluster, 1, &name, &[]));
        cluster.await_leaders();
    }
    cluster.assert_replicas_agree();
    // A node with a different explicit group count fails, and logs the correct one.
    let node = cluster.node(2);
    node.config_mut().set("groups", 24);
    restart_wiped(node);
    assert!(!node.await_exit().success());
    let said = node.log_since_start();
    assert!(said.contains("runs with --groups 3"), "{said}");
}

#[test]
fn a_node_that_was_down_when_another_was_replaced_learns_of_it() {
    let mut cluster = testbed().start(Shape { nodes: 5, smp: 1 });
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        progress.await_more("at first", 10);
        cluster.node(4).kill();
        restart_wiped(cluster.node(1));
        await_refusal(cluster, 0, 2);
        let late = replace(cluster, 0, "n2", &["--timeout=2"]);
        let answer = said(&late);
        assert_eq!(answer["reason"], "late", "groups of n2 and n5 have no majority: {answer}");
        assert_eq!(answer["replacement"]["accepted"], false);
        cluster.node(4).start();
        assert_replaced(&replace(cluster, 3, "n2", &[]));
        cluster.await_leaders();
        progress.await_more("with all", 10);
    });
}

#[test]
fn a_volume_that_returns_to_groups_which_have_put_it_out_votes_again() {
    let mut cluster = testbed().start(THREE);
    cluster.ctl().await_health();
    wait_until("the cluster's version has a plan", || cluster.ctl().json(&["plan"]).0 == 0);
    let directory = cluster.node(2).config().data_dir.clone();
    let volume = directory.with_extension("volume");
    cluster.node(2).kill();
    std::fs::rename(&directory, &volume).expect("it is there");
    cluster.node(2).start();
    let blank = await_refusal(&cluster, 0, 3);
    let operation = format!(r#"{{"operation":"replace","node":3,"incarnation":"{blank}"}}"#);
    let group = |cluster: &Cluster| -> Value {
        serde_json::from_str(&cluster.all()[0].get("/group/1").1).unwrap_or_default()
    };
    wait_until("g1 has put the old disk out", || {
        _ = http::post(cluster.all()[0].config().admin, "/group/1", &operation);
        let members = group(&cluster);
        members["learners"] == json!([3]) && members["outgoing"] == json!([])
    });
    let await_plan = |cluster: &Cluster, line: &str| {
        let ctl = cluster.all()[0].ctl();
        wait_until(line, || ctl.json(&["plan"]).1["waits"].to_string().contains(line));
    };
    await_plan(&cluster, "n3 does not vote in g1, where the map names it: it is down");

    cluster.node(2).wipe();
    std::fs::rename(&volume, &directory).expect("it is there");
    cluster.node(2).start();
    wait_until("n3 votes again", || group(&cluster)["voters"] == json!([1, 2, 3]));
    cluster.ctl().await_health();
}
