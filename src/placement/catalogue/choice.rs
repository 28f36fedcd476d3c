//! Which of the runs in a schedule's location a reader may take.
//!
//! Several clusters may write there: a rebuilt one, or a staging cluster that was given production's settings. The store
//! cannot tell these cases apart, so a restore does not guess, and no reader falls back from one cluster's runs to another's.

use sunstar_base::ClusterId;

/// A run in a schedule's location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRun {
    /// The run's own location.
    pub location: String,
    /// The backup's ID and its cluster, unless its first part cannot be read.
    pub identity: Option<(u64, ClusterId)>,
}

/// What a reader of a schedule's location is after.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunQuery {
    /// The cluster whose backup the operator has asked for.
    pub source: Option<ClusterId>,
    /// The cluster that is restored into; `None` for a reader that changes nothing.
    pub target: Option<ClusterId>,
    /// The backup that an interrupted restore has chosen as the newest.
    pub resumed: Option<u64>,
}

/// The runs that a reader may take.
#[derive(Debug)]
pub struct Candidates<'a> {
    /// The runs to try, newest first.
    pub runs: Vec<&'a StoredRun>,
    /// The cluster that the chosen run must turn out to be of, or zero for any.
    pub cluster: ClusterId,
    /// Why the operator may have expected another backup.
    pub warning: Option<String>,
}

impl StoredRun {
    /// The cluster that was backed up, if that is known.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.map(|it| it.1)
    }
}

impl RunQuery {
    /// Chooses among `runs`, which are ordered newest first.
    ///
    /// # Errors
    /// If a restore would have to guess the cluster.
    pub fn candidates<'a>(&self, runs: &'a [StoredRun]) -> Result<Candidates<'a>, String> {
        let of = |cluster: ClusterId| {
            runs.iter().filter(move |run| run.cluster().is_none_or(|it| cluster.accepts(it)))
        };
        let is_resumed =
            |run: &&StoredRun| run.identity.is_some_and(|it| Some(it.0) == self.resumed);
        if let Some(run) = of(self.source.unwrap_or_default()).find(is_resumed) {
            let warning = (runs.first() != Some(run)).then(|| {
                format!(
                    "the interrupted restore of {} goes on, although there are newer backups",
                    run.location
                )
            });
            return Ok(Candidates { runs: vec![run], cluster: ClusterId(0), warning });
        }
        let cluster =
            self.source.or_else(|| runs.iter().find_map(StoredRun::cluster)).unwrap_or_default();
        let warning = match several_clusters(runs).filter(|_| self.source.is_none()) {
            Some(several) if self.target.is_some_and(|it| !it.accepts(cluster)) => {
                return Err(format!(
                    "{several}; name one of these backups, or a cluster with --from-cluster"
                ));
            }
            several => several.map(|it| format!("{it}; using cluster {:016x}", cluster.0)),
        };
        Ok(Candidates { runs: of(cluster).collect(), cluster, warning })
    }
}

/// Names each cluster and its newest run, if there are several.
fn several_clusters(runs: &[StoredRun]) -> Option<String> {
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
