//! A helper that spawns named threads.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Spawns a named thread. Boxing the closure avoids monomorphizing `spawn` for every caller.
pub(crate) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    Builder::new().name(name.to_owned()).spawn(run)
}
