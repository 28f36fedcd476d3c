//! Selects which of the backups (runs) in a schedule's location to restore or read.
//!
//! Several clusters may write there: a rebuilt one, or a staging cluster that was given production's settings. The store
//! cannot tell these cases apart, so a restore does not guess, and no reader falls back from one cluster's runs to another's.

use sunstar_base::ClusterId;

/// One scheduled backup found in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredBackup {
    /// The backup's directory or URL.
    pub location: String,
    /// The backup's ID and cluster, or `None` if they cannot be read from the store.
    pub id_and_cluster: Option<(u64, ClusterId)>,
}

/// The criteria for selecting one of a schedule's backups.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupFilter {
    /// The cluster whose backup the operator has asked for.
    pub source: Option<ClusterId>,
    /// The cluster into which the backup will be restored, or `None` if the backup is only read.
    pub target_cluster: Option<ClusterId>,
    /// The backup that an interrupted restore has chosen as the newest.
    pub resumed_backup_id: Option<u64>,
}

/// The backups that match a `BackupFilter`.
#[derive(Debug)]
pub struct BackupCandidates<'a> {
    /// The backups to try, newest first.
    pub backups: Vec<&'a StoredBackup>,
    /// The cluster that the chosen backup must belong to, or zero for any.
    pub cluster: ClusterId,
    /// A warning, if the operator may have expected a different backup.
    pub warning: Option<String>,
}

impl StoredBackup {
    /// The cluster that was backed up, if that is known.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.id_and_cluster.map(|it| it.1)
    }
}

impl BackupFilter {
    /// Selects the backups that may be restored from `runs`, the stored backups ordered newest first.
    ///
    /// # Errors
    /// If a restore would have to guess the cluster.
    pub fn restorable_backups<'a>(
        &self,
        runs: &'a [StoredBackup],
    ) -> Result<BackupCandidates<'a>, String> {
        let backups_of = |cluster: ClusterId| {
            runs.iter().filter(move |run| run.cluster().is_none_or(|it| cluster.accepts(it)))
        };
        let is_resumed = |run: &&StoredBackup| {
            run.id_and_cluster.is_some_and(|it| Some(it.0) == self.resumed_backup_id)
        };
        if let Some(run) = backups_of(self.source.unwrap_or_default()).find(is_resumed) {
            let warning = (runs.first() != Some(run)).then(|| {
                format!(
                    "the interrupted restore of {} goes on, although there are newer backups",
                    run.location
                )
            });
            return Ok(BackupCandidates { backups: vec![run], cluster: ClusterId(0), warning });
        }
        let cluster =
            self.source.or_else(|| runs.iter().find_map(StoredBackup::cluster)).unwrap_or_default();
        let warning = match describe_if_several_clusters(runs).filter(|_| self.source.is_none()) {
            Some(several) if self.target_cluster.is_some_and(|it| !it.accepts(cluster)) => {
                return Err(format!(
                    "{several}; name one of these backups, or a cluster with --from-cluster"
                ));
            }
            several => several.map(|it| format!("{it}; using cluster {:016x}", cluster.0)),
        };
        Ok(BackupCandidates { backups: backups_of(cluster).collect(), cluster, warning })
    }
}

/// Describes each cluster and its newest backup, if the backups belong to several clusters.
fn describe_if_several_clusters(runs: &[StoredBackup]) -> Option<String> {
    let (mut clusters, mut named) = (Vec::new(), Vec::new());
    for run in runs {
        if let Some(cluster) = run.cluster().filter(|it| !clusters.contains(it)) {
            clusters.push(cluster);
            named.push(format!("{:016x} (newest: {})", cluster.0, run.location));
        }
    }
    (clusters.len() > 1).then(|| {
        format!("the location holds backups of {} clusters: {}", clusters.len(), named.join(", "))
    })
}
