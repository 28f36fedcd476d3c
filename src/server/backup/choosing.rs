//! Finds the backup that a location stands for: the one in it, or the newest sound one of the schedule that writes below it.

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_base::ClusterId;
use sunstar_cli::failure::Failure;
use sunstar_placement::{Candidates, RunName, RunQuery};

use super::arguments;
use super::progress::{date, note};
use super::reading::{self, Choice, Soundness, Unpacked};
use super::store::Store;
use super::summary::Summary;

/// Which backup was taken.
pub(super) struct Origin {
    location: String,
    /// If a schedule's location was named: its newer backups, each with the reason why it was passed over.
    passed_over: Option<Vec<(String, String)>>,
    /// Why the operator may have expected another backup.
    warning: Option<String>,
}

/// Only damage passes a backup over. A store that fails for a moment must not bring back older data.
pub(super) fn read(
    matches: &ArgMatches,
    store: &Store,
    query: RunQuery,
    scratch_max: Option<u64>,
) -> Result<(Unpacked, Origin), Failure> {
    let (choice, listing) = (arguments::choice(matches), store.list()?);
    let runs = RunName::newest_first(&listing.runs);
    let (root, source) = (store.root(), arguments::source(matches));
    if listing.parts > 0 || runs.is_empty() {
        if let Some(newest) = runs.first() {
            note(&format!(
                "warning: {store} is itself a backup, which is used; for the schedule's newest, name {}",
                newest.below(root)
            ));
        }
        let origin = Origin { location: store.to_string(), passed_over: None, warning: None };
        return origin
            .checked(Unpacked::read(store, choice, scratch_max)?, source.unwrap_or_default());
    }
    let latest = match choice {
        Choice::Newest => None,
        Choice::At(time) => Some(time),
        Choice::Number(_) => {
            return Err(Failure::usage(format!(
                "{store} holds a schedule's backups, of one cut each; name one of them, or choose with --at"
            )));
        }
    };
    let has_begun =
        |name: &&RunName| latest.is_none_or(|it| name.time <= RunName::time_of(&date(it)));
    let runs = reading::identify(store, &runs.into_iter().filter(has_begun).collect::<Vec<_>>())?;
    let query = RunQuery { source, resumed: query.resumed.filter(|_| latest.is_none()), ..query };
    let Candidates { runs, cluster, warning } = query.candidates(&runs).map_err(Failure::failed)?;
    if let Some(warning) = &warning {
        note(&format!("warning: {warning}"));
    }
    let mut passed_over = Vec::new();
    for location in runs.into_iter().map(|it| it.location.clone()) {
        let run = arguments::store(matches, &location)?;
        let failure = match Unpacked::read(&run, choice, scratch_max) {
            Ok(backup) => {
                return Origin { location, passed_over: Some(passed_over), warning }
                    .checked(backup, cluster);
            }
            Err(failure) => failure,
        };
        let why = match reading::check(&run)? {
            Soundness::Unsound(why) => why,
            Soundness::Sound { time, .. } if latest.is_some_and(|it| it < time) => {
                format!("its cut is of {}", date(time))
            }
            Soundness::Sound { .. } => return Err(failure),
        };
        note(&format!("warning: passing over {location}: {why}"));
        passed_over.push((location, why));
    }
    let whose = source.map_or(String::new(), |it| format!(" of cluster {:016x}", it.0));
    let when = latest.map_or(String::new(), |it| format!(" of {} or before", date(it)));
    Err(Failure::failed(format!(
        "the schedule in {store} has no sound backup{whose}{when}; use another location"
    )))
}

impl Origin {
    /// Whether the backup was chosen among a schedule's.
    pub(super) const fn is_scheduled(&self) -> bool {
        self.passed_over.is_some()
    }

    /// Refuses a backup without `keys` where another may have been meant. A rebuilt cluster's schedule takes such a backup
    /// before anybody has restored the old cluster's.
    pub(super) fn check_intended(&self, keys: usize) -> Result<(), Failure> {
        match &self.warning {
            Some(warning) if keys == 0 => Err(Failure::failed(format!(
                "{warning}. That backup has no keys: name a backup, or a cluster with --from-cluster"
            ))),
            _ => Ok(()),
        }
    }

    fn checked(self, backup: Unpacked, meant: ClusterId) -> Result<(Unpacked, Self), Failure> {
        let found = backup.identity.cluster;
        if meant.accepts(found) {
            return Ok((backup, self));
        }
        Err(Failure::failed(format!(
            "{} is a backup of cluster {:016x}, not {:016x}; check the location and --from-cluster",
            self.location, found.0, meant.0
        )))
    }

    /// Adds to a command's result which backup it has used.
    pub(super) fn added_to(self, Summary { text, mut json }: Summary) -> Summary {
        json["location"] = self.location.as_str().into();
        if let Some(warning) = self.warning {
            let other = json["warning"].as_str().map_or(String::new(), |it| format!(". {it}"));
            json["warning"] = format!("{warning}{other}").into();
        }
        let Some(passed_over) = self.passed_over else { return Summary { text, json } };
        let row =
            |(location, why): &(String, String)| json!({ "location": location, "reason": why });
        json["passed_over"] = passed_over.iter().map(row).collect::<Value>();
        let mut lines: Vec<_> =
            passed_over.iter().map(|it| format!("passed over {}", it.0)).collect();
        lines.extend([format!("using   {}", self.location), text]);
        Summary { text: lines.join("\n"), json }
    }
}
