//! Lists a schedule's backups from its location alone, for when the cluster and its list are gone.

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;
use sunstar_cli::table::aligned;
use sunstar_placement::RunName;

use super::arguments;
use super::progress::size;
use super::summary::Summary;

/// Reads no part, so a backup that it lists may be unfinished or damaged.
pub(super) fn list(matches: &ArgMatches) -> Result<Summary, Failure> {
    let store = arguments::store(matches, arguments::location(matches))?;
    let listing = store.list()?;
    if listing.runs.is_empty() {
        return Err(Failure::failed(if listing.parts > 0 {
            format!("{store} is a single backup; `sunstar inspect backup` shows it")
        } else {
            format!("{store} holds no backups of a schedule; check the location")
        }));
    }
    let mut rows = vec![["BEGUN", "SIZE", "LOCATION"].map(str::to_owned).to_vec()];
    let mut backups = Vec::<Value>::new();
    for run in RunName::newest_first(&listing.runs) {
        let (begun, location) = (run.date(), run.below(store.root()));
        let bytes = arguments::size_at(matches, &location)?;
        backups.push(json!({ "location": location, "begun": begun, "bytes": bytes }));
        rows.push(vec![begun, size(bytes), location]);
    }
    Ok(Summary { text: aligned(&rows).trim_end().to_owned(), json: json!({ "backups": backups }) })
}
