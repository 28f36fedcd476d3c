//! Writes the recordings, if `SUNSTAR_RECORD` is set. Needs the program `zstd`.

use std::fs::{self, File};
use std::process::Command;

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};
use sunstar::reactor::{GroupOperation, PlacementOperation};
use sunstar_generator::{GeneratedCommand, state_machine_commands};

use super::{DEAD, LATER, blank_cluster, path_of, recorded_versions, states};
use crate::cluster::{Cluster, G1, G2, N1, N2, N3};
use crate::gateways::Gateways;

/// Stores a command's reply, so that the state's hash covers it.
const KEEPING_REPLY: &str =
    "redis.call('SET', KEYS[1], cjson.encode({redis.pcall(unpack(ARGV))})) return 1";

#[test]
fn record() {
    if std::env::var_os("SUNSTAR_RECORD").is_none() {
        return;
    }
    for version in recorded_versions() {
        let mut cluster = blank_cluster();
        cluster.start_stopped();
        let (mut gateways, client) = Gateways::once_ready(cluster, true, version).with_client();
        if version.rules().has_holds() {
            gateways.first.enable_cross_group_txns();
            gateways.resolves = true;
        }
        let mut lines = run_every_command(&mut gateways, client, version);
        run_what_takes_time(&mut gateways, client, version);
        lines.extend(states(&gateways.cluster));
        lines.extend(stop_amid_changes(&mut gateways, client, version));
        assert!(gateways.cluster.now < LATER);
        write_archive(&gateways.cluster, version);
        let mut seen = std::collections::BTreeSet::new();
        lines.retain(|line| seen.insert(line.clone()));
        fs::write(path_of(version, "hashes"), lines.join("\n") + "\n").expect("room");
    }
}

/// Draws each command in one slot, across groups, in a script and in a transaction, on keys of its own. Returns some states.
fn run_every_command(
    gateways: &mut Gateways,
    client: ConnectionId,
    version: ClusterVersion,
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut random = fastrand::Rng::with_seed(version.0.into());
    let mut rows: Vec<_> = state_machine_commands().collect();
    // Flushes come first, or they would wipe the other commands' effects.
    rows.sort_by_key(|row| !row.keys.is_empty());
    for (number, row) in rows.into_iter().enumerate() {
        for way in 0..4 {
            let tag = |at: usize| if way % 2 == 0 { 0 } else { at };
            let keys = [0, 1, 2, 3].map(|at| format!("{{{number}.{way}.{}}}{at}", tag(at)));
            let draw = GeneratedCommand::random(row, &keys, &mut random);
            let mut commands = Vec::new();
            for (at, key) in keys.iter().enumerate().take(draw.key_count) {
                commands.extend(draw.fixture.setup_commands(key, at));
            }
            let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
            match way {
                2 => {
                    let call = ["EVAL", KEEPING_REPLY, "5", &format!("{}reply", keys[0])];
                    let call = call.map(str::to_owned).into_iter().chain(keys).chain(draw.words);
                    commands.push(call.collect());
                }
                3 => commands.extend([
                    words("MULTI"),
                    draw.words,
                    words(&format!("INCR count{number}")),
                    words("EXEC"),
                ]),
                _ => commands.push(draw.words),
            }
            for command in &commands {
                gateways.ask_with(client, &command.iter().map(String::as_str).collect::<Vec<_>>());
            }
            gateways.hear_all(client);
        }
        if number % 10 == 0 {
            lines.extend(states(&gateways.cluster));
        }
    }
    lines
}

/// Expiry, waiters, sessions, watches, users, feeds and a whole move. A version refuses what it lacks.
fn run_what_takes_time(gateways: &mut Gateways, client: ConnectionId, version: ClusterVersion) {
    let (waiter, session) = (gateways.connect(2), gateways.open_session(client));
    let lines = format!(
        "SELECT 0\nFEED CREATE f:\nSET f:1 a\nSET brief 1 PX 20\nSET lasting 1 EX 9000\nHSET h a 1 b 2\n\
         HPEXPIRE h 20 FIELDS 1 a\nONCE once {session} 1 INCR once\nWATCH absent\nMULTI\nSET absent 1\nEXEC\n\
         ACL SETUSER u on >p ~* +@all\nCONFIG SET maxmemory-policy allkeys-lru\nDEL f:1"
    );
    let is_refused = |line: &str| line.starts_with("ACL") && !version.rules().has_users();
    for line in lines.lines().filter(|it| !is_refused(it)) {
        println!("{line}: {}", gateways.say_briefly(client, line));
    }
    let waits = ["BLPOP q 0", "BLPOP r q 0", "BLMOVE q done LEFT RIGHT 0"];
    for wait in waits.into_iter().filter(|_| version.rules().has_blocking_commands()) {
        gateways.ask_and_pass(waiter, wait, 50);
        gateways.ask_and_pass(client, "RPUSH q job", 200);
        println!("{wait}: {}", gateways.heard(waiter));
    }
    let kept: Vec<_> = (0..200).map(|number| format!("SET kept{number} {number}")).collect();
    gateways.say(client, &kept.join("\n"));
    gateways.cluster.governed(N1, &PlacementOperation::Move { slots: vec![(0, 1_000)], to: G2 });
    gateways.update_view_after(3_000);
}

/// Stops all nodes amid a move, a change of members and transfers. Returns the states of a moment before.
fn stop_amid_changes(
    gateways: &mut Gateways,
    client: ConnectionId,
    version: ClusterVersion,
) -> Vec<String> {
    // The node cannot catch up, so the change stays under way.
    gateways.cluster.cut_off(DEAD, [N1, N2, N3]);
    gateways.update_view_after(1_000);
    let (group, voters) = (G1, vec![N1, N2, DEAD]);
    let leader = gateways.cluster.leader(group).expect("it has a majority");
    let answer = gateways.cluster.administer(leader, group, GroupOperation::Set { voters });
    println!("{answer:?}");
    gateways.crash(DEAD);
    gateways.update_view_after(100);
    let slots = vec![(6_000, 16_000)];
    gateways.cluster.governed(N1, &PlacementOperation::Move { slots, to: G1 });
    let is_atomic = version.rules().has_holds();
    let (clients, mut live) = ([client, gateways.connect(3), gateways.connect(4)], Vec::new());
    for round in 0..5_000 {
        let tag = if is_atomic { "" } else { "{bank}" };
        let (from, to) = (round % 10, (round * 7 + 3) % 10);
        let transfer = format!("MULTI\nDECR {tag}account{from}\nINCR {tag}account{to}\nEXEC");
        gateways.ask_and_pass(clients[round % 3], &transfer, 1);
        let cluster = &mut gateways.cluster;
        if round == 15 {
            live = states(cluster);
        }
        let moves = cluster.groups().iter().any(|(_, it)| it.arriving > 0);
        let locks = [N1, N2, N3].iter().any(|&it| !cluster.reactor(it).open_txns().is_empty());
        if round > 20 && moves && locks == is_atomic {
            cluster.crash_each([N1, N2, N3]);
            return live;
        }
    }
    panic!("version {version} was never amid a move and a transaction");
}

fn write_archive(cluster: &Cluster, version: ClusterVersion) {
    let path = path_of(version, "tar");
    let mut archive = tar::Builder::new(File::create(&path).expect("a folder"));
    for node in 1..=DEAD.0 {
        let mut add = |name: String, bytes: &[u8]| {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            archive.append_data(&mut header, format!("{node}/{name}"), bytes).expect("room");
        };
        let disk = cluster.disk(NodeId(node));
        for (segment, bytes) in &disk.log.files {
            let length = bytes.iter().rposition(|&it| it != 0).map_or(0, |last| last + 1);
            add(format!("segment-{}", segment.0), &bytes[..length]);
        }
        for (group, (index, bytes)) in &disk.snapshots {
            add(format!("snapshot-{}-{index}", group.0), bytes);
        }
        add(format!("users-{}", disk.users.version), &disk.users.bytes);
        if let Some(map) = &disk.map {
            add("map".to_owned(), map);
        }
    }
    archive.into_inner().expect("room");
    let zstd = Command::new("zstd").args(["-qf", "-15", "--long=26", "--rm"]).arg(path).status();
    assert!(zstd.expect("zstd is installed").success());
}
