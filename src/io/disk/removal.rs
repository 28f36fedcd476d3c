//! How a file gives its room back: a little at a time.
//!
//! A disk that is told which blocks are free (`discard`, mount(8)) may serve nobody meanwhile. For a whole log
//! segment that can be tens of milliseconds in which nothing becomes durable; for one MiB it is hardly felt.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use sunstar_base::Micros;

use super::files::sync_directory;
use crate::system::{Clock, Flag};

/// Bytes given back at a time.
pub(super) const STEP: u64 = 1 << 20;

/// A rest is so many times as long as the step before it took.
const RESTS: u64 = 4;

/// Removes a file that nobody writes or reads. What a crash leaves of it, the next start removes.
///
/// # Errors
/// If the file system fails; then the file may be there under another name until the next start.
pub(super) fn remove_gently(directory: &Path, name: &str, stop: &Flag) -> io::Result<()> {
    // Under its own name it must not be found without its end.
    let (path, leaving) = (directory.join(name), directory.join(format!("{name}.gone.tmp")));
    if fs::rename(&path, &leaving).is_err() {
        // A full disk may have no room for a longer name.
        return fs::remove_file(&path);
    }
    sync_directory(directory)?;
    if let Err(error) = shrink(&leaving, stop) {
        tracing::debug!(name, %error, "a file that goes could not be shortened before");
    }
    fs::remove_file(&leaving)
}

/// Leaves one step of the file at most.
fn shrink(path: &Path, stop: &Flag) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let mut length = file.metadata()?.len();
    let clock = Clock::start();
    while length > STEP && !stop.is_raised() {
        // A cut within a block would have that block read, and written again with zeros at its end.
        length = (length - 1) / STEP * STEP;
        let began = clock.now();
        file.set_len(length)?;
        let took = clock.now().since(began);
        stop.rest(Micros(took.0 * RESTS));
    }
    Ok(())
}
