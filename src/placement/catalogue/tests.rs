use sunstar_base::{ClusterVersion, NodeId};

use super::*;

const HOUR_MS: u64 = 3_600_000;
const NEWEST_VERSION: ClusterVersion = ClusterVersion::NEWEST;

fn schedule_change(to: &str, keep: u32, keep_s: u32) -> CatalogueChange {
    let schedule = Schedule { to: to.into(), every_s: 3_600, keep, keep_s, ..Schedule::default() };
    CatalogueChange::Schedule(Some(schedule))
}

fn hourly_catalogue(keep: u32, keep_s: u32) -> BackupCatalogue {
    let (mut catalogue, change) = (BackupCatalogue::default(), schedule_change("/b", keep, keep_s));
    assert_eq!(change.check(), Ok(()));
    catalogue.apply(&change, HOUR_MS + 5, NEWEST_VERSION);
    catalogue
}

/// Returns a change that records the backup with this `number`.
fn backup_change(number: u32, cut_ms: Option<u64>, bytes: u64) -> CatalogueChange {
    let location = BackupName::next_after(&[], "2026-01-01T00:00:00.000Z", number).path_in("/b");
    let node = Some(NodeId(1));
    CatalogueChange::Note(BackupEntry { location, node, cut_ms, bytes, ..BackupEntry::default() })
}

/// Records a complete backup in each of `hours`, numbered by its hour.
fn add_backups(catalogue: &mut BackupCatalogue, hours: impl IntoIterator<Item = u32>) {
    for hour in hours {
        for change in [backup_change(hour, None, 0), backup_change(hour, Some(1), 9)] {
            assert!(catalogue.apply(&change, u64::from(hour) * HOUR_MS + 9, NEWEST_VERSION));
        }
    }
}

/// Adds a complete but unverified backup to the catalogue, as release 0.1.3 did.
fn add_unverified_backup(catalogue: &mut BackupCatalogue, location: &str, node: Option<NodeId>) {
    let entry =
        BackupEntry { location: location.into(), node, cut_ms: Some(1), ..BackupEntry::default() };
    assert!(catalogue.apply(&CatalogueChange::Note(entry), HOUR_MS + 6, ClusterVersion::FIFTH));
}

/// Returns the hours in which the expired backups started.
fn expired_backup_hours(catalogue: &BackupCatalogue) -> Vec<u64> {
    catalogue.expired_backups(|_| true).iter().map(|it| it.begun_ms / HOUR_MS).collect()
}

#[test]
fn one_backup_is_due_in_each_period_until_it_is_verified() {
    let mut catalogue = hourly_catalogue(2, 0);
    add_unverified_backup(&mut catalogue, "by hand", None);
    add_unverified_backup(&mut catalogue, "/b/2026-01-01T00-00-00.000Z", Some(NodeId(1)));
    catalogue.apply(&backup_change(1, None, 0), HOUR_MS + 7, NEWEST_VERSION);
    assert_eq!(catalogue.location_of_due_backup(HOUR_MS + 8), Some("/b"));
    catalogue.apply(&backup_change(1, Some(1), 9), HOUR_MS + 9, NEWEST_VERSION);
    let locations = [2 * HOUR_MS - 1, 2 * HOUR_MS].map(|at| catalogue.location_of_due_backup(at));
    assert_eq!(locations, [None, Some("/b")]);
}

#[test]
fn old_and_unfinished_backups_expire_only_after_a_newer_one() {
    for (keep, keep_s, old) in [(2, 0, &[2, 1][..]), (0, 9_000, &[1]), (Schedule::KEEP_ALL, 0, &[])]
    {
        let mut catalogue = hourly_catalogue(keep, keep_s);
        add_unverified_backup(&mut catalogue, "/b/2026-01-01T00-00-00.000Z", None);
        add_backups(&mut catalogue, 1..=4);
        catalogue.apply(&backup_change(5, None, 0), 5 * HOUR_MS, NEWEST_VERSION);
        assert_eq!(expired_backup_hours(&catalogue), old);
        add_backups(&mut catalogue, [6]);
        assert_eq!(expired_backup_hours(&catalogue)[0], 5);
    }
}

#[test]
fn a_clock_jump_expires_no_extra_backups() {
    let mut catalogue = hourly_catalogue(0, 3 * 3_600);
    add_backups(&mut catalogue, [1, 2, 3, 90_000]);
    assert_eq!(expired_backup_hours(&catalogue), [1]);
}

#[test]
fn unverified_backups_do_not_expire_older_ones() {
    let mut catalogue = hourly_catalogue(2, 0);
    for second in 0..4 {
        let location = format!("/b/2026-01-01T00-00-0{second}.000Z");
        add_unverified_backup(&mut catalogue, &location, Some(NodeId(1)));
    }
    add_backups(&mut catalogue, [2]);
    assert_eq!(expired_backup_hours(&catalogue), [0; 0]);
    add_backups(&mut catalogue, [3]);
    assert_eq!(expired_backup_hours(&catalogue), [1; 4]);
}

#[test]
fn moving_or_removing_a_schedule_disowns_its_backups() {
    let (end, same) = (CatalogueChange::Schedule(None), schedule_change("/b/", 1, 0));
    let cases = [
        (vec![same.clone(), same.clone()], NEWEST_VERSION, &[2, 1][..]),
        (vec![same.clone()], ClusterVersion::FIFTH, &[]),
        (vec![end, same.clone()], NEWEST_VERSION, &[]),
        (vec![schedule_change("/c", 1, 0), same], NEWEST_VERSION, &[]),
    ];
    for (changes, version, old) in cases {
        let mut catalogue = hourly_catalogue(9, 0);
        add_backups(&mut catalogue, 1..=2);
        for change in &changes {
            catalogue.apply(change, 3 * HOUR_MS, version);
        }
        add_backups(&mut catalogue, [4]);
        assert_eq!(expired_backup_hours(&catalogue), old, "{changes:?}");
    }
}

#[test]
fn a_discarded_backup_is_never_listed_again() {
    let mut catalogue = hourly_catalogue(1, 0);
    let (discard, complete) = (backup_change(1, None, 4), backup_change(1, Some(1), 9));
    catalogue.apply(&backup_change(1, None, 0), 2 * HOUR_MS, NEWEST_VERSION);
    assert!(!catalogue.accepts_change(&discard), "no later one is complete");
    add_backups(&mut catalogue, [3]);
    assert!(!catalogue.accepts_change(&backup_change(3, None, 9)));
    assert!(!catalogue.accepts_change(&backup_change(3, None, 0)));
    assert!(catalogue.apply(&discard, 4 * HOUR_MS, NEWEST_VERSION));
    assert!(!catalogue.apply(&complete, 4 * HOUR_MS, NEWEST_VERSION));
    catalogue.backups.remove(0);
    assert!(!catalogue.accepts_change(&complete) && !catalogue.accepts_change(&discard));
    assert!(catalogue.apply(&complete, 4 * HOUR_MS, ClusterVersion::FIFTH), "old logs replay");
}

#[test]
fn a_schedule_inside_a_backup_is_rejected() {
    let mut catalogue = hourly_catalogue(1, 0);
    add_backups(&mut catalogue, [1]);
    add_unverified_backup(&mut catalogue, "/hand", None);
    let schedule_to = |to: &str| Schedule { to: to.into(), ..Schedule::default() };
    let is_apart = |to: &str| catalogue.check_not_inside_backup(&schedule_to(to)).is_ok();
    let inner = format!("{}/x", catalogue.backups[0].location);
    let locations = ["/b", "/", "/hand2", "/hand/", &inner];
    assert_eq!(locations.map(is_apart), [true, true, true, false, false]);
}

#[test]
fn overdue_and_stalled_backups_are_reported() {
    let mut catalogue = hourly_catalogue(2, 0);
    let troubles = |it: &BackupCatalogue, now_ms| it.status(None, now_ms).troubles;
    assert_eq!(troubles(&catalogue, 2 * HOUR_MS), [""; 0]);
    assert_eq!(troubles(&catalogue, 4 * HOUR_MS), ["no backup to /b has ended for 2 h"]);

    catalogue.apply(&CatalogueChange::Schedule(None), 0, NEWEST_VERSION);
    let mut follower = BackupEntry { location: "/f".into(), follows: true, ..Default::default() };
    catalogue.apply(&CatalogueChange::Note(follower.clone()), 0, NEWEST_VERSION);
    assert_eq!([20_000, 40_000].map(|at| troubles(&catalogue, at).len()), [0, 1]);
    follower.follows = false;
    catalogue.apply(&CatalogueChange::Note(follower), 1, NEWEST_VERSION);
    assert_eq!(troubles(&catalogue, HOUR_MS), [""; 0]);
}

#[test]
fn only_backups_from_before_an_encrypting_schedule_may_be_plain() {
    let entry = |begun_ms| BackupEntry {
        location: format!("/b/{begun_ms}"),
        begun_ms,
        ..BackupEntry::default()
    };
    for encrypts in [false, true] {
        let schedule = Some(Schedule { since_ms: 2, encrypts, ..Schedule::default() });
        let catalogue =
            BackupCatalogue { schedule, began_ms: Some(0), backups: vec![entry(1), entry(2)] };
        let demanded = ["/b/1", "/b/2", "/b/unlisted"].map(|it| catalogue.must_be_encrypted(it));
        assert_eq!(demanded, [false, encrypts, encrypts]);
    }
}
