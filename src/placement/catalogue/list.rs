//! The list of backups and their schedule, as the shard master keeps them.

use serde::{Deserialize, Serialize};
use sunstar_base::{ClusterVersion, NodeId};

use super::location::{check_root, has_ignored_suffix};

/// Backups that are listed, at most.
pub const BACKUPS_MAX: usize = 1_000;

/// The most backups that a schedule keeps by number or span, and that are listed of one that keeps all.
pub(super) const KEPT_MAX: u32 = 500;

/// Bytes of a location, at most.
const LOCATION_MAX: usize = 1_024;

/// Bytes of a schedule's location, at most, which leaves room for the name of a run.
const ROOT_MAX: usize = LOCATION_MAX - 64;

/// A command that follows the cluster says so several times within this span.
const FOLLOWER_SILENCE_MS: u64 = 30_000;

/// The shard master's list of backups. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Catalogue {
    /// None: the cluster takes no backups by itself.
    pub schedule: Option<Schedule>,
    /// When the schedule was first set, if its period or retention was changed since. Earlier backups are not its own.
    pub began_ms: Option<u64>,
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
    /// How many of the newest stay, or [`Self::KEEP_ALL`].
    pub keep: u32,
    /// All that are younger than this stay too.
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
    /// The moment of its newest cut; none while it has none, and once it is discarded.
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
    /// See [`Catalogue::began_ms`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began_ms: Option<u64>,
    /// The moment of the newest cut of any backup.
    pub newest_ms: Option<u64>,
    /// Why newer ones are missing.
    pub troubles: Vec<String>,
}

impl Catalogue {
    /// Returns whether anything has changed. `now_ms`: the time in the log.
    pub(crate) fn apply(
        &mut self,
        change: &CatalogueChange,
        now_ms: u64,
        version: ClusterVersion,
    ) -> bool {
        if version.rules().guards_backups() && !self.admits(change) {
            return false;
        }
        let before = self.clone();
        match change {
            CatalogueChange::Schedule(schedule) => {
                let goes_on = |it: &&Schedule| {
                    version.rules().guards_backups()
                        && schedule.as_ref().is_some_and(|new| new.root() == it.root())
                };
                let continued = self.schedule.as_ref().filter(goes_on);
                self.began_ms = continued.map(|it| self.began_ms.unwrap_or(it.since_ms));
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

    /// When the schedule last had success, or was set.
    pub(crate) fn last_success_ms(&self) -> u64 {
        let since_ms = self.schedule.as_ref().map_or(0, |it| it.since_ms);
        self.complete_runs().next().map_or(0, |it| it.noted_ms).max(since_ms)
    }

    /// Where a backup is to be taken now. A new schedule is tried at once, so that its mistakes show.
    pub(crate) fn due(&self, now_ms: u64) -> Option<&str> {
        let schedule = self.schedule.as_ref()?;
        let period = |ms: u64| ms / 1_000 / u64::from(schedule.every_s.max(1));
        let is_current = |it: &BackupEntry| {
            it.is_verified()
                && it.begun_ms >= schedule.since_ms
                && period(it.begun_ms) >= period(now_ms)
        };
        (!self.complete_runs().next().is_some_and(is_current)).then_some(&schedule.to)
    }

    /// Checks that a schedule's backups would not lie in another backup, which would hide them or be deleted around them.
    ///
    /// # Errors
    /// Names that backup.
    pub fn check_apart(&self, schedule: &Schedule) -> Result<(), String> {
        let holds_it = |it: &&BackupEntry| match schedule.root().strip_prefix(&it.location) {
            Some(rest) => rest.is_empty() || it.node.is_some() && rest.starts_with('/'),
            None => false,
        };
        let is_new = self.schedule.as_ref().is_none_or(|it| it.root() != schedule.root());
        self.backups.iter().find(holds_it).filter(|_| is_new).map_or(Ok(()), |it| {
            Err(format!("{} is a backup: give the schedule a location of its own", it.location))
        })
    }

    /// `failure`: that of the schedule's last attempt.
    pub(crate) fn status(&self, failure: Option<String>, now_ms: u64) -> BackupStatus {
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
        let is_credible =
            |it: &&BackupEntry| it.node.is_none() || !has_ignored_suffix(&it.location);
        BackupStatus {
            schedule: self.schedule.clone(),
            began_ms: self.began_ms,
            newest_ms: self.backups.iter().filter(is_credible).filter_map(|it| it.cut_ms).max(),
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
    /// The value of [`Self::keep`] with which no complete backup is deleted.
    pub const KEEP_ALL: u32 = u32::MAX;

    /// Whether it deletes no complete backup.
    pub const fn keeps_all(&self) -> bool {
        self.keep == Self::KEEP_ALL
    }

    fn root(&self) -> &str {
        self.to.trim_end_matches('/')
    }

    fn check(&self) -> Result<(), String> {
        check_root(&self.to)?;
        if self.to.len() > ROOT_MAX || self.to.ends_with(char::is_whitespace) {
            return Err(format!(
                "a schedule's location has at most {ROOT_MAX} bytes, and ends in no space"
            ));
        }
        match self.keep_s.checked_div(self.every_s) {
            None => Err("backups are at least a second apart".to_owned()),
            Some(_) if self.keep == 0 && self.keep_s == 0 => Err("keep at least one".to_owned()),
            Some(count) if count.max(self.keep) > KEPT_MAX && !self.keeps_all() => Err(format!(
                "a schedule keeps at most {KEPT_MAX} backups, or all, and this one would keep {}",
                count.max(self.keep)
            )),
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
