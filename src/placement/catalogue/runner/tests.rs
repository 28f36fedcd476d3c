//! Tests three backup runners and the catalogue under pauses, crashes, late messages, lost disks, unmounted shares and
//! stores that fail or corrupt. Any node may do backup work at any time, which is harsher than in production.
//!
//! Restores begin and are interrupted, and another cluster writes to the same location.
//!
//! To simulate a paused node, one of its calls runs the other nodes' work before it returns.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use sunstar_base::{ClusterId, ClusterVersion, NodeId};

use super::*;
use crate::{BackupFilter, BackupName, StoredBackup};

const NODE_IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FILES_PER_BACKUP: u64 = 3;
const OWN_CLUSTER: ClusterId = ClusterId(1);
const OTHER_CLUSTER: ClusterId = ClusterId(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Storage {
    #[default]
    S3Bucket,
    NetworkShare,
    LocalDisks,
}

/// The true state of a backup in the model.
#[derive(Debug, Default)]
struct ModelBackupState {
    /// The backup's ID, which also gives the order of creation.
    id: u64,
    cluster: ClusterId,
    /// When the backup entered the catalogue, and under which schedule number.
    catalogued_at: Option<(u64, u64)>,
    was_complete: bool,
    /// The backup's files, as (disk, file number) pairs. Disk 0 is the network share or the bucket.
    files: BTreeSet<(u64, u64)>,
    /// Whether a file is damaged or the backup captured an unfinished restore. Verification detects both.
    is_corrupt: bool,
    /// Whether an injected fault has destroyed files of the backup.
    has_lost_files: bool,
}

#[derive(Default)]
struct World {
    seed: u64,
    rng: Rng,
    storage: Storage,
    has_faults: bool,
    now_ms: u64,
    catalogue: BackupCatalogue,
    schedule_number: u64,
    delayed_changes: Vec<CatalogueChange>,
    backups: BTreeMap<String, ModelBackupState>,
    unmounted_nodes: BTreeSet<NodeId>,
    busy_nodes: BTreeSet<NodeId>,
    /// The number of faults that have destroyed backup files.
    file_loss_count: u64,
    events: BTreeSet<String>,
    /// The number of requests made so far to the backup store and the shard master.
    request_count: u64,
    /// The `request_count` at which a request fails, and at which a listing omits a file; 0 disables each fault.
    failure_at_request: u64,
    partial_listing_at_request: u64,
    /// The location of a backup whose size lookup always fails.
    unreadable_backup: Option<String>,
    /// The node whose key file lacks the key of the other nodes' backups.
    node_with_wrong_key: Option<NodeId>,
    /// The source of a restore that was interrupted.
    interrupted_restore_source: Option<String>,
    restore_source_change_count: u64,
}

/// One node's access to the mock backup store and shard master, for one run of its backup tasks.
struct MockBackupAccess<'a> {
    world: &'a mut World,
    node: NodeId,
    has_node_crashed: bool,
    /// The number of file-destroying faults ([`World::file_loss_count`]) when this node last verified a backup.
    file_losses_seen: Option<u64>,
    /// The value of [`World::restore_source_change_count`] when the node began this round of backup work.
    restore_changes_seen: u64,
}

impl ModelBackupState {
    fn file_count_on_disk(&self, disk: u64) -> u64 {
        self.files.iter().filter(|it| it.0 == disk).count() as u64
    }

    fn is_intact(&self) -> bool {
        !self.is_corrupt && (0..=3).any(|disk| self.file_count_on_disk(disk) == FILES_PER_BACKUP)
    }
}

impl World {
    fn new(seed: u64, storage: Storage) -> Self {
        Self { seed, rng: Rng::with_seed(seed), storage, ..Self::default() }
    }

    fn set_schedule(&mut self, place: &str, keep: u32, keep_s: u32) {
        let to =
            format!("{}/{place}", if self.storage == Storage::S3Bucket { "s3://b" } else { "" });
        let is_continued = self.catalogue.schedule.as_ref().is_some_and(|it| it.to == to);
        self.schedule_number += u64::from(!is_continued);
        let schedule = Schedule { to, every_s: 1, keep, keep_s, ..Schedule::default() };
        self.apply(&CatalogueChange::Schedule(Some(schedule)));
    }

    fn apply(&mut self, change: &CatalogueChange) {
        self.now_ms += 1;
        self.catalogue.apply(change, self.now_ms, ClusterVersion::NEWEST);
        for entry in &self.catalogue.backups {
            let run = self.backups.get_mut(&entry.location).expect("it was named");
            run.catalogued_at.get_or_insert((self.now_ms, self.schedule_number));
            run.was_complete |= entry.stage() == BackupStage::Complete;
        }
        self.check_listed_are_intact();
    }

    fn check_listed_are_intact(&self) {
        for entry in self.catalogue.backups.iter().filter(|it| it.stage() == BackupStage::Complete)
        {
            let run = &self.backups[&entry.location];
            assert!(
                run.is_intact() || run.has_lost_files,
                "seed {}: {entry:?} is {run:?}",
                self.seed
            );
        }
    }

    fn run_node(&mut self, node: NodeId, takes: bool) -> Result<(), BackupFailure> {
        if !self.busy_nodes.insert(node) {
            return Ok(());
        }
        let doubts_directory = self.has_faults && self.rng.bool();
        let back_up = takes.then(String::new);
        let tasks = NodeTasks { back_up, doubts_directory, ..NodeTasks::default() };
        let result = self.run_tasks(node, &tasks);
        self.busy_nodes.remove(&node);
        result
    }

    fn run_tasks(&mut self, node: NodeId, tasks: &NodeTasks) -> Result<(), BackupFailure> {
        let restore_changes_seen = self.restore_source_change_count;
        let mut worker = MockBackupAccess {
            restore_changes_seen,
            world: self,
            node,
            has_node_crashed: false,
            file_losses_seen: None,
        };
        BackupRunner::new(node, &mut worker).run(tasks)
    }

    fn run_random_node(&mut self) {
        let (node, takes) = (NODE_IDS[self.rng.usize(..3)], self.rng.u8(..4) > 0);
        if let Err(failure) = self.run_node(node, takes) {
            self.events.extend(failure.cause.split_once(' ').map(|it| it.1.to_owned()));
        }
    }

    fn maybe_inject_fault(&mut self) {
        let node = NODE_IDS[self.rng.usize(..3)];
        match self.rng.u32(..1_000) {
            0..25 => self.run_random_node(),
            25..45 if !self.delayed_changes.is_empty() => {
                let change =
                    self.delayed_changes.swap_remove(self.rng.usize(..self.delayed_changes.len()));
                self.apply(&change);
            }
            45..49 if self.storage == Storage::NetworkShare => {
                _ = self.unmounted_nodes.insert(node);
            }
            49..70 => _ = self.unmounted_nodes.remove(&node),
            70 => {
                let (disk, first) = (self.rng.u64(..4), self.rng.u64(..2));
                self.lose_backup_files(|_, part| part.0 == disk && part.1 >= first);
            }
            71..74 => {
                let newest = self.catalogue.complete_backups().next().map(|it| it.location.clone());
                self.lose_backup_files(|location, _| Some(location) == newest.as_ref());
            }
            74..77 => {
                let (keep, keep_s) = [(1, 0), (2, 0), (0, 2)][self.rng.usize(..3)];
                let place = ["a", "a", "a/b"][self.rng.usize(..3)];
                self.set_schedule(place, keep, keep_s);
            }
            77 => self.apply(&CatalogueChange::Schedule(None)),
            78 => self.now_ms += 1 << 35,
            79..82 => self.add_foreign_backup(),
            82..86 => self.restore(),
            86..110 if self.interrupted_restore_source.is_some() => self.restore(),
            _ => {}
        }
    }

    fn add_backup(&mut self, root: &str, run: ModelBackupState) -> String {
        let location =
            BackupName::next_after(&[], "2026-01-01T00:00:00.000Z", self.rng.u32(..)).path_in(root);
        self.backups
            .insert(location.clone(), ModelBackupState { id: self.backups.len() as u64, ..run });
        location
    }

    fn add_foreign_backup(&mut self) {
        let Some(Schedule { to, .. }) = self.catalogue.schedule.clone() else { return };
        let files = (0..self.rng.u64(1..=FILES_PER_BACKUP)).map(|it| (0, it)).collect();
        let backup = ModelBackupState { cluster: OTHER_CLUSTER, files, ..Default::default() };
        self.add_backup(&to, backup);
    }

    /// Simulates a possibly interrupted restore of the newest intact backup on the network share or in the bucket.
    fn restore(&mut self) {
        let mut present: Vec<_> =
            self.backups.iter().filter(|it| it.1.file_count_on_disk(0) > 0).collect();
        present.sort_by_key(|it| std::cmp::Reverse(it.1.id));
        let stored = |(location, run): (&String, &ModelBackupState)| StoredBackup {
            location: location.clone(),
            id_and_cluster: run.files.contains(&(0, 0)).then_some((run.id, run.cluster)),
        };
        let stored: Vec<_> = present.into_iter().map(stored).collect();
        let (earlier, seed) = (self.interrupted_restore_source.clone(), self.seed);
        let resumed_backup_id = earlier.as_ref().map(|it| self.backups[it].id);
        let query =
            BackupFilter { source: None, target_cluster: Some(OWN_CLUSTER), resumed_backup_id };
        let candidates = query.restorable_backups(&stored).unwrap_or_else(|_| {
            self.events.insert("is one of two clusters'".to_owned());
            BackupFilter { source: Some(OWN_CLUSTER), ..query }.restorable_backups(&stored).unwrap()
        });
        let is_whole = |it: &String| {
            self.backups[it].is_intact()
                && self.backups[it].file_count_on_disk(0) == FILES_PER_BACKUP
        };
        let chosen = candidates.backups.iter().map(|it| it.location.clone()).find(is_whole);
        if earlier.as_ref().is_some_and(is_whole) {
            assert_eq!(chosen, earlier, "seed {seed}: a restore goes on with its backup");
            self.events.insert("is restored further".to_owned());
        } else if stored.iter().any(|it| it.cluster() == Some(OWN_CLUSTER)) {
            let is_own = chosen.iter().all(|it| self.backups[it].cluster == OWN_CLUSTER);
            assert!(is_own, "seed {seed}: {chosen:?}");
        }
        self.interrupted_restore_source = chosen.filter(|_| self.rng.bool());
        self.restore_source_change_count += u64::from(self.interrupted_restore_source != earlier);
    }

    fn lose_backup_files(&mut self, is_lost: impl Fn(&String, &(u64, u64)) -> bool) {
        self.file_loss_count += 1;
        for (location, run) in &mut self.backups {
            run.has_lost_files |= run.files.iter().any(|part| is_lost(location, part));
            run.files.retain(|part| !is_lost(location, part));
        }
    }

    fn intact_backup_count(&self) -> usize {
        self.backups.values().filter(|it| it.is_intact()).count()
    }
}

impl MockBackupAccess<'_> {
    /// Advances time and injects faults before a request. Returns the disk that this node now sees.
    fn begin_request(&mut self) -> Result<u64, String> {
        let world = &mut *self.world;
        world.now_ms += 100;
        world.request_count += 1;
        if world.has_faults && !self.has_node_crashed {
            world.maybe_inject_fault();
            self.has_node_crashed = world.rng.u32(..200) == 0;
        }
        if self.has_node_crashed
            || world.request_count == world.failure_at_request
            || world.has_faults && world.rng.u32(..100) == 0
        {
            return Err("it fails".to_owned());
        }
        let is_local =
            world.storage == Storage::LocalDisks || world.unmounted_nodes.contains(&self.node);
        Ok(if is_local { self.node.0 } else { 0 })
    }

    fn backup_mut(&mut self, location: &str) -> &mut ModelBackupState {
        self.world.backups.get_mut(location).expect("it was named")
    }

    /// Asserts that a backup is deleted only if a newer intact one exists, unless that one lost files after it was
    /// verified.
    fn assert_has_newer_backup(&self, location: &str) {
        let World { backups, file_loss_count, seed, .. } = &*self.world;
        let run = &backups[location];
        assert_eq!(run.cluster, OWN_CLUSTER, "seed {seed}: {location}");
        // A restore may choose a backup whose deletion is already decided.
        let is_source = self.world.interrupted_restore_source.as_deref() == Some(location)
            && self.restore_changes_seen == self.world.restore_source_change_count;
        assert!(!is_source, "seed {seed}: a restore needs {location}");
        let is_later = |it: &ModelBackupState| {
            it.catalogued_at.zip(run.catalogued_at).is_some_and(|(a, b)| a.0 > b.0 && a.1 == b.1)
        };
        let has_successor = backups.values().any(|it| is_later(it) && it.is_intact());
        let is_excused = self.file_losses_seen.is_some_and(|at| at < *file_loss_count);
        assert!(
            !run.is_intact() || !run.was_complete || has_successor || is_excused,
            "seed {seed}: {location} is the newest sound backup of its schedule"
        );
    }
}

impl BackupIo for MockBackupAccess<'_> {
    fn catalogue(&mut self) -> Result<BackupCatalogue, String> {
        self.begin_request().map(|_| self.world.catalogue.clone())
    }

    fn change(&mut self, change: &CatalogueChange) -> Result<(), String> {
        self.begin_request()?;
        if self.world.has_faults && self.world.rng.u32(..30) == 0 {
            self.world.delayed_changes.push(change.clone());
            return Err("no answer".to_owned());
        }
        // Apply the change twice, like a retry after a lost response.
        self.world.apply(change);
        self.world.apply(change);
        self.begin_request().map(drop)
    }

    fn is_restoring(&mut self) -> Result<bool, String> {
        self.begin_request().map(|_| self.world.interrupted_restore_source.is_some())
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.begin_request()?;
        let backup = ModelBackupState { cluster: OWN_CLUSTER, ..ModelBackupState::default() };
        Ok(self.world.add_backup(root, backup))
    }

    fn take(&mut self, location: &str, earlier: Option<&str>) -> Result<(u64, u64), String> {
        if earlier.is_some() && self.world.node_with_wrong_key == Some(self.node) {
            return Err("it lacks the key".to_owned());
        }
        for number in 0..FILES_PER_BACKUP {
            let disk = self.begin_request()?;
            self.backup_mut(location).files.insert((disk, number));
        }
        self.backup_mut(location).is_corrupt = self.world.interrupted_restore_source.is_some()
            || self.world.has_faults && self.world.rng.u32(..15) == 0;
        Ok((self.world.now_ms, FILES_PER_BACKUP))
    }

    fn verify(&mut self, location: &str) -> Result<Option<String>, String> {
        let disk = self.begin_request()?;
        let run = self.backup_mut(location);
        if run.is_corrupt || run.file_count_on_disk(disk) < FILES_PER_BACKUP {
            return Ok(Some("it is damaged".to_owned()));
        }
        self.file_losses_seen = Some(self.world.file_loss_count);
        Ok(None)
    }

    fn size(&mut self, location: &str) -> Result<u64, String> {
        let disk = self.begin_request()?;
        if self.world.unreadable_backup.as_deref() == Some(location) {
            return Err("it is unreadable".to_owned());
        }
        let hidden = u64::from(self.world.request_count == self.world.partial_listing_at_request);
        Ok(self.backup_mut(location).file_count_on_disk(disk).saturating_sub(hidden))
    }

    fn delete(&mut self, location: &str) -> Result<(), String> {
        for number in (0..FILES_PER_BACKUP).rev() {
            let disk = self.begin_request()?;
            self.assert_has_newer_backup(location);
            self.backup_mut(location).files.remove(&(disk, number));
            self.world.check_listed_are_intact();
        }
        Ok(())
    }

    fn log(&mut self, _: &str, event: &str) {
        self.world.events.insert(event.to_owned());
    }
}

#[test]
fn newest_intact_backup_survives_and_listed_ones_are_readable() {
    let mut events = BTreeSet::new();
    for seed in 0..240 {
        let storage = [Storage::S3Bucket, Storage::NetworkShare, Storage::LocalDisks]
            [usize::try_from(seed % 3).unwrap()];
        let mut world = World::new(seed, storage);
        world.set_schedule("a", 1, 0);
        world.has_faults = true;
        (0..25).for_each(|_| world.run_random_node());

        (world.has_faults, world.unmounted_nodes) = (false, BTreeSet::new());
        world.interrupted_restore_source = None;
        world.set_schedule("a", 2, 0);
        for node in NODE_IDS {
            if let Err(failure) = world.run_node(node, true) {
                let is_excused = failure.misses_backups && storage != Storage::S3Bucket;
                assert!(is_excused, "seed {seed}: {failure:?}");
                continue;
            }
            for entry in world.catalogue.complete_backups().filter(|it| it.node == Some(node)) {
                assert!(world.backups[&entry.location].is_intact(), "seed {seed}: {entry:?}");
            }
        }
        if storage == Storage::S3Bucket {
            let kept = world.catalogue.scheduled_backups().count();
            assert_eq!(kept, 2, "seed {seed}: all else is deleted");
        }
        events.append(&mut world.events);
    }
    for event in [
        "is deleted",
        "is gone from",
        "has lost parts",
        "was given up",
        "has vanished",
        "is gone: mount",
        "is damaged",
        "is one of two",
        "is restored further",
        "cluster holds only a part",
    ] {
        assert!(events.iter().any(|it| it.starts_with(event)), "no backup {event}: {events:?}");
    }
}

fn world_with_backups(storage: Storage, keep: u32, backup_nodes: &[u64]) -> World {
    let mut world = World::new(0, storage);
    world.set_schedule("a", keep, 0);
    for &node in backup_nodes {
        world.run_node(NodeId(node), true).unwrap();
    }
    world
}

#[test]
fn an_unmounted_network_share_gets_no_backup_and_its_backups_stay_listed() {
    let mut world = world_with_backups(Storage::NetworkShare, 2, &[1, 1, 1]);
    let (before, node) = (world.catalogue.clone(), NodeId(2));
    world.unmounted_nodes.extend(NODE_IDS);
    assert!(world.run_node(NodeId(1), true).unwrap_err().misses_backups);
    let tasks =
        NodeTasks { back_up: Some(String::new()), doubts_directory: true, ..NodeTasks::default() };
    assert!(!world.run_tasks(node, &tasks).unwrap_err().misses_backups);
    assert_eq!((&world.catalogue, world.backups.len()), (&before, 3));
    world.unmounted_nodes.clear();
    world.run_node(NodeId(1), true).unwrap();
    assert_eq!((world.catalogue.backups.len(), world.intact_backup_count()), (2, 2));
}

#[test]
fn a_node_with_a_directory_of_its_own_keeps_its_newest_backup() {
    let mut world = world_with_backups(Storage::LocalDisks, 2, &[1, 1, 2, 2, 2]);
    assert_eq!(world.intact_backup_count(), 4);
    world.run_node(NodeId(1), false).unwrap();
    assert_eq!((world.catalogue.backups.len(), world.intact_backup_count()), (3, 3));
}

#[test]
fn a_backup_that_is_gone_does_not_count_as_kept() {
    let mut world = world_with_backups(Storage::NetworkShare, 3, &[1, 1, 2]);
    let newest = world.catalogue.backups[2].location.clone();
    world.lose_backup_files(|location, _| *location == newest);
    world.run_node(NodeId(1), true).unwrap();
    assert_eq!(world.intact_backup_count(), 3);
}

#[test]
fn older_backups_are_kept_if_the_newest_is_corrupt() {
    let mut world = world_with_backups(Storage::S3Bucket, 2, &[1, 1]);
    let newest = world.backups.get_mut(&world.catalogue.backups[1].location).unwrap();
    (newest.is_corrupt, newest.has_lost_files) = (true, true);
    world.set_schedule("a", 1, 0);
    assert_eq!(world.run_node(NodeId(1), false).unwrap_err().cause, "it is damaged");
    assert_eq!(world.intact_backup_count(), 1);
}

#[test]
fn a_failed_request_lets_no_node_with_a_wrong_key_replace_the_backups() {
    for call in 1..20 {
        let mut world = world_with_backups(Storage::S3Bucket, 1, &[1]);
        let before = world.catalogue.backups.clone();
        world.node_with_wrong_key = Some(NodeId(2));
        world.failure_at_request = world.request_count + call;
        assert!(world.run_node(NodeId(2), true).is_err(), "call {call}");
        assert!(world.catalogue.complete_backups().eq(&before), "call {call}");
    }
}

#[test]
fn a_schedule_that_keeps_all_lists_only_the_newest() {
    let mut world = world_with_backups(Storage::S3Bucket, Schedule::KEEP_ALL, &[1]);
    let first = world.catalogue.backups[0].clone();
    for random in 1..KEPT_BACKUPS_MAX {
        let location =
            BackupName::next_after(&[], "2026-01-02T00:00:00.000Z", random).path_in("s3://b/a");
        let files = (0..FILES_PER_BACKUP).map(|it| (0, it)).collect();
        world.backups.insert(location.clone(), ModelBackupState { files, ..Default::default() });
        world.catalogue.backups.push(BackupEntry { location, ..first.clone() });
    }
    world.run_node(NodeId(1), true).unwrap();
    assert_eq!((world.catalogue.backups.len(), world.intact_backup_count()), (500, 501));
    assert_eq!(world.catalogue.find(&first.location), None);
}

#[test]
fn entries_sharing_a_location_are_unlisted_without_deleting_files() {
    let mut world = world_with_backups(Storage::S3Bucket, 1, &[1]);
    let (root, mut entry) = ("s3://b/a?region=x", world.catalogue.backups.remove(0));
    world.catalogue.schedule.as_mut().unwrap().to = root.to_owned();
    let run = world.backups.remove(&entry.location).unwrap();
    entry.location = format!("{root}/2026-01-01T00-00-00.000Z");
    world.backups.insert(entry.location.clone(), run);
    world.catalogue.backups.push(entry);
    assert_eq!(world.catalogue.status(None, 0).newest_ms, None);
    let failure = world.run_node(NodeId(1), true).unwrap_err();
    assert!(failure.cause.contains("would share one location"));
    assert_eq!((world.catalogue.backups.len(), world.intact_backup_count()), (0, 1));
}

#[test]
fn no_backup_is_lost_after_a_store_error_or_incomplete_listing() {
    for storage in [Storage::S3Bucket, Storage::NetworkShare, Storage::LocalDisks] {
        for (keep, is_short) in
            [(3, false), (3, true), (Schedule::KEEP_ALL, false), (Schedule::KEEP_ALL, true)]
        {
            for call in 1..1_000 {
                let mut world = world_with_backups(storage, keep, &[1, 1, 1]);
                let (before, at) = (world.catalogue.backups.clone(), world.request_count + call);
                *(if is_short {
                    &mut world.partial_listing_at_request
                } else {
                    &mut world.failure_at_request
                }) = at;
                _ = world.run_node(NodeId(1), true);
                let case = format!("{storage:?}, keep {keep}, call {call}, short: {is_short}");
                assert!(world.catalogue.complete_backups().count() >= 3, "{case}");
                let kept = &before[usize::from(keep == 3)..];
                assert!(kept.iter().all(|it| world.catalogue.backups.contains(it)), "{case}");
                if world.request_count < at {
                    break;
                }
                world.run_node(NodeId(1), true).expect(&case);
                assert_eq!(world.catalogue.backups.len(), world.intact_backup_count(), "{case}");
            }
        }
    }
}

#[test]
fn an_inaccessible_backup_stays_listed_and_blocks_no_new_one() {
    let mut world = world_with_backups(Storage::NetworkShare, 2, &[1, 1]);
    world.unreadable_backup = Some(world.catalogue.backups[1].location.clone());
    assert!(world.run_node(NodeId(1), true).unwrap_err().cause.contains("unreadable"));
    assert_eq!((world.catalogue.complete_backups().count(), world.intact_backup_count()), (3, 3));
}

#[test]
fn nothing_is_taken_or_deleted_during_a_restore() {
    let mut world = world_with_backups(Storage::S3Bucket, 2, &[1, 1]);
    world.interrupted_restore_source = Some(world.catalogue.backups[0].location.clone());
    world.set_schedule("a", 1, 0);
    for takes in [true, false] {
        assert_eq!(world.run_node(NodeId(1), takes).unwrap_err().cause, RESTORING_ERROR);
    }
    assert_eq!((world.backups.len(), world.intact_backup_count()), (2, 2));
}
