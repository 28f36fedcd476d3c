//! `<data>/skipped`: all logged commands that an operator has ever configured the node not to apply (`schema/log.md`).
//!
//! Old segments keep their entries for an unknown time, so the node must remember neither to execute nor to send them.

use std::path::Path;
use std::{fs, io};

use sunstar_reactor::CommandId;

use super::error::{DataDirError, io_error};
use super::files::{read_if_exists, replace_file};

const FILE_NAME: &str = "skipped";

/// Durably adds `given` to the logged commands that must not be applied, and returns the whole list.
pub(crate) fn merge_stored_skips(
    data_dir: &Path,
    given: &[CommandId],
) -> Result<Vec<CommandId>, DataDirError> {
    let path = data_dir.join(FILE_NAME);
    let text = read_if_exists(&path, fs::read_to_string)?.unwrap_or_default();
    let stored: Result<Vec<CommandId>, _> = text.lines().map(str::parse).collect();
    let mut all = stored.map_err(io::Error::other).map_err(io_error("make sense of", &path))?;
    let kept_count = all.len();
    for &id in given {
        all.retain(|stored| stored.without_transaction() != id.without_transaction());
        all.push(id);
    }
    if all.len() > kept_count {
        // Store each skipped command without its transaction ID, which applies only while the settings include it.
        let lines: Vec<_> =
            all.iter().map(|id| format!("{}\n", id.without_transaction())).collect();
        replace_file(data_dir, FILE_NAME, lines.concat().as_bytes())?;
    }
    Ok(all)
}
