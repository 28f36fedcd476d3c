//! Starting the port's threads.

use std::io;
use std::thread::Builder;

/// Starts a named thread. The box lets all callers share one copy of the standard library's code for that.
pub(super) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    Builder::new().name(name.to_owned()).spawn(run).map(drop)
}
