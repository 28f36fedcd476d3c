//! `<data>/skipped`: every logged command that an operator has ever told this node to skip (`schema/log.md`).
//!
//! Such a command may stay in the log indefinitely, so the node must remember never to execute or replicate it.

use std::path::Path;
use std::{fs, io};

use sunstar_reactor::LoggedCommandId;

use super::error::{DataDirError, io_error};
use super::files::{read_if_exists, replace_file};

const FILE_NAME: &str = "skipped";

/// Durably adds `given` to the logged commands that must not be applied, and returns the whole list.
pub(crate) fn persist_skipped_commands(
    data_dir: &Path,
    given: &[LoggedCommandId],
) -> Result<Vec<LoggedCommandId>, DataDirError> {
    let path = data_dir.join(FILE_NAME);
    let text = read_if_exists(&path, fs::read_to_string)?.unwrap_or_default();
    let stored: Result<Vec<LoggedCommandId>, _> = text.lines().map(str::parse).collect();
    let mut all = stored.map_err(io::Error::other).map_err(io_error("make sense of", &path))?;
    let kept_count = all.len();
    for &id in given {
        all.retain(|stored| stored.without_transaction() != id.without_transaction());
        all.push(id);
    }
    if all.len() > kept_count {
        // Do not store the transaction IDs: a whole transaction is skipped only while the node's settings name it.
        let lines: Vec<_> =
            all.iter().map(|id| format!("{}\n", id.without_transaction())).collect();
        replace_file(data_dir, FILE_NAME, lines.concat().as_bytes())?;
    }
    Ok(all)
}
