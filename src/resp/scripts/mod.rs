//! One core's cache of scripts and libraries. `commands` fills it from the cluster's registry.

mod cache;
mod describing;
mod libraries;
mod program;
mod state;

pub(crate) use describing::LoadedLibrary;
pub(crate) use libraries::{KnownLibraries, Libraries};
pub(crate) use program::Program;
pub(crate) use state::Scripts;
