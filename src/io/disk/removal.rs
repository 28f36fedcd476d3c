//! Removes a file incrementally.
//!
//! A disk may stall all I/O while it discards freed blocks (`discard`, mount(8)). For a whole log segment that can take
//! tens of milliseconds; for one MiB it is negligible.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use sunstar_base::Micros;

use super::files::sync_directory;
use crate::system::{CancelFlag, Clock};

pub(super) const CHUNK_BYTES: u64 = 1 << 20;

/// The pause between the truncations that gradually delete a file, as a multiple of the last one's duration.
const TRUNCATE_PAUSE_FACTOR: u64 = 4;

/// Removes an unused file incrementally. After a crash, the next start removes the remainder.
///
/// # Errors
/// If the file system fails. The file may remain under a temporary name until the next start.
pub(super) fn remove_gradually(directory: &Path, name: &str, stop: &CancelFlag) -> io::Result<()> {
    // Rename first, so that recovery never finds a truncated file under its original name.
    let (path, leaving) = (directory.join(name), directory.join(format!("{name}.gone.tmp")));
    if fs::rename(&path, &leaving).is_err() {
        // Renaming can fail on a full disk, so delete the file directly.
        return fs::remove_file(&path);
    }
    sync_directory(directory)?;
    if let Err(error) = truncate_gradually(&leaving, stop) {
        tracing::debug!(name, %error, "a file that goes could not be shortened before");
    }
    fs::remove_file(&leaving)
}

/// Truncates a file by `CHUNK_BYTES` at a time, with pauses, until at most one chunk is left.
fn truncate_gradually(path: &Path, stop: &CancelFlag) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let mut length = file.metadata()?.len();
    let clock = Clock::start();
    while length > CHUNK_BYTES && !stop.is_raised() {
        // Truncate at a block boundary. Otherwise the last block would be read and rewritten.
        length = (length - 1) / CHUNK_BYTES * CHUNK_BYTES;
        let started_at = clock.now();
        file.set_len(length)?;
        let elapsed = clock.now().since(started_at);
        stop.sleep(Micros(elapsed.0 * TRUNCATE_PAUSE_FACTOR));
    }
    Ok(())
}
