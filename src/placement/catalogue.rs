//! The backups that the cluster knows of, the schedule by which it takes its own, and how long it keeps those.

use serde::{Deserialize, Serialize};
use sunstar_base::NodeId;

/// Backups that are listed, at most.
pub const BACKUPS_MAX: usize = 1_000;

/// Of those a schedule may keep so many.
const KEPT_MAX: u32 = 500;

/// Bytes of a location, at most.
const LOCATION_MAX: usize = 1_024;

/// A command that follows the cluster says so several times within this span.
const FOLLOWER_SILENCE_MS: u64 = 30_000;

/// The shard master's list of backups. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalogue {
    /// None: the cluster takes no backups by itself.
    pub schedule: Option<Schedule>,
    /// Oldest first.
    pub backups: Vec<BackupEntry>,
}

/// When the cluster takes backups, and how long it keeps them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Schedule {
    /// The directory or URL below which each gets a location of its own.
    pub to: String,
    /// One is taken in each such period, counted from 1970.
    pub every_s: u32,
    /// The newest so many stay,
    pub keep: u32,
    /// and all that are younger than this.
    pub keep_s: u32,
    /// When it was set. The shard master fills this in.
    pub since_ms: u64,
}

/// One backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupEntry {
    /// Its directory or URL.
    pub location: String,
    /// The node that takes it by the schedule; none if somebody ran a command.
    pub node: Option<NodeId>,
    /// The moment of its newest cut; none while it has none.
    pub cut_ms: Option<u64>,
    /// What the last run has written.
    pub bytes: u64,
    /// A command adds further cuts.
    pub follows: bool,
    /// When it was first and last noted. The shard master fills these in.
    pub begun_ms: u64,
    /// See `begun_ms`.
    pub noted_ms: u64,
}

/// A change to the [`Catalogue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CatalogueChange {
    /// Another schedule, or none.
    Schedule(Option<Schedule>),
    /// A backup has begun, or has a new cut.
    Note(BackupEntry),
    /// The backup at this location is listed no longer.
    Forget(String),
}

/// What every node is told of the backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// See [`Catalogue::schedule`].
    pub schedule: Option<Schedule>,
    /// The moment of the newest cut of any backup.
    pub newest_ms: Option<u64>,
    /// Why newer ones are missing.
    pub troubles: Vec<String>,
}

impl Catalogue {
    /// Returns whether anything has changed. `now_ms`: the time in the log.
    pub(super) fn apply(&mut self, change: &CatalogueChange, now_ms: u64) -> bool {
        let before = self.clone();
        match change {
            CatalogueChange::Schedule(schedule) => {
                self.schedule = schedule.clone().map(|it| Schedule { since_ms: now_ms, ..it });
            }
            CatalogueChange::Forget(location) => self.backups.retain(|it| it.location != *location),
            CatalogueChange::Note(entry) => self.note(entry, now_ms),
        }
        *self != before
    }

    fn note(&mut self, entry: &BackupEntry, now_ms: u64) {
        let entry = BackupEntry { begun_ms: now_ms, noted_ms: now_ms, ..entry.clone() };
        if let Some(known) = self.backups.iter_mut().find(|it| it.location == entry.location) {
            *known = BackupEntry { begun_ms: known.begun_ms, ..entry };
            return;
        }
        if self.backups.len() >= BACKUPS_MAX {
            // A complete one of the schedule would never be deleted.
            let spare = self.backups.iter().position(|it| it.node.is_none() || it.cut_ms.is_none());
            self.backups.remove(spare.unwrap_or(0));
        }
        self.backups.push(entry);
    }

    /// The complete backups of the schedule, newest first.
    fn scheduled(&self) -> impl Iterator<Item = &BackupEntry> {
        self.backups.iter().rev().filter(|it| it.node.is_some() && it.cut_ms.is_some())
    }

    /// When the schedule last had success, or was set.
    pub(super) fn last_success_ms(&self) -> u64 {
        let since_ms = self.schedule.as_ref().map_or(0, |it| it.since_ms);
        self.scheduled().next().map_or(0, |it| it.noted_ms).max(since_ms)
    }

    /// Where a backup is to be taken now. A new schedule is tried at once, so that its mistakes show.
    pub(super) fn due(&self, now_ms: u64) -> Option<&str> {
        let schedule = self.schedule.as_ref()?;
        let period = |ms: u64| ms / 1_000 / u64::from(schedule.every_s.max(1));
        let is_current = |it: &BackupEntry| {
            it.begun_ms >= schedule.since_ms && period(it.begun_ms) >= period(now_ms)
        };
        (!self.scheduled().next().is_some_and(is_current)).then_some(&schedule.to)
    }

    /// The backups of the schedule that are to be deleted, provided that no node is taking one. The newest always stays.
    pub(super) fn expired(&self, now_ms: u64) -> Vec<&BackupEntry> {
        let Some(Schedule { keep, keep_s, .. }) = self.schedule else { return Vec::new() };
        let old = self.scheduled().skip(keep.max(1) as usize);
        let old = old.filter(|it| it.begun_ms + 1_000 * u64::from(keep_s) <= now_ms);
        let broken = self.backups.iter().filter(|it| it.node.is_some() && it.cut_ms.is_none());
        old.chain(broken).collect()
    }

    /// `failure`: that of the schedule's last attempt.
    pub(super) fn status(&self, failure: Option<String>, now_ms: u64) -> BackupStatus {
        let late = self.schedule.as_ref().filter(|_| failure.is_none()).and_then(|schedule| {
            let waited_s = now_ms.saturating_sub(self.last_success_ms()) / 1_000;
            let every_s = u64::from(schedule.every_s);
            (waited_s > every_s + (every_s / 2).max(60))
                .then(|| format!("no backup to {} has ended for {}", schedule.to, span(waited_s)))
        });
        let is_silent = |it: &&BackupEntry| it.noted_ms + FOLLOWER_SILENCE_MS < now_ms;
        let follower = self.backups.iter().filter(|it| it.follows).max_by_key(|it| it.noted_ms);
        let silent = follower.filter(is_silent).map(|it| {
            let silence = span((now_ms - it.noted_ms) / 1_000);
            format!("the backup that follows in {} has added no cut for {silence}", it.location)
        });
        BackupStatus {
            schedule: self.schedule.clone(),
            newest_ms: self.backups.iter().filter_map(|it| it.cut_ms).max(),
            troubles: [failure, late, silent].into_iter().flatten().collect(),
        }
    }
}

impl CatalogueChange {
    /// Checks it before it is logged.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self) -> Result<(), String> {
        let location = match self {
            Self::Schedule(None) => return Ok(()),
            Self::Schedule(Some(schedule)) => schedule.check().map(|()| &schedule.to)?,
            Self::Note(entry) => &entry.location,
            Self::Forget(location) => location,
        };
        if (1..=LOCATION_MAX).contains(&location.len()) && !location.contains(char::is_control) {
            return Ok(());
        }
        Err(format!("a location has 1 to {LOCATION_MAX} bytes, and no control characters"))
    }
}

impl Schedule {
    fn check(&self) -> Result<(), String> {
        let begins = |it| self.to.starts_with(it);
        if !["/", "file:///", "s3://", "gs://", "az://"].into_iter().any(begins) {
            return Err(
                "nodes take backups, so name an absolute path, s3://, gs:// or az://".into()
            );
        }
        match self.keep_s.checked_div(self.every_s) {
            None => Err("backups are at least a second apart".to_owned()),
            Some(_) if self.keep == 0 && self.keep_s == 0 => Err("keep at least one".to_owned()),
            Some(count) if count.max(self.keep) > KEPT_MAX => {
                Err(format!("a schedule keeps at most {KEPT_MAX} backups"))
            }
            Some(_) => Ok(()),
        }
    }
}

/// Seconds for people: `90 s`, `5 min`.
pub fn span(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|it| seconds >= 2 * it.0).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn hourly(keep: u32, keep_s: u32) -> Catalogue {
        let schedule = Schedule { to: "/b".into(), every_s: 3_600, keep, keep_s, since_ms: 0 };
        let (mut catalogue, change) =
            (Catalogue::default(), CatalogueChange::Schedule(Some(schedule)));
        assert_eq!(change.check(), Ok(()));
        catalogue.apply(&change, HOUR_MS + 5);
        catalogue
    }

    fn entry(location: &str, node: Option<NodeId>, cut_ms: Option<u64>) -> CatalogueChange {
        let location = location.to_owned();
        CatalogueChange::Note(BackupEntry { location, node, cut_ms, ..BackupEntry::default() })
    }

    fn expired(catalogue: &Catalogue, now_ms: u64) -> Vec<&str> {
        catalogue.expired(now_ms).into_iter().map(|it| it.location.as_str()).collect()
    }

    #[test]
    fn one_backup_is_due_in_each_period_until_it_is_complete() {
        let (mut catalogue, node) = (hourly(2, 0), Some(NodeId(1)));
        catalogue.apply(&entry("by hand", None, Some(1)), HOUR_MS + 6);
        catalogue.apply(&entry("first", node, None), HOUR_MS + 7);
        assert_eq!(catalogue.due(HOUR_MS + 8), Some("/b"));
        catalogue.apply(&entry("first", node, Some(1)), HOUR_MS + 9);
        assert_eq!([2 * HOUR_MS - 1, 2 * HOUR_MS].map(|at| catalogue.due(at)), [None, Some("/b")]);
    }

    #[test]
    fn only_old_and_broken_backups_of_the_schedule_expire_and_never_the_newest() {
        for (keep, keep_s, at_last) in [(2, 0, &["2", "1"][..]), (0, 9_000, &["3", "2", "1"])] {
            let mut catalogue = hourly(keep, keep_s);
            catalogue.apply(&entry("by hand", None, Some(1)), HOUR_MS);
            for hour in 1..=4 {
                catalogue
                    .apply(&entry(&hour.to_string(), Some(NodeId(1)), Some(1)), hour * HOUR_MS);
            }
            assert_eq!(expired(&catalogue, 4 * HOUR_MS).len(), if keep == 2 { 2 } else { 1 });
            assert_eq!(expired(&catalogue, 999 * HOUR_MS), at_last);
            catalogue.apply(&entry("broken", Some(NodeId(1)), None), 5 * HOUR_MS);
            assert_eq!(expired(&catalogue, 999 * HOUR_MS), [at_last, &["broken"]].concat());
        }
    }

    #[test]
    fn a_late_schedule_and_a_silent_follower_are_troubles() {
        let mut catalogue = hourly(2, 0);
        let troubles = |it: &Catalogue, now_ms| it.status(None, now_ms).troubles;
        assert_eq!(troubles(&catalogue, 2 * HOUR_MS), [""; 0]);
        assert_eq!(troubles(&catalogue, 4 * HOUR_MS), ["no backup to /b has ended for 2 h"]);

        catalogue.apply(&CatalogueChange::Schedule(None), 0);
        let mut follower =
            BackupEntry { location: "/f".into(), follows: true, ..Default::default() };
        catalogue.apply(&CatalogueChange::Note(follower.clone()), 0);
        assert_eq!([20_000, 40_000].map(|at| troubles(&catalogue, at).len()), [0, 1]);
        follower.follows = false;
        catalogue.apply(&CatalogueChange::Note(follower), 1);
        assert_eq!(troubles(&catalogue, HOUR_MS), [""; 0]);
    }
}
