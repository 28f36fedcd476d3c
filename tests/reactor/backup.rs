//! Tests backups under faults. Every restore point is checked against the clients' history.

mod clients;
pub(crate) mod world;

use sunstar::base::{Index, Micros};
use sunstar::wire::backup::{BackupStep, SNAPSHOT_IDLE_TIMEOUT};
use sunstar_backup::{BackupError, BackupIo, ReplicaId, Request};

use self::world::{Plan, World};
use super::client::key_of;
use super::cluster::{G1, seeds};

fn first_leader(world: &World) -> ReplicaId {
    ReplicaId { group: G1, node: world.cluster.leader(G1).expect("settled") }
}

/// Runs `rounds` rounds and returns the index at which `replica` answers a read.
fn index_after(world: &mut World, replica: ReplicaId, rounds: usize) -> Index {
    world.run(rounds);
    world.exchange(&[(replica, Request::ReadIndex)]).remove(0).expect("reads go on").index
}

/// Adds restore points during faults and shard map changes, and one more after the faults.
fn storm(mut world: World) -> Result<(), String> {
    let mut backup = world.open_backup();
    world.is_stormy = true;
    for _ in 0..25 {
        match backup.add_restore_point(&mut world) {
            Err(BackupError::Fatal(cause)) => panic!("{cause}"),
            // After a failure the program is sometimes restarted.
            Err(_) if world.random.bool() => backup = world.open_backup(),
            _ => {}
        }
        world.run(20);
    }
    world.calm();
    world.insist(&mut backup);
    world.check_cuts()
}

#[test]
fn every_cut_is_one_moment_of_the_clients_history() {
    for seed in seeds("SUNSTAR_BACKUPS", 0..2) {
        println!("seed {seed}");
        assert_eq!(storm(World::new(seed)), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_check_finds_cuts_that_no_read_has_confirmed() {
    let is_found = (0..8).any(|seed| {
        let mut world = World::new(seed);
        world.forges_reads = true;
        storm(world).is_err()
    });
    assert!(is_found);
}

#[test]
fn a_restarted_backup_copies_only_the_keys_that_changed() {
    let mut world = World::new(1);
    // The data takes several replies to fetch, and lies in a slot that clients keep changing.
    world.fill(1_200_000);
    for (least, most) in [(1_200_000, 1_300_000), (1, 10_000)] {
        let (mut backup, before) = (world.open_backup(), world.stored_bytes());
        world.run(200);
        world.insist(&mut backup);
        let copied = world.stored_bytes() - before;
        assert!((least..most).contains(&copied), "{copied} bytes");
    }
    assert_eq!(world.check_cuts(), Ok(()));
}

#[test]
fn a_backup_frees_what_it_has_sent_unless_further_cuts_follow() {
    for plan in [Plan::SingleCut, Plan::Follow] {
        let mut world = World::new(2);
        let keys: Vec<_> =
            (0..150).map(|at| key_of(&world.cluster, G1, &format!("k{at}-"))).collect();
        world.write(&keys, 7);
        (world.plan, world.keys_to_overwrite) = (plan, keys);
        world.open_backup().add_restore_point(&mut world).expect("there are no faults");
        let [first, .., last] = world.image_bytes[..] else { panic!("it takes several fetches") };
        assert!(first > 4_000_000, "{first}");
        assert_eq!(last < first / 3, plan == Plan::SingleCut, "{:?}", world.image_bytes);
        assert_eq!(world.check_cuts(), Ok(()));
    }
}

#[test]
fn a_pause_is_renewed_once_late_pins_have_outlasted_two() {
    let mut world = World::new(2);
    world.run(100);
    world.pin_rounds = 1_250;
    let mut backup = world.open_backup();
    assert_eq!(
        [(); 3].map(|()| backup.add_restore_point(&mut world).is_ok()),
        [false, false, true]
    );
    assert_eq!(world.check_cuts(), Ok(()));
    let replica = first_leader(&world);
    let [before, after] = [0, 100].map(|rounds| index_after(&mut world, replica, rounds));
    assert!(after > before, "the pause ends with the cut");
}

#[test]
fn a_value_that_does_not_match_its_hash_ends_the_backup() {
    let mut world = World::new(1);
    world.run(100);
    world.corrupts_values = true;
    let result = world.open_backup().add_restore_point(&mut world);
    assert!(matches!(result, Err(BackupError::Fatal(_))), "{result:?}");
}

#[test]
fn pauses_and_images_of_abandoned_backups_end_by_themselves() {
    let mut world = World::new(2);
    let replica = first_leader(&world);
    let pin = |world: &mut World, backup| {
        let step = BackupStep::PinSnapshot { proposal_pause: Micros(u64::MAX) };
        world.exchange(&[(replica, Request::Backup(backup, step))])[0].is_ok()
    };
    let accepted = [1, 2, 3, 4, 5].map(|backup| pin(&mut world, backup));
    assert_eq!(accepted, [true, true, true, true, false]);
    let paused = index_after(&mut world, replica, 0);
    assert_eq!(index_after(&mut world, replica, 500), paused);
    assert!(index_after(&mut world, replica, 600) > paused);
    world.cluster.now = world.cluster.now + SNAPSHOT_IDLE_TIMEOUT;
    world.run(1);
    assert!(pin(&mut world, 5));
}
