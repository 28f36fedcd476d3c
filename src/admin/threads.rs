//! Spawns the threads of the administration port.

use std::io;
use std::thread::Builder;

/// Spawns a named thread. Boxing the closure avoids monomorphizing `spawn` for every caller.
pub(super) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    Builder::new().name(name.to_owned()).spawn(run).map(drop)
}
