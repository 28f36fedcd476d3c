//! Runs the top level of libraries to learn their functions: in slices, so that the core serves others meanwhile.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_lua::Library;
use sunstar_meter::{self as meter, Task, TimeSliceResult};

/// The Lua instructions in one time slice of library loading: about two milliseconds.
const INSTRUCTIONS_PER_TIME_SLICE: u64 = 400_000;

/// The cost of compiling, counted in Lua instructions: per library, and per byte of source.
const COMPILE_COST_BASE: u64 = 4_000;

const COMPILE_COST_PER_BYTE: u64 = 10;

pub(crate) type LoadedLibrary = (Rc<Library>, Rc<[u8]>);

/// Maps each function library's source code to the loaded library, or to the error from loading it.
pub(crate) type LoadResults = BTreeMap<Rc<[u8]>, Result<Rc<Library>, String>>;

/// Runs the Lua libraries of one command to discover their functions. Other commands wait until it has finished.
#[derive(Default)]
pub(crate) struct LibraryLoader {
    task: Option<Task<LoadResults>>,
    /// The result (library or error) of each function library that the most recent command had to load.
    pub(crate) results: LoadResults,
}

impl fmt::Debug for LibraryLoader {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("LibraryLoader").field("is_busy", &self.is_busy()).finish_non_exhaustive()
    }
}

impl LibraryLoader {
    pub(crate) const fn is_busy(&self) -> bool {
        self.task.is_some()
    }

    pub(crate) fn begin(&mut self, sources: Vec<Rc<[u8]>>) {
        let describe = |source: Rc<[u8]>| {
            let library = sunstar_lua::describe_library(&source).map(Rc::new);
            meter::tick(COMPILE_COST_BASE + COMPILE_COST_PER_BYTE * source.len() as u64);
            (source, library)
        };
        meter::begin_time_slice(INSTRUCTIONS_PER_TIME_SLICE);
        self.store_progress(Task::start(move || sources.into_iter().map(describe).collect()));
    }

    /// Runs one time slice of library loading, if any is in progress. Returns whether loading has just finished.
    pub(crate) fn resume(&mut self) -> bool {
        let Some(task) = self.task.take() else { return false };
        meter::begin_time_slice(INSTRUCTIONS_PER_TIME_SLICE);
        self.store_progress(task.resume());
        !self.is_busy()
    }

    fn store_progress(&mut self, progress: TimeSliceResult<LoadResults, Task<LoadResults>>) {
        match progress {
            TimeSliceResult::Done(results) => self.results = results,
            TimeSliceResult::Suspended(task) => self.task = Some(task),
        }
    }
}
