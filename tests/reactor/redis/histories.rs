//! Short concurrent histories of generated commands, through three gateways: each equals a serial order on one server.
//!
//! [`workload`] draws the commands, [`recorder`] notes when they are sent and answered, and [`search`] looks for an
//! order in which [`model`] gives the same replies and leaves the same keys. The model shares no code with the server;
//! the histories of one group show that the two agree. No node fails, so the model knows no `TRYAGAIN` or `CLUSTERDOWN`.
//!
//! `SUNSTAR_HISTORIES=FIRST..END` runs other seeds.

mod model;
pub(super) mod recorder;
mod search;
mod workload;

use std::ops::Range;

use fastrand::Rng;
use sunstar::base::{GroupId, NodeId, Term};
use sunstar::placement::ShardMap;
use sunstar::reactor::{GroupOperation, Input};
use sunstar_testbed::extent;

use self::recorder::Recorder;
use self::search::Served;
use self::workload::Workload;
use super::rivals::{begin_move, owner, warmed};
use crate::cluster::{self, Cluster};
use crate::gateways::Gateways;

const HISTORIES_PER_SEED: usize = 8;

/// The topology change that happens once in each history of a seed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Nothing,
    Leader,
    Slot,
}

#[test]
fn commands_on_one_group_are_serial() {
    run(1, false);
}

#[test]
fn commands_on_three_groups_are_serial() {
    run(3, false);
}

#[test]
fn commands_on_twelve_groups_are_serial() {
    run(12, false);
}

#[test]
fn waits_on_one_group_are_serial() {
    run(1, true);
}

#[test]
fn waits_on_three_groups_are_serial() {
    run(3, true);
}

#[test]
fn waits_on_twelve_groups_are_serial() {
    run(12, true);
}

#[test]
fn crowds_of_waiters_on_three_groups_are_serial() {
    run_each(3, seeds(), Workload::crowded);
}

#[test]
fn crowds_of_waiters_on_twelve_groups_are_serial() {
    run_each(12, seeds(), Workload::crowded);
}

/// In this seed a transaction that locks all slots queues behind another, whose push wakes a blocked client.
#[test]
fn a_waiter_is_served_between_two_transactions_on_all_slots() {
    run_each(12, 222..223, |random| Workload::new(random, true));
}

#[test]
fn a_gateway_that_splits_its_work_is_found_out() {
    let mut gateways = gateways(3, 0);
    gateways.split_at_first();
    gateways.delay_max = 12;
    let is_torn = |number| {
        let mut recorder = Recorder::new(&mut gateways, &[1, 2]);
        recorder.send(0, &format!("MSET a {number} b {number}"));
        recorder.send(1, "MSET b 0 a 0");
        recorder.finish(&["MGET a b"]).is_err_and(|it| it.contains("MGET a b would get"))
    };
    assert!((1..50).any(is_torn));
}

fn seeds() -> Range<u64> {
    cluster::seeds("SUNSTAR_HISTORIES", 0..5)
}

fn gateways(groups: u32, seed: u64) -> Gateways {
    warmed(Gateways::on_every_node(Cluster::new(3, groups, 4 << 20, seed), seed))
}

fn run(groups: u32, blocks: bool) {
    run_each(groups, seeds(), |random| Workload::new(random, blocks));
}

fn run_each(groups: u32, seeds: Range<u64>, draw: impl Fn(Rng) -> Workload) {
    for seed in seeds {
        let change = match seed % 5 {
            3 => Change::Leader,
            4 if groups > 1 => Change::Slot,
            _ => Change::Nothing,
        };
        // Printed first, because the server may panic too.
        println!("SUNSTAR_HISTORIES={seed}..{}: {change:?} changes", seed + 1);
        let mut gateways = gateways(groups, seed);
        let mut random = Rng::with_seed(seed ^ u64::from(groups) << 56);
        let before = placement(&gateways);
        for number in 0..HISTORIES_PER_SEED / extent(4, 1) {
            let mut workload = draw(random.fork());
            if let Err(report) = history(&mut gateways, &mut workload, change, &mut random) {
                let place = |key: &&str| format!("{key} in {}", owner(&gateways, key));
                let places: Vec<_> = workload.keys().iter().map(place).collect();
                panic!("seed {seed}, history {number}; {}\n{report}", places.join(", "));
            }
        }
        assert_eq!(placement(&gateways) == before, change == Change::Nothing, "{change:?} changes");
    }
}

/// Returns the terms and the shard map, which change with any election or move.
fn placement(gateways: &Gateways) -> (Vec<Term>, ShardMap) {
    let terms = gateways.cluster.brief(NodeId(1)).iter().map(|group| group.term).collect();
    (terms, gateways.cluster.map_of(NodeId(1)))
}

fn history(
    gateways: &mut Gateways,
    workload: &mut Workload,
    change: Change,
    random: &mut Rng,
) -> Result<(), String> {
    let (waits, busy) = (workload.first_waits(), random.usize(2..=5));
    let nodes: Vec<_> = (0..busy + waits.len()).map(|_| random.u64(1..=3)).collect();
    let mut recorder = Recorder::new(gateways, &nodes);
    if change != Change::Nothing {
        recorder.served = Served::Eventually;
    }
    recorder.send(0, &workload.first_write());
    for (client, wait) in (busy..).zip(&waits) {
        recorder.send_and_rest(client, wait);
    }
    recorder.gateways.delay_max = [0, 4, 12][random.usize(..3)];
    recorder.gateways.cluster.faults.delay_max = random.u64(0..=2);

    let mut plans: Vec<_> = (0..busy).map(|_| workload.pipelines().into_iter()).collect();
    let changes_at = random.u32(0..30);
    let (noticed_at, mut round) = (changes_at + random.u32(10..60), 0);
    while round <= noticed_at || plans.iter().any(|plan| plan.len() > 0) {
        for (client, plan) in plans.iter_mut().enumerate() {
            if recorder.is_answered(client) && random.u32(..3) == 0 {
                plan.next().iter().flatten().for_each(|command| recorder.send(client, command));
            }
        }
        if round == changes_at {
            change.begin(recorder.gateways, random.choice(workload.keys()).expect("a key"), random);
        } else if round == noticed_at {
            recorder.gateways.update_view();
        }
        recorder.pass(1);
        round += 1;
    }
    let verdict = recorder.finish(&workload.last_reads());
    (gateways.delay_max, gateways.cluster.faults.delay_max) = (0, 0);
    gateways.update_view();
    verdict
}

impl Change {
    fn begin(self, gateways: &mut Gateways, key: &str, random: &mut Rng) {
        let group = owner(gateways, key);
        match self {
            Self::Nothing => {}
            Self::Leader => {
                let Some(leader) = gateways.cluster.leader(group) else { return };
                let operation = GroupOperation::Transfer { node: NodeId(leader.0 % 3 + 1) };
                gateways
                    .cluster
                    .step(leader, Input::AdminGroup { ticket: leader.0, group, operation });
            }
            Self::Slot => {
                let all = gateways.cluster.map().groups.iter().map(|it| it.id);
                let others: Vec<GroupId> = all.filter(|&it| it != group).collect();
                begin_move(gateways, key, random.choice(others).expect("another group"));
            }
        }
    }
}
