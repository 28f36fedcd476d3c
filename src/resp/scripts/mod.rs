//! One core's cache of scripts and libraries. `commands` fills it from the cluster's registry.

mod cache;
mod libraries;
mod loader;
mod program;
mod state;

pub(crate) use libraries::{Libraries, LibrarySnapshot};
pub(crate) use loader::LoadedLibrary;
pub(crate) use program::ScriptOrFunction;
pub(crate) use state::Scripts;
