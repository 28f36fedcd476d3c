//! Removes each file of a data directory in turn, and puts an older copy in its place. The node must then be whole, be
//! repaired, or say why it does not serve.

use std::fs;
use std::path::{Path, PathBuf};

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Node, Shape, wait_for, wait_until};

use crate::support::{ONE, THREE, client_of, testbed};

const KEYS: std::ops::Range<u8> = 0..24;

/// A cluster whose first node is stopped, with a copy of that node's directory, and an older one.
struct Copies {
    cluster: Cluster,
    older: PathBuf,
    newest: PathBuf,
}

#[derive(Debug, PartialEq)]
enum Start {
    Refused,
    InDoubt,
    Certain,
}

impl Copies {
    /// Between the two copies, the map, the users, the snapshots and all keys change.
    fn new(shape: Shape) -> Self {
        let (mut cluster, ports) = testbed().start_resp(shape, &["--resp-forward", "--groups=1"]);
        let [older, newest] = ["older", "newest"].map(|age| {
            if !cluster.node(0).is_started() {
                cluster.node(0).start();
            }
            cluster.ctl().await_health();
            cluster.ctl().done(&["join", "--wait"]);
            let mut redis = Connection::connect(ports[0]);
            assert_eq!(redis.ask(&format!("ACL SETUSER {age}")), "+OK");
            let node = cluster.node(0);
            let mut client = client_of(node);
            KEYS.for_each(|key| _ = client.put(&[key], age.as_bytes()).expect("a write"));
            let before = snapshots(&node.config().data_dir);
            while snapshots(&node.config().data_dir).iter().all(|it| before.contains(it)) {
                client.put(b"busy", &vec![7; 1 << 20]).expect("a write");
            }
            assert!(node.terminate().success());
            let to = node.config().data_dir.with_extension(age);
            copy(&node.config().data_dir, &to);
            to
        });
        Self { cluster, older, newest }
    }

    /// Puts the newest copy back, lets `harm` change it, and starts the node.
    fn start_after(&mut self, harm: impl FnOnce(&Path)) -> Start {
        let node = self.cluster.node(0);
        node.wipe();
        copy(&self.newest, &node.config().data_dir);
        harm(&node.config().data_dir);
        start(node)
    }

    /// Starts the node without each file, and with each older one, and calls `check` unless it refuses.
    fn harm_each_file(&mut self, check: impl Fn(&mut Cluster, Start)) {
        let older = self.older.clone();
        let removals = files(&self.newest).into_iter().map(|file| (file, false));
        let differs = |file: &PathBuf| {
            fs::read(older.join(file)).ok() != fs::read(self.newest.join(file)).ok()
        };
        let reversals = files(&older).into_iter().filter(differs).map(|file| (file, true));
        for (file, is_older) in removals.chain(reversals).collect::<Vec<_>>() {
            let start = self.start_after(|directory| {
                let same = |it: &PathBuf| role(it) == role(&file);
                files(directory)
                    .into_iter()
                    .filter(same)
                    .for_each(|it| remove(&directory.join(it)));
                if is_older {
                    copy(&older.join(&file), &directory.join(&file));
                }
            });
            println!("{}, older: {is_older}: {start:?}", file.display());
            let log = self.cluster.node(0).log_since_start();
            let has_cause =
                ["missing", "damaged", "no superblock"].iter().any(|it| log.contains(it));
            assert!(start == Start::Certain || has_cause, "{log}");
            if start != Start::Refused {
                check(&mut self.cluster, start);
            }
        }
    }
}

#[test]
fn a_single_node_serves_all_its_keys_or_says_what_it_lacks() {
    let mut copies = Copies::new(ONE);
    copies.harm_each_file(|cluster, start| {
        if start == Start::Certain {
            assert_is_whole(cluster.node(0));
        }
    });
    assert_eq!(copies.start_after(|it| remove(&it.join("core-0"))), Start::Refused);
    for smp in [2, 1] {
        copies.cluster.node(0).config_mut().set("smp", smp);
        assert_eq!(copies.start_after(empty_core), Start::InDoubt);
        assert_eq!(copies.start_after(remove_snapshots), Start::Refused);
    }

    let node = copies.cluster.node(0);
    for subject in ["log", "snapshot"] {
        let report =
            testbed().command().args(["inspect", subject]).arg(&node.config().data_dir).output();
        assert_eq!(report.expect("it runs").status.code(), Some(1));
    }
    // The operator accepts the loss of the snapshots.
    for file in snapshots(&copies.newest) {
        fs::write(node.config().data_dir.join(file), b"").expect("room");
    }
    let consent = ["--group=all", "--voters=n1", "--i-understand-that-data-may-be-lost"];
    let (status, said) = node.config().run("recover-quorum", &consent);
    assert!(status.success(), "{said}");
    assert_eq!(start(node), Start::Certain);
    wait_until("it serves", || client_of(node).put(b"busy", b"again").is_ok());
}

#[test]
fn one_of_three_votes_only_with_all_that_it_had() {
    let mut copies = Copies::new(THREE);
    // The others are stopped during each start, so that no leader can tell the node what it lacks.
    let stop_others = |cluster: &mut Cluster| cluster.nodes()[1..].iter().for_each(Node::pause);
    stop_others(&mut copies.cluster);
    assert_eq!(copies.start_after(|_| ()), Start::Certain);
    let whole = log_ends(copies.cluster.node(0));
    copies.harm_each_file(|cluster, start| {
        if start == Start::Certain {
            assert_eq!(log_ends(cluster.node(0)), whole);
        }
    });
    let keep_only_snapshots = |directory: &Path| {
        let core = directory.join("core-0");
        files(&core).iter().filter(|it| !is_snapshot(it)).for_each(|it| remove(&core.join(it)));
    };
    assert_eq!(copies.start_after(keep_only_snapshots), Start::InDoubt);
    copies.cluster.nodes()[1..].iter().for_each(Node::resume);
    copies.cluster.ctl().await_health();
    assert_is_whole(copies.cluster.node(0));
    copies.cluster.assert_replicas_agree();
}

#[test]
fn a_group_that_was_added_while_a_node_was_away_is_no_loss() {
    let mut cluster = testbed().start(ONE);
    (2..=3).for_each(|id| cluster.join(id, 1));
    let groups = |node: &Node| node.status().map_or(0, |it| it.groups().len());
    wait_until("all have the group", || cluster.all().iter().all(|it| groups(it) == 1));
    cluster.ctl().await_health();
    assert!(cluster.node(2).terminate().success());
    cluster.node(0).ctl().done(&["join", "--wait"]);
    cluster.node(1).kill();
    cluster.node(2).start();
    wait_until("two of three serve", || {
        let mut client = client_of(&cluster.all()[0]);
        KEYS.into_iter().all(|key| client.put(&[key], b"").is_ok())
    });
}

fn start(node: &mut Node) -> Start {
    node.start();
    wait_for("it runs or ends", || {
        if !node.is_running() {
            assert_eq!(node.await_exit().code(), Some(1));
            return Some(Start::Refused);
        }
        let doubts = node.status()?.replicas().any(|it| it.doubt.is_some());
        Some(if doubts { Start::InDoubt } else { Start::Certain })
    })
}

fn assert_is_whole(node: &mut Node) {
    node.await_ready();
    let mut client = client_of(node);
    KEYS.for_each(|key| {
        assert_eq!(client.get(&[key]).expect("a read").value.expect("a value"), b"newest");
    });
    let mut redis = Connection::connect(node.config().resp.expect("it has the port"));
    wait_until("it has its users", || redis.ask("ACL USERS").contains("newest"));
}

/// Returns the last index of each replica.
fn log_ends(node: &Node) -> Vec<u64> {
    let status = node.json("/status");
    let groups = status["cores"][0]["groups"].as_array().expect("a list");
    groups.iter().map(|it| it["last_index"].as_u64().expect("a number")).collect()
}

/// Lists the files below `directory`, relative to it.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("ours").flatten() {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).iter().map(|it| name.join(it)));
        } else if name.extension().is_none_or(|it| it != "tmp") {
            found.push(name);
        }
    }
    found.sort();
    found
}

fn is_snapshot(file: &Path) -> bool {
    file.extension().is_some_and(|it| it == "snap")
}

fn snapshots(directory: &Path) -> Vec<PathBuf> {
    files(directory).into_iter().filter(|it| is_snapshot(it)).collect()
}

/// Returns a file's path, without the index if it is a snapshot.
fn role(file: &Path) -> &str {
    let path = file.to_str().expect("ASCII");
    path.rsplit_once('-').filter(|_| is_snapshot(file)).map_or(path, |it| it.0)
}

fn remove_snapshots(directory: &Path) {
    for file in snapshots(directory) {
        remove(&directory.join(file));
    }
}

fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        for file in files(from) {
            copy(&from.join(&file), &to.join(&file));
        }
        return;
    }
    fs::create_dir_all(to.parent().expect("a file"))
        .and_then(|()| fs::copy(from, to))
        .expect("room");
}

fn remove(path: &Path) {
    if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.expect("ours");
}

fn empty_core(directory: &Path) {
    remove(&directory.join("core-0"));
    fs::create_dir(directory.join("core-0")).expect("room");
}
