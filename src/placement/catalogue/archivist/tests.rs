//! Three archivists and the list, under pauses, crashes, late messages, lost disks, shares that go away and stores that fail
//! or corrupt. Any node works at any time, which is more than the shard master would ask.
//!
//! Restores begin and are interrupted, and another cluster writes to the same location.
//!
//! A pause is a call that runs other nodes' work before it returns.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use sunstar_base::{ClusterId, ClusterVersion, NodeId};

use super::*;
use crate::{RunName, RunQuery, StoredRun};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const PARTS: u64 = 3;
const OURS: ClusterId = ClusterId(1);
const THEIRS: ClusterId = ClusterId(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    Bucket,
    Share,
    OwnDisks,
}

/// What has really become of a run.
#[derive(Debug, Default)]
struct Run {
    /// The backup's ID, which also orders the runs.
    id: u64,
    cluster: ClusterId,
    /// Its place among all runs, and the number of its schedule, once it is listed.
    listed: Option<(u64, u64)>,
    was_complete: bool,
    /// Each part's disk and number. Disk 0 is the share or the bucket.
    parts: BTreeSet<(u64, u64)>,
    /// A part is damaged, or the cut holds an unfinished restore. Reading it back shows either.
    is_corrupt: bool,
    /// A fault has taken parts of it.
    is_harmed: bool,
}

struct World {
    seed: u64,
    rng: Rng,
    storage: Storage,
    version: ClusterVersion,
    has_faults: bool,
    now_ms: u64,
    catalogue: Catalogue,
    /// Counts the schedules.
    schedule: u64,
    late: Vec<CatalogueChange>,
    runs: BTreeMap<String, Run>,
    unmounted: BTreeSet<NodeId>,
    busy: BTreeSet<NodeId>,
    /// Counts the faults that have destroyed parts.
    losses: u64,
    events: BTreeSet<String>,
    /// Counts the calls of the store and the shard master.
    calls: u64,
    /// The numbers of a call that fails, and of one whose listing lacks a part; 0: none.
    failing_call: u64,
    short_call: u64,
    /// The run whose size the store never tells.
    unreadable: Option<String>,
    /// The source of a restore that was interrupted.
    restoring: Option<String>,
    /// Counts the changes of `restoring`.
    restores: u64,
}

/// One node, for one piece of work.
struct Worker<'a> {
    world: &'a mut World,
    node: NodeId,
    is_dead: bool,
    /// [`World::losses`] when it last read a backup back.
    verified_at: Option<u64>,
    /// [`World::restores`] when its work began.
    restores: u64,
}

impl Run {
    fn parts_on(&self, disk: u64) -> u64 {
        self.parts.iter().filter(|it| it.0 == disk).count() as u64
    }

    fn is_sound(&self) -> bool {
        !self.is_corrupt && (0..=3).any(|disk| self.parts_on(disk) == PARTS)
    }
}

impl World {
    fn new(seed: u64, storage: Storage, version: ClusterVersion) -> Self {
        let (catalogue, late, runs, unmounted, busy, events) = Default::default();
        let (rng, has_faults, now_ms, schedule, losses) = (Rng::with_seed(seed), false, 0, 0, 0);
        Self {
            seed,
            rng,
            storage,
            version,
            has_faults,
            now_ms,
            catalogue,
            schedule,
            late,
            runs,
            unmounted,
            busy,
            losses,
            events,
            calls: 0,
            failing_call: 0,
            short_call: 0,
            unreadable: None,
            restoring: None,
            restores: 0,
        }
    }

    fn set_schedule(&mut self, place: &str, keep: u32, keep_s: u32) {
        let to = format!("{}/{place}", if self.storage == Storage::Bucket { "s3://b" } else { "" });
        let goes_on = self.catalogue.schedule.as_ref().is_some_and(|it| it.to == to);
        self.schedule += u64::from(!goes_on);
        self.apply(&CatalogueChange::Schedule(Some(Schedule {
            to,
            every_s: 1,
            keep,
            keep_s,
            since_ms: 0,
        })));
    }

    /// As the leader and the replicas of the shard master do together.
    fn apply(&mut self, change: &CatalogueChange) {
        self.now_ms += 1;
        if self.version.rules().guards_backups() || self.catalogue.admits(change) {
            self.catalogue.apply(change, self.now_ms, self.version);
        }
        for entry in &self.catalogue.backups {
            let run = self.runs.get_mut(&entry.location).expect("it was named");
            run.listed.get_or_insert((self.now_ms, self.schedule));
            run.was_complete |= entry.stage() == Stage::Complete;
        }
        self.check_listed_are_sound();
    }

    fn check_listed_are_sound(&self) {
        for entry in self.catalogue.backups.iter().filter(|it| it.stage() == Stage::Complete) {
            let run = &self.runs[&entry.location];
            assert!(run.is_sound() || run.is_harmed, "seed {}: {entry:?} is {run:?}", self.seed);
        }
    }

    fn work(&mut self, node: NodeId, takes: bool) -> Result<(), Setback> {
        if !self.busy.insert(node) {
            return Ok(());
        }
        let doubts_directory = self.has_faults && self.rng.bool();
        let chores =
            Chores { back_up: takes.then(String::new), doubts_directory, ..Chores::default() };
        let mut worker = Worker {
            restores: self.restores,
            world: self,
            node,
            is_dead: false,
            verified_at: None,
        };
        let result = Archivist::new(node, &mut worker).work(&chores);
        self.busy.remove(&node);
        result
    }

    fn work_anywhere(&mut self) {
        let (node, takes) = (NODES[self.rng.usize(..3)], self.rng.u8(..4) > 0);
        if let Err(setback) = self.work(node, takes) {
            self.events.extend(setback.cause.split_once(' ').map(|it| it.1.to_owned()));
        }
    }

    fn maybe_disturb(&mut self) {
        let node = NODES[self.rng.usize(..3)];
        match self.rng.u32(..1_000) {
            0..25 => self.work_anywhere(),
            25..45 if !self.late.is_empty() => {
                let change = self.late.swap_remove(self.rng.usize(..self.late.len()));
                self.apply(&change);
            }
            45..49 if self.storage == Storage::Share => _ = self.unmounted.insert(node),
            49..70 => _ = self.unmounted.remove(&node),
            70 => {
                let (disk, first) = (self.rng.u64(..4), self.rng.u64(..2));
                self.lose(|_, part| part.0 == disk && part.1 >= first);
            }
            71..74 => {
                let newest = self.catalogue.complete_runs().next().map(|it| it.location.clone());
                self.lose(|location, _| Some(location) == newest.as_ref());
            }
            74..77 => {
                let (keep, keep_s) = [(1, 0), (2, 0), (0, 2)][self.rng.usize(..3)];
                let place = ["a", "a", "a/b"][self.rng.usize(..3)];
                self.set_schedule(place, keep, keep_s);
            }
            77 => self.apply(&CatalogueChange::Schedule(None)),
            78 => self.now_ms += 1 << 35,
            79..82 => self.add_foreign_run(),
            82..86 => self.restore(),
            86..110 if self.restoring.is_some() => self.restore(),
            _ => {}
        }
    }

    fn add_run(&mut self, root: &str, run: Run) -> String {
        let location =
            RunName::after(&[], "2026-01-01T00:00:00.000Z", self.rng.u32(..)).below(root);
        self.runs.insert(location.clone(), Run { id: self.runs.len() as u64, ..run });
        location
    }

    fn add_foreign_run(&mut self) {
        let Some(Schedule { to, .. }) = self.catalogue.schedule.clone() else { return };
        let parts = (0..self.rng.u64(1..=PARTS)).map(|it| (0, it)).collect();
        self.add_run(&to, Run { cluster: THEIRS, parts, ..Run::default() });
    }

    /// Restores the newest sound backup on the share or in the bucket, and may be interrupted.
    fn restore(&mut self) {
        let mut present: Vec<_> = self.runs.iter().filter(|it| it.1.parts_on(0) > 0).collect();
        present.sort_by_key(|it| std::cmp::Reverse(it.1.id));
        let stored = |(location, run): (&String, &Run)| StoredRun {
            location: location.clone(),
            identity: run.parts.contains(&(0, 0)).then_some((run.id, run.cluster)),
        };
        let stored: Vec<_> = present.into_iter().map(stored).collect();
        let (earlier, seed) = (self.restoring.clone(), self.seed);
        let resumed = earlier.as_ref().map(|it| self.runs[it].id);
        let query = RunQuery { source: None, target: Some(OURS), resumed };
        let candidates = query.candidates(&stored).unwrap_or_else(|_| {
            self.events.insert("is one of two clusters'".to_owned());
            RunQuery { source: Some(OURS), ..query }.candidates(&stored).unwrap()
        });
        let is_whole = |it: &String| self.runs[it].is_sound() && self.runs[it].parts_on(0) == PARTS;
        let chosen = candidates.runs.iter().map(|it| it.location.clone()).find(is_whole);
        if earlier.as_ref().is_some_and(is_whole) {
            assert_eq!(chosen, earlier, "seed {seed}: a restore goes on with its backup");
            self.events.insert("is restored further".to_owned());
        } else if stored.iter().any(|it| it.cluster() == Some(OURS)) {
            assert!(
                chosen.iter().all(|it| self.runs[it].cluster == OURS),
                "seed {seed}: {chosen:?}"
            );
        }
        self.restoring = chosen.filter(|_| self.rng.bool());
        self.restores += u64::from(self.restoring != earlier);
    }

    fn lose(&mut self, is_lost: impl Fn(&String, &(u64, u64)) -> bool) {
        self.losses += 1;
        for (location, run) in &mut self.runs {
            run.is_harmed |= run.parts.iter().any(|part| is_lost(location, part));
            run.parts.retain(|part| !is_lost(location, part));
        }
    }

    fn sound(&self) -> usize {
        self.runs.values().filter(|it| it.is_sound()).count()
    }
}

impl Worker<'_> {
    /// Begins every request. Returns the disk that this node now sees.
    fn step(&mut self) -> Result<u64, String> {
        let world = &mut *self.world;
        world.now_ms += 100;
        world.calls += 1;
        if world.has_faults && !self.is_dead {
            world.maybe_disturb();
            self.is_dead = world.rng.u32(..200) == 0;
        }
        if self.is_dead
            || world.calls == world.failing_call
            || world.has_faults && world.rng.u32(..100) == 0
        {
            return Err("it fails".to_owned());
        }
        let is_local = world.storage == Storage::OwnDisks || world.unmounted.contains(&self.node);
        Ok(if is_local { self.node.0 } else { 0 })
    }

    fn run(&mut self, location: &str) -> &mut Run {
        self.world.runs.get_mut(location).expect("it was named")
    }

    /// Only a loss since this node has read a later backup back excuses that there is none.
    fn check_superseded(&self, location: &str) {
        let World { runs, losses, seed, .. } = &*self.world;
        let run = &runs[location];
        assert_eq!(run.cluster, OURS, "seed {seed}: {location}");
        // A restore may choose a backup whose deletion is already decided.
        let is_source = self.world.restoring.as_deref() == Some(location)
            && self.restores == self.world.restores;
        assert!(!is_source, "seed {seed}: a restore needs {location}");
        let is_later =
            |it: &Run| it.listed.zip(run.listed).is_some_and(|(a, b)| a.0 > b.0 && a.1 == b.1);
        let has_successor = runs.values().any(|it| is_later(it) && it.is_sound());
        let is_excused = self.verified_at.is_some_and(|at| at < *losses);
        assert!(
            !run.is_sound() || !run.was_complete || has_successor || is_excused,
            "seed {seed}: {location} is the newest sound backup of its schedule"
        );
    }
}

impl Archive for Worker<'_> {
    fn catalogue(&mut self) -> Result<Catalogue, String> {
        self.step().map(|_| self.world.catalogue.clone())
    }

    fn change(&mut self, change: &CatalogueChange) -> Result<(), String> {
        self.step()?;
        if self.world.has_faults && self.world.rng.u32(..30) == 0 {
            self.world.late.push(change.clone());
            return Err("no answer".to_owned());
        }
        // As after an answer that was lost.
        self.world.apply(change);
        self.world.apply(change);
        self.step().map(drop)
    }

    fn is_restoring(&mut self) -> Result<bool, String> {
        self.step().map(|_| self.world.restoring.is_some())
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.step()?;
        Ok(self.world.add_run(root, Run { cluster: OURS, ..Run::default() }))
    }

    fn take(&mut self, location: &str) -> Result<(u64, u64), String> {
        for number in 0..PARTS {
            let disk = self.step()?;
            self.run(location).parts.insert((disk, number));
        }
        self.run(location).is_corrupt = self.world.restoring.is_some()
            || self.world.has_faults && self.world.rng.u32(..15) == 0;
        Ok((self.world.now_ms, PARTS))
    }

    fn verify(&mut self, location: &str) -> Result<Option<String>, String> {
        let disk = self.step()?;
        let run = self.run(location);
        if run.is_corrupt || run.parts_on(disk) < PARTS {
            return Ok(Some("it is damaged".to_owned()));
        }
        self.verified_at = Some(self.world.losses);
        Ok(None)
    }

    fn size(&mut self, location: &str) -> Result<u64, String> {
        let disk = self.step()?;
        if self.world.unreadable.as_deref() == Some(location) {
            return Err("it is unreadable".to_owned());
        }
        let hidden = u64::from(self.world.calls == self.world.short_call);
        Ok(self.run(location).parts_on(disk).saturating_sub(hidden))
    }

    fn delete(&mut self, location: &str) -> Result<(), String> {
        for number in (0..PARTS).rev() {
            let disk = self.step()?;
            self.check_superseded(location);
            self.run(location).parts.remove(&(disk, number));
            self.world.check_listed_are_sound();
        }
        Ok(())
    }

    fn log(&mut self, _: &str, event: &str) {
        self.world.events.insert(event.to_owned());
    }
}

#[test]
fn the_newest_sound_backup_stays_and_what_is_listed_can_be_read() {
    let mut events = BTreeSet::new();
    for seed in 0..240 {
        let storage = [Storage::Bucket, Storage::Share, Storage::OwnDisks]
            [usize::try_from(seed % 3).unwrap()];
        let version = if seed % 2 == 0 { ClusterVersion::FIFTH } else { ClusterVersion::SIXTH };
        let mut world = World::new(seed, storage, version);
        world.set_schedule("a", 1, 0);
        world.has_faults = true;
        (0..25).for_each(|_| world.work_anywhere());

        (world.has_faults, world.unmounted) = (false, BTreeSet::new());
        world.restoring = None;
        world.set_schedule("a", 2, 0);
        for node in NODES {
            if let Err(setback) = world.work(node, true) {
                assert!(
                    setback.misses_backups && storage != Storage::Bucket,
                    "seed {seed}: {setback:?}"
                );
                continue;
            }
            for entry in world.catalogue.complete_runs().filter(|it| it.node == Some(node)) {
                assert!(world.runs[&entry.location].is_sound(), "seed {seed}: {entry:?}");
            }
        }
        if storage == Storage::Bucket {
            assert_eq!(world.catalogue.runs().count(), 2, "seed {seed}: all else is deleted");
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

fn after_backups(storage: Storage, keep: u32, takers: &[u64]) -> World {
    let mut world = World::new(0, storage, ClusterVersion::NEWEST);
    world.set_schedule("a", keep, 0);
    for &node in takers {
        world.work(NodeId(node), true).unwrap();
    }
    world
}

#[test]
fn a_share_that_is_away_gets_no_backup_and_keeps_its_list() {
    let mut world = after_backups(Storage::Share, 2, &[1, 1, 1]);
    let (before, node) = (world.catalogue.clone(), NodeId(2));
    world.unmounted.extend(NODES);
    assert!(world.work(NodeId(1), true).unwrap_err().misses_backups);
    let chores =
        Chores { back_up: Some(String::new()), doubts_directory: true, ..Chores::default() };
    let mut worker =
        Worker { restores: 0, world: &mut world, node, is_dead: false, verified_at: None };
    assert!(!Archivist::new(node, &mut worker).work(&chores).unwrap_err().misses_backups);
    assert_eq!((&world.catalogue, world.runs.len()), (&before, 3));
    world.unmounted.clear();
    world.work(NodeId(1), true).unwrap();
    assert_eq!((world.catalogue.backups.len(), world.sound()), (2, 2));
}

#[test]
fn a_node_with_a_directory_of_its_own_keeps_its_newest_backup() {
    let mut world = after_backups(Storage::OwnDisks, 2, &[1, 1, 2, 2, 2]);
    assert_eq!(world.sound(), 4);
    world.work(NodeId(1), false).unwrap();
    assert_eq!((world.catalogue.backups.len(), world.sound()), (3, 3));
}

#[test]
fn a_backup_that_is_gone_does_not_count_as_kept() {
    let mut world = after_backups(Storage::Share, 3, &[1, 1, 2]);
    let newest = world.catalogue.backups[2].location.clone();
    world.lose(|location, _| *location == newest);
    world.work(NodeId(1), true).unwrap();
    assert_eq!(world.sound(), 3);
}

#[test]
fn nothing_is_deleted_behind_a_backup_that_has_rotted() {
    let mut world = after_backups(Storage::Bucket, 2, &[1, 1]);
    let newest = world.runs.get_mut(&world.catalogue.backups[1].location).unwrap();
    (newest.is_corrupt, newest.is_harmed) = (true, true);
    world.set_schedule("a", 1, 0);
    assert_eq!(world.work(NodeId(1), false).unwrap_err().cause, "it is damaged");
    assert_eq!(world.sound(), 1);
}

#[test]
fn a_schedule_that_keeps_all_lists_only_the_newest() {
    let mut world = after_backups(Storage::Bucket, Schedule::KEEP_ALL, &[1]);
    let first = world.catalogue.backups[0].clone();
    for random in 1..KEPT_MAX {
        let location = RunName::after(&[], "2026-01-02T00:00:00.000Z", random).below("s3://b/a");
        let parts = (0..PARTS).map(|it| (0, it)).collect();
        world.runs.insert(location.clone(), Run { parts, ..Run::default() });
        world.catalogue.backups.push(BackupEntry { location, ..first.clone() });
    }
    world.work(NodeId(1), true).unwrap();
    assert_eq!((world.catalogue.backups.len(), world.sound()), (500, 501));
    assert_eq!(world.catalogue.find(&first.location), None);
}

#[test]
fn entries_that_share_a_location_leave_the_list_and_delete_nothing() {
    let mut world = after_backups(Storage::Bucket, 1, &[1]);
    let (root, mut entry) = ("s3://b/a?region=x", world.catalogue.backups.remove(0));
    world.catalogue.schedule.as_mut().unwrap().to = root.to_owned();
    let run = world.runs.remove(&entry.location).unwrap();
    entry.location = format!("{root}/2026-01-01T00-00-00.000Z");
    world.runs.insert(entry.location.clone(), run);
    world.catalogue.backups.push(entry);
    assert_eq!(world.catalogue.status(None, 0).newest_ms, None);
    assert!(world.work(NodeId(1), true).unwrap_err().cause.contains("would share one location"));
    assert_eq!((world.catalogue.backups.len(), world.sound()), (0, 1));
}

#[test]
fn an_error_or_a_short_listing_at_any_call_costs_no_backup() {
    for storage in [Storage::Bucket, Storage::Share, Storage::OwnDisks] {
        for (keep, is_short) in
            [(3, false), (3, true), (Schedule::KEEP_ALL, false), (Schedule::KEEP_ALL, true)]
        {
            for call in 1..1_000 {
                let mut world = after_backups(storage, keep, &[1, 1, 1]);
                let (before, at) = (world.catalogue.backups.clone(), world.calls + call);
                *(if is_short { &mut world.short_call } else { &mut world.failing_call }) = at;
                _ = world.work(NodeId(1), true);
                let case = format!("{storage:?}, keep {keep}, call {call}, short: {is_short}");
                assert!(world.catalogue.complete_runs().count() >= 3, "{case}");
                let kept = &before[usize::from(keep == 3)..];
                assert!(kept.iter().all(|it| world.catalogue.backups.contains(it)), "{case}");
                if world.calls < at {
                    break;
                }
                world.work(NodeId(1), true).expect(&case);
                assert_eq!(world.catalogue.backups.len(), world.sound(), "{case}");
            }
        }
    }
}

#[test]
fn a_backup_that_cannot_be_looked_at_stays_and_prevents_no_other() {
    let mut world = after_backups(Storage::Share, 2, &[1, 1]);
    world.unreadable = Some(world.catalogue.backups[1].location.clone());
    assert!(world.work(NodeId(1), true).unwrap_err().cause.contains("unreadable"));
    assert_eq!((world.catalogue.complete_runs().count(), world.sound()), (3, 3));
}

#[test]
fn nothing_is_taken_or_deleted_during_a_restore() {
    let mut world = after_backups(Storage::Bucket, 2, &[1, 1]);
    world.restoring = Some(world.catalogue.backups[0].location.clone());
    world.set_schedule("a", 1, 0);
    for takes in [true, false] {
        assert_eq!(world.work(NodeId(1), takes).unwrap_err().cause, UNFINISHED_RESTORE);
    }
    assert_eq!((world.runs.len(), world.sound()), (2, 2));
}
