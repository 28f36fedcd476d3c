//! Resolves a location to a backup: the one stored there, or the newest valid scheduled backup below it.
//!
//! The commands name the backup that they use, and each newer one that is unfinished or damaged (`location` and
//! `passed_over` in JSON). They never fall back from one cluster's backups to another's. If several clusters have
//! written to the location, a restore refuses, unless the newest backup is the target's own and has keys. Then it
//! warns, as the other commands always do.

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_base::ClusterId;
use sunstar_cli::failure::Failure;
use sunstar_placement::{BackupCandidates, BackupFilter, BackupName};

use super::arguments;
use super::progress::{format_time, log};
use super::reading::{self, BackupValidity, RestorePointSelector, VerifiedBackup};
use super::store::Store;
use super::summary::Summary;

pub(super) struct SelectedBackup {
    location: String,
    /// The newer backups that were skipped, each with the reason. `None` unless the location holds scheduled backups.
    skipped_backups: Option<Vec<(String, String)>>,
    /// A warning that this may not be the backup that the operator meant.
    warning: Option<String>,
}

/// Selects and reads a backup, skipping damaged ones. Store and key errors are fatal, or they could select older data.
pub(super) fn select_backup(
    matches: &ArgMatches,
    store: &Store,
    query: BackupFilter,
    scratch_max: Option<u64>,
) -> Result<(VerifiedBackup, SelectedBackup), Failure> {
    let (choice, listing) = (arguments::restore_point_choice(matches), store.list()?);
    let runs = BackupName::sort_newest_first(&listing.backups);
    let (root, source) = (store.base_location(), arguments::source_cluster(matches));
    if listing.expected_file_count > 0 || runs.is_empty() {
        if let Some(newest) = runs.first() {
            log(&format!(
                "warning: {store} is itself a backup, which is used; for the schedule's newest, name {}",
                newest.path_in(root)
            ));
        }
        let origin =
            SelectedBackup { location: store.to_string(), skipped_backups: None, warning: None };
        return origin.check_source_cluster(
            VerifiedBackup::read(store, choice, scratch_max)?,
            source.unwrap_or_default(),
        );
    }
    let latest = match choice {
        RestorePointSelector::Newest => None,
        RestorePointSelector::AtOrBefore(time) => Some(time),
        RestorePointSelector::Number(_) => {
            return Err(Failure::usage(format!(
                "{store} holds a schedule's backups, of one cut each; name one of them, or choose with --at"
            )));
        }
    };
    let has_begun = |name: &&BackupName| {
        latest.is_none_or(|it| name.time <= BackupName::format_time(&format_time(it)))
    };
    let runs =
        reading::read_backup_ids(store, &runs.into_iter().filter(has_begun).collect::<Vec<_>>())?;
    let runs: Vec<_> = runs.into_iter().map(|(run, _)| run).collect();
    let resumed_backup_id = query.resumed_backup_id.filter(|_| latest.is_none());
    let query = BackupFilter { source, resumed_backup_id, ..query };
    let BackupCandidates { backups: runs, cluster, warning } =
        query.restorable_backups(&runs).map_err(Failure::general)?;
    if let Some(warning) = &warning {
        log(&format!("warning: {warning}"));
    }
    let mut skipped = Vec::new();
    for location in runs.into_iter().map(|it| it.location.clone()) {
        let run = arguments::open_store(matches, &location)?.with_keyring(store.keyring.clone());
        let failure = match VerifiedBackup::read(&run, choice, scratch_max) {
            Ok(backup) => {
                return SelectedBackup { location, skipped_backups: Some(skipped), warning }
                    .check_source_cluster(backup, cluster);
            }
            Err(failure) => failure,
        };
        let reason = match reading::verify_backup(&run)? {
            BackupValidity::Invalid(reason) => reason,
            BackupValidity::Valid { time, .. } if latest.is_some_and(|it| it < time) => {
                format!("its cut is of {}", format_time(time))
            }
            BackupValidity::Valid { .. } => return Err(failure),
        };
        log(&format!("warning: passing over {location}: {reason}"));
        skipped.push((location, reason));
    }
    let cluster_note = source.map_or(String::new(), |it| format!(" of cluster {:016x}", it.0));
    let time_note = latest.map_or(String::new(), |it| format!(" of {} or before", format_time(it)));
    Err(Failure::general(format!(
        "the schedule in {store} has no sound backup{cluster_note}{time_note}; use another location"
    )))
}

impl SelectedBackup {
    /// Returns whether this backup was picked from a location of scheduled backups, rather than named directly.
    pub(super) const fn is_scheduled(&self) -> bool {
        self.skipped_backups.is_some()
    }

    /// Rejects a backup without keys if the operator may have meant another one. After a cluster is rebuilt, the newest
    /// scheduled backup may be of the new, still empty cluster instead of the old one.
    pub(super) fn reject_ambiguous_empty(&self, keys: usize) -> Result<(), Failure> {
        match &self.warning {
            Some(warning) if keys == 0 => Err(Failure::general(format!(
                "{warning}. That backup has no keys: name a backup, or a cluster with --from-cluster"
            ))),
            _ => Ok(()),
        }
    }

    fn check_source_cluster(
        self,
        backup: VerifiedBackup,
        expected: ClusterId,
    ) -> Result<(VerifiedBackup, Self), Failure> {
        let found = backup.identity.cluster;
        if expected.accepts(found) {
            return Ok((backup, self));
        }
        Err(Failure::general(format!(
            "{} is a backup of cluster {:016x}, not {:016x}; check the location and --from-cluster",
            self.location, found.0, expected.0
        )))
    }

    /// Adds the selected backup's location to a command's summary.
    pub(super) fn add_to_summary(self, Summary { text, mut json }: Summary) -> Summary {
        json["location"] = self.location.as_str().into();
        if let Some(warning) = self.warning {
            let other = json["warning"].as_str().map_or(String::new(), |it| format!(". {it}"));
            json["warning"] = format!("{warning}{other}").into();
        }
        let Some(skipped) = self.skipped_backups else { return Summary { text, json } };
        let row =
            |(location, why): &(String, String)| json!({ "location": location, "reason": why });
        json["passed_over"] = skipped.iter().map(row).collect::<Value>();
        let mut lines: Vec<_> = skipped.iter().map(|it| format!("passed over {}", it.0)).collect();
        lines.extend([format!("using   {}", self.location), text]);
        Summary { text: lines.join("\n"), json }
    }
}
