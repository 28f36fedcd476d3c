//! Lists scheduled backups directly from their storage, for when the cluster and its backup list are lost.

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;
use sunstar_cli::table::render;
use sunstar_placement::BackupName;

use super::progress::format_size;
use super::summary::Summary;
use super::{arguments, reading};

/// Lists the scheduled backups at a location. Reads only each one's first file, so some may be unfinished or damaged.
pub(super) fn list(matches: &ArgMatches) -> Result<Summary, Failure> {
    let store = arguments::open_store(matches, &arguments::backup_location(matches))?;
    let listing = store.list()?;
    if listing.backups.is_empty() {
        return Err(Failure::general(if listing.expected_file_count > 0 {
            format!("{store} is a single backup; `sunstar inspect backup` shows it")
        } else {
            format!("{store} holds no backups of a schedule; {}", reading::LOCATION_ADVICE)
        }));
    }
    let mut rows = vec![["BEGUN", "SIZE", "LOCATION"].map(str::to_owned).to_vec()];
    let mut backups = Vec::<Value>::new();
    let runs = BackupName::sort_newest_first(&listing.backups);
    let stored = reading::read_backup_ids(&store, &runs)?;
    let clusters: Vec<_> =
        stored.iter().map(|(run, _)| run.cluster().map(|it| format!("{:016x}", it.0))).collect();
    let key_ids: Vec<_> = stored.iter().map(|(_, id)| id.map(|it| it.to_string())).collect();
    for ((run, cluster), key_id) in runs.iter().zip(&clusters).zip(&key_ids) {
        let (begun, location) = (run.rfc3339_time(), run.path_in(store.base_location()));
        let bytes = arguments::backup_size_bytes(matches, &location)?;
        backups.push(
            json!({ "location": location, "begun": begun, "bytes": bytes, "cluster": cluster, "key_id": key_id }),
        );
        rows.push(vec![begun, format_size(bytes), location]);
    }
    let mut add_column = |title, cells: &[Option<String>], absent| {
        let cells = cells.iter().map(|it| it.as_deref().unwrap_or(absent));
        for (row, cell) in rows.iter_mut().zip([title].into_iter().chain(cells)) {
            row.insert(2, cell.to_owned());
        }
    };
    if key_ids.iter().any(Option::is_some) {
        add_column("KEY", &key_ids, "-");
    }
    if clusters.iter().flatten().min() != clusters.iter().flatten().max() {
        add_column("CLUSTER", &clusters, "unknown");
    }
    Ok(Summary { text: render(&rows).trim_end().to_owned(), json: json!({ "backups": backups }) })
}
