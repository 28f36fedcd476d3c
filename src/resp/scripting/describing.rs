//! Runs the top level of libraries to learn their functions: in slices, so that the core serves others meanwhile.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_lua::Library;
use sunstar_meter::{self as meter, Progress, Task};

use super::Halt;
use crate::connection::Connection;
use crate::gateway::Gateway;

/// Instructions of one slice: about two milliseconds.
const SLICE_WORK: u64 = 400_000;

/// Instructions that compiling takes, for a library and for each of its bytes.
const LIBRARY_WORK: u64 = 4_000;
const BYTE_WORK: u64 = 10;

/// A library and its source.
pub(super) type Described = (Rc<Library>, Rc<[u8]>);

/// By source.
type Results = BTreeMap<Rc<[u8]>, Result<Rc<Library>, String>>;

/// The libraries of one command at a time.
#[derive(Default)]
pub(crate) struct Describing {
    task: Option<Task<Results>>,
    /// Of the last command that named a new source.
    results: Results,
}

impl fmt::Debug for Describing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Describing").field("is_busy", &self.is_busy()).finish_non_exhaustive()
    }
}

impl Describing {
    /// Whether a slice is to be run.
    pub(crate) const fn is_busy(&self) -> bool {
        self.task.is_some()
    }

    fn begin(&mut self, sources: Vec<Rc<[u8]>>) {
        let describe = |source: Rc<[u8]>| {
            let library = sunstar_lua::describe(&source).map(Rc::new);
            meter::pace(LIBRARY_WORK + BYTE_WORK * source.len() as u64);
            (source, library)
        };
        meter::begin_slice(SLICE_WORK);
        self.take(Task::start(move || sources.into_iter().map(describe).collect()));
    }

    fn take(&mut self, progress: Progress<Results, Task<Results>>) {
        match progress {
            Progress::Done(results) => self.results = results,
            Progress::Suspended(task) => self.task = Some(task),
        }
    }
}

impl Gateway {
    /// The libraries of these sources, or the error of the first that is none. Those of this core's copy are not run again.
    pub(super) fn describe(
        &mut self,
        state: &mut Connection,
        sources: &[&[u8]],
    ) -> Result<Vec<Described>, Halt> {
        let libraries = self.scripting.libraries.clone();
        let known: BTreeMap<&[u8], _> = libraries.all().iter().map(|it| (&it.1[..], it)).collect();
        let new = || sources.iter().copied().filter(|source| !known.contains_key(source));
        let describing = &mut self.scripting.describing;
        if new().any(|source| !describing.results.contains_key(source)) {
            if !describing.is_busy() {
                describing.begin(new().map(Rc::from).collect());
            }
            if describing.is_busy() {
                self.postpone(state);
                return Err(Halt::Wait);
            }
        }
        let described = |source: &&[u8]| {
            if let Some(&known) = known.get(source) {
                return Ok(known.clone());
            }
            let (source, library) = describing.results.get_key_value(*source).expect("it ran");
            Ok((library.clone()?, source.clone()))
        };
        sources.iter().map(described).collect()
    }

    /// Runs a slice, if libraries are being described.
    pub(crate) fn resume_describing(&mut self) {
        let describing = &mut self.scripting.describing;
        let Some(task) = describing.task.take() else { return };
        meter::begin_slice(SLICE_WORK);
        describing.take(task.resume());
        if !describing.is_busy() {
            self.release_postponed();
        }
    }
}
