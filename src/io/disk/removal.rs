//! Removes a file a little at a time.
//!
//! A disk that is told which blocks are free (`discard`, mount(8)) may serve nobody meanwhile. For a whole log
//! segment that can be tens of milliseconds in which nothing becomes durable; for one MiB it is hardly felt.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use sunstar_base::Micros;

use super::files::sync_directory;
use crate::system::{Clock, Flag};

/// Bytes that one step cuts off a file.
pub(super) const STEP: u64 = 1 << 20;

/// The rest after each step, as a multiple of the time that the step took.
const RESTS: u64 = 4;

/// Removes a file that is not in use. The next start removes what a crash leaves of it.
///
/// # Errors
/// If the file system fails; then the file may be there under another name until the next start.
pub(super) fn remove_gently(directory: &Path, name: &str, stop: &Flag) -> io::Result<()> {
    // A shortened file must never be found under its own name.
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

/// Shortens a file step by step, until at most one step is left.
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
