//! The list of backups and their schedule, as the shard master keeps them.

use serde::{Deserialize, Serialize};
use sunstar_base::{ClusterVersion, NodeId};

use super::location::{check_backup_root, has_query_or_fragment};

/// The maximum number of backups in the catalogue.
pub const BACKUPS_MAX: usize = 1_000;

/// The maximum number of backups that a schedule retains. A schedule that never deletes lists at most this many.
pub(super) const KEPT_BACKUPS_MAX: u32 = 500;

const LOCATION_BYTES_MAX: usize = 1_024;

/// The maximum length of a schedule's location, in bytes. It leaves space to append a backup's name.
const SCHEDULE_LOCATION_BYTES_MAX: usize = LOCATION_BYTES_MAX - 64;

/// A continuous backup counts as stalled after this long without a progress report. It reports much more often.
const STALL_TIMEOUT_MS: u64 = 30_000;

/// The shard master's list of backups. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupCatalogue {
    /// The backup schedule, or `None` if the cluster takes no automatic backups.
    pub schedule: Option<Schedule>,
    /// When the backup schedule was first set, if it was edited since. It does not manage backups older than that.
    pub began_ms: Option<u64>,
    /// The known backups, oldest first.
    pub backups: Vec<BackupEntry>,
}

/// When the cluster takes backups, and how long it keeps them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Schedule {
    /// The directory or URL below which each backup gets its own location.
    pub to: String,
    /// The backup period in seconds, aligned to the Unix epoch.
    pub every_s: u32,
    /// The number of newest backups to keep, or [`Self::KEEP_ALL`].
    pub keep: u32,
    /// Backups younger than this many seconds are also kept.
    pub keep_s: u32,
    /// When the schedule was set. The shard master fills this in.
    pub since_ms: u64,
    /// Whether backups are encrypted, so that a node without a key takes none. JSON omits `false`, because older
    /// releases refuse unknown fields.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub encrypts: bool,
}

/// The catalogue's record of one backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupEntry {
    /// The backup's directory or URL.
    pub location: String,
    /// The node responsible for a scheduled backup; `None` for a manual backup.
    pub node: Option<NodeId>,
    /// The time of the backup's newest restore point; `None` before the first one and after the backup is discarded.
    pub cut_ms: Option<u64>,
    /// The bytes written by the latest run of the backup.
    pub bytes: u64,
    /// Whether this is a continuous backup that keeps adding restore points.
    pub follows: bool,
    /// When the backup was first recorded. The shard master fills this in.
    pub begun_ms: u64,
    /// When the entry was last updated. The shard master fills this in.
    pub noted_ms: u64,
}

/// A change to the [`BackupCatalogue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CatalogueChange {
    /// Sets or removes the schedule.
    Schedule(Option<Schedule>),
    /// Adds or updates a backup's entry.
    Note(BackupEntry),
    /// Removes the entry of the backup at this location.
    Forget(String),
}

/// The summary of backups that the shard master sends to every node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// The backup schedule, if any; see [`BackupCatalogue::schedule`].
    pub schedule: Option<Schedule>,
    /// When the first backup schedule was set, if it has been replaced since; see [`BackupCatalogue::began_ms`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began_ms: Option<u64>,
    /// The time of the newest restore point in any backup.
    pub newest_ms: Option<u64>,
    /// Descriptions of the problems that currently prevent new backups.
    pub troubles: Vec<String>,
}

impl BackupCatalogue {
    /// Applies `change` at log time `now_ms`, and returns whether the catalogue changed.
    pub(crate) fn apply(
        &mut self,
        change: &CatalogueChange,
        now_ms: u64,
        version: ClusterVersion,
    ) -> bool {
        if version.replay_rules().guards_backups() && !self.accepts_change(change) {
            return false;
        }
        let before = self.clone();
        match change {
            CatalogueChange::Schedule(schedule) => {
                let new_root = schedule.as_ref().map(Schedule::root_location);
                let is_continued = |it: &&Schedule| {
                    version.replay_rules().guards_backups() && new_root == Some(it.root_location())
                };
                let continued = self.schedule.as_ref().filter(is_continued);
                self.began_ms = continued.map(|it| self.began_ms.unwrap_or(it.since_ms));
                self.schedule = schedule.clone().map(|it| Schedule { since_ms: now_ms, ..it });
            }
            CatalogueChange::Forget(location) => self.backups.retain(|it| it.location != *location),
            CatalogueChange::Note(entry) => self.upsert(entry, now_ms),
        }
        *self != before
    }

    fn upsert(&mut self, entry: &BackupEntry, now_ms: u64) {
        let entry = BackupEntry { begun_ms: now_ms, noted_ms: now_ms, ..entry.clone() };
        if let Some(known) = self.backups.iter_mut().find(|it| it.location == entry.location) {
            *known = BackupEntry { begun_ms: known.begun_ms, ..entry };
            return;
        }
        if self.backups.len() >= BACKUPS_MAX {
            // Avoid evicting a complete scheduled backup, because its files would then never be deleted.
            let spare = self.backups.iter().position(|it| it.node.is_none() || it.cut_ms.is_none());
            self.backups.remove(spare.unwrap_or(0));
        }
        self.backups.push(entry);
    }

    /// Returns when the last scheduled backup completed, or when the schedule was set if that is later.
    pub(crate) fn last_success_ms(&self) -> u64 {
        let since_ms = self.schedule.as_ref().map_or(0, |it| it.since_ms);
        self.complete_backups().next().map_or(0, |it| it.noted_ms).max(since_ms)
    }

    /// Returns the schedule's location if a backup is due. A new schedule is due at once, to expose misconfiguration.
    pub(crate) fn location_of_due_backup(&self, now_ms: u64) -> Option<&str> {
        let schedule = self.schedule.as_ref()?;
        let period = |ms: u64| ms / 1_000 / u64::from(schedule.every_s.max(1));
        let is_current = |it: &BackupEntry| {
            it.is_verified()
                && it.begun_ms >= schedule.since_ms
                && period(it.begun_ms) >= period(now_ms)
        };
        (!self.complete_backups().next().is_some_and(is_current)).then_some(&schedule.to)
    }

    /// Whether the schedule demands that this backup be encrypted. One from before its last change may be plain.
    pub fn must_be_encrypted(&self, location: &str) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| {
            schedule.encrypts
                && self.find(location).is_none_or(|it| it.begun_ms >= schedule.since_ms)
        })
    }

    /// Checks that a schedule's location is not inside another backup, which would hide its backups or be deleted.
    ///
    /// # Errors
    /// If it is. The message names the enclosing backup.
    pub fn check_not_inside_backup(&self, schedule: &Schedule) -> Result<(), String> {
        let holds_it = |it: &&BackupEntry| match schedule.root_location().strip_prefix(&it.location)
        {
            Some(rest) => rest.is_empty() || it.node.is_some() && rest.starts_with('/'),
            None => false,
        };
        let is_new =
            self.schedule.as_ref().is_none_or(|it| it.root_location() != schedule.root_location());
        self.backups.iter().find(holds_it).filter(|_| is_new).map_or(Ok(()), |it| {
            Err(format!("{} is a backup: give the schedule a location of its own", it.location))
        })
    }

    /// Summarizes the state of the backups. `failure` is the error of the schedule's last attempt.
    pub(crate) fn status(&self, failure: Option<String>, now_ms: u64) -> BackupStatus {
        let late = self.schedule.as_ref().filter(|_| failure.is_none()).and_then(|schedule| {
            let waited_s = now_ms.saturating_sub(self.last_success_ms()) / 1_000;
            let every_s = u64::from(schedule.every_s);
            (waited_s > every_s + (every_s / 2).max(60)).then(|| {
                format!("no backup to {} has ended for {}", schedule.to, format_duration(waited_s))
            })
        });
        let is_silent = |it: &&BackupEntry| it.noted_ms + STALL_TIMEOUT_MS < now_ms;
        let follower = self.backups.iter().filter(|it| it.follows).max_by_key(|it| it.noted_ms);
        let silent = follower.filter(is_silent).map(|it| {
            let silence = format_duration((now_ms - it.noted_ms) / 1_000);
            format!("the backup that follows in {} has added no cut for {silence}", it.location)
        });
        let is_credible =
            |it: &&BackupEntry| it.node.is_none() || !has_query_or_fragment(&it.location);
        BackupStatus {
            schedule: self.schedule.clone(),
            began_ms: self.began_ms,
            newest_ms: self.backups.iter().filter(is_credible).filter_map(|it| it.cut_ms).max(),
            troubles: [failure, late, silent].into_iter().flatten().collect(),
        }
    }
}

impl CatalogueChange {
    /// Validates the change before it is logged.
    ///
    /// # Errors
    /// If the schedule or location is invalid.
    pub fn check(&self) -> Result<(), String> {
        let location = match self {
            Self::Schedule(None) => return Ok(()),
            Self::Schedule(Some(schedule)) => schedule.validate().map(|()| &schedule.to)?,
            Self::Note(entry) => &entry.location,
            Self::Forget(location) => location,
        };
        if (1..=LOCATION_BYTES_MAX).contains(&location.len())
            && !location.contains(char::is_control)
        {
            return Ok(());
        }
        Err(format!("a location has 1 to {LOCATION_BYTES_MAX} bytes, and no control characters"))
    }
}

impl Schedule {
    /// The value of [`Self::keep`] with which no complete backup is deleted.
    pub const KEEP_ALL: u32 = u32::MAX;

    /// Whether the schedule keeps every complete backup.
    pub const fn keeps_all_backups(&self) -> bool {
        self.keep == Self::KEEP_ALL
    }

    fn root_location(&self) -> &str {
        self.to.trim_end_matches('/')
    }

    fn validate(&self) -> Result<(), String> {
        check_backup_root(&self.to)?;
        if super::without_credentials(&self.to) != self.to {
            let cause = "stores ignore a password in a URL, and status pages would show it";
            return Err(format!("{cause}: give credentials in the nodes' environment"));
        }
        if self.to.len() > SCHEDULE_LOCATION_BYTES_MAX || self.to.ends_with(char::is_whitespace) {
            return Err(format!(
                "a schedule's location has at most {SCHEDULE_LOCATION_BYTES_MAX} bytes, and ends in no space"
            ));
        }
        match self.keep_s.checked_div(self.every_s) {
            None => Err("backups are at least a second apart".to_owned()),
            Some(_) if self.keep == 0 && self.keep_s == 0 => Err("keep at least one".to_owned()),
            Some(count) if count.max(self.keep) > KEPT_BACKUPS_MAX && !self.keeps_all_backups() => {
                Err(format!(
                    "a schedule keeps at most {KEPT_BACKUPS_MAX} backups, or all, and this one would keep {}",
                    count.max(self.keep)
                ))
            }
            Some(_) => Ok(()),
        }
    }
}

/// Formats a duration for humans, such as `90 s` or `5 min`.
pub fn format_duration(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|it| seconds >= 2 * it.0).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}
