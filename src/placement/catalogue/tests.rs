use sunstar_base::{ClusterVersion, NodeId};

use super::*;

const HOUR_MS: u64 = 3_600_000;
const NEWEST: ClusterVersion = ClusterVersion::NEWEST;

fn schedule(to: &str, keep: u32, keep_s: u32) -> CatalogueChange {
    CatalogueChange::Schedule(Some(Schedule {
        to: to.into(),
        every_s: 3_600,
        keep,
        keep_s,
        since_ms: 0,
    }))
}

fn hourly(keep: u32, keep_s: u32) -> Catalogue {
    let (mut catalogue, change) = (Catalogue::default(), schedule("/b", keep, keep_s));
    assert_eq!(change.check(), Ok(()));
    catalogue.apply(&change, HOUR_MS + 5, NEWEST);
    catalogue
}

/// A note of the run with this number.
fn note(number: u32, cut_ms: Option<u64>, bytes: u64) -> CatalogueChange {
    let location = RunName::after(&[], "2026-01-01T00:00:00.000Z", number).below("/b");
    CatalogueChange::Note(BackupEntry {
        location,
        node: Some(NodeId(1)),
        cut_ms,
        bytes,
        ..BackupEntry::default()
    })
}

/// Lists a complete run in each of these hours, which are also their numbers.
fn take(catalogue: &mut Catalogue, hours: impl IntoIterator<Item = u32>) {
    for hour in hours {
        for change in [note(hour, None, 0), note(hour, Some(1), 9)] {
            assert!(catalogue.apply(&change, u64::from(hour) * HOUR_MS + 9, NEWEST));
        }
    }
}

/// Lists a complete backup as release 0.1.3 did.
fn take_unverified(catalogue: &mut Catalogue, location: &str, node: Option<NodeId>) {
    let entry =
        BackupEntry { location: location.into(), node, cut_ms: Some(1), ..BackupEntry::default() };
    assert!(catalogue.apply(&CatalogueChange::Note(entry), HOUR_MS + 6, ClusterVersion::FIFTH));
}

/// The hours in which the expired ones began.
fn expired(catalogue: &Catalogue) -> Vec<u64> {
    catalogue.expired(|_| true).iter().map(|it| it.begun_ms / HOUR_MS).collect()
}

#[test]
fn one_backup_is_due_in_each_period_until_it_is_verified() {
    let mut catalogue = hourly(2, 0);
    take_unverified(&mut catalogue, "by hand", None);
    take_unverified(&mut catalogue, "/b/2026-01-01T00-00-00.000Z", Some(NodeId(1)));
    catalogue.apply(&note(1, None, 0), HOUR_MS + 7, NEWEST);
    assert_eq!(catalogue.due(HOUR_MS + 8), Some("/b"));
    catalogue.apply(&note(1, Some(1), 9), HOUR_MS + 9, NEWEST);
    assert_eq!([2 * HOUR_MS - 1, 2 * HOUR_MS].map(|at| catalogue.due(at)), [None, Some("/b")]);
}

#[test]
fn only_old_and_unfinished_runs_expire_and_only_behind_a_complete_one() {
    for (keep, keep_s, old) in [(2, 0, &[2, 1][..]), (0, 9_000, &[1]), (Schedule::KEEP_ALL, 0, &[])]
    {
        let mut catalogue = hourly(keep, keep_s);
        take_unverified(&mut catalogue, "/b/2026-01-01T00-00-00.000Z", None);
        take(&mut catalogue, 1..=4);
        catalogue.apply(&note(5, None, 0), 5 * HOUR_MS, NEWEST);
        assert_eq!(expired(&catalogue), old);
        take(&mut catalogue, [6]);
        assert_eq!(expired(&catalogue)[0], 5);
    }
}

#[test]
fn a_clock_that_jumps_expires_no_more_than_one_that_runs() {
    let mut catalogue = hourly(0, 3 * 3_600);
    take(&mut catalogue, [1, 2, 3, 90_000]);
    assert_eq!(expired(&catalogue), [1]);
}

#[test]
fn backups_that_were_not_read_back_displace_none() {
    let mut catalogue = hourly(2, 0);
    for second in 0..4 {
        take_unverified(
            &mut catalogue,
            &format!("/b/2026-01-01T00-00-0{second}.000Z"),
            Some(NodeId(1)),
        );
    }
    take(&mut catalogue, [2]);
    assert_eq!(expired(&catalogue), [0; 0]);
    take(&mut catalogue, [3]);
    assert_eq!(expired(&catalogue), [1; 4]);
}

#[test]
fn a_schedule_goes_on_only_at_its_location_and_without_a_break() {
    let (end, same) = (CatalogueChange::Schedule(None), schedule("/b/", 1, 0));
    let cases = [
        (vec![same.clone(), same.clone()], NEWEST, &[2, 1][..]),
        (vec![same.clone()], ClusterVersion::FIFTH, &[]),
        (vec![end, same.clone()], NEWEST, &[]),
        (vec![schedule("/c", 1, 0), same], NEWEST, &[]),
    ];
    for (changes, version, old) in cases {
        let mut catalogue = hourly(9, 0);
        take(&mut catalogue, 1..=2);
        for change in &changes {
            catalogue.apply(change, 3 * HOUR_MS, version);
        }
        take(&mut catalogue, [4]);
        assert_eq!(expired(&catalogue), old, "{changes:?}");
    }
}

#[test]
fn a_run_that_was_discarded_is_never_listed_again() {
    let mut catalogue = hourly(1, 0);
    let (discard, complete) = (note(1, None, 4), note(1, Some(1), 9));
    catalogue.apply(&note(1, None, 0), 2 * HOUR_MS, NEWEST);
    assert!(!catalogue.admits(&discard), "no later one is complete");
    take(&mut catalogue, [3]);
    assert!(!catalogue.admits(&note(3, None, 9)) && !catalogue.admits(&note(3, None, 0)));
    assert!(catalogue.apply(&discard, 4 * HOUR_MS, NEWEST));
    assert!(!catalogue.apply(&complete, 4 * HOUR_MS, NEWEST));
    catalogue.backups.remove(0);
    assert!(!catalogue.admits(&complete) && !catalogue.admits(&discard));
    assert!(catalogue.apply(&complete, 4 * HOUR_MS, ClusterVersion::FIFTH), "old logs replay");
}

#[test]
fn a_schedule_lies_in_no_backup() {
    let mut catalogue = hourly(1, 0);
    take(&mut catalogue, [1]);
    take_unverified(&mut catalogue, "/hand", None);
    let is_apart = |to: &str| {
        catalogue.check_apart(&Schedule { to: to.into(), ..Schedule::default() }).is_ok()
    };
    let inner = format!("{}/x", catalogue.backups[0].location);
    assert_eq!(
        ["/b", "/", "/hand2", "/hand/", &inner].map(is_apart),
        [true, true, true, false, false]
    );
}

#[test]
fn a_late_schedule_and_a_silent_follower_are_troubles() {
    let mut catalogue = hourly(2, 0);
    let troubles = |it: &Catalogue, now_ms| it.status(None, now_ms).troubles;
    assert_eq!(troubles(&catalogue, 2 * HOUR_MS), [""; 0]);
    assert_eq!(troubles(&catalogue, 4 * HOUR_MS), ["no backup to /b has ended for 2 h"]);

    catalogue.apply(&CatalogueChange::Schedule(None), 0, NEWEST);
    let mut follower = BackupEntry { location: "/f".into(), follows: true, ..Default::default() };
    catalogue.apply(&CatalogueChange::Note(follower.clone()), 0, NEWEST);
    assert_eq!([20_000, 40_000].map(|at| troubles(&catalogue, at).len()), [0, 1]);
    follower.follows = false;
    catalogue.apply(&CatalogueChange::Note(follower), 1, NEWEST);
    assert_eq!(troubles(&catalogue, HOUR_MS), [""; 0]);
}
