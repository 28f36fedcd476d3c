//! A copy of the cluster's libraries.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::loader::LoadedLibrary;
use super::program::ScriptOrFunction;
use crate::plan::ScriptSource;

/// A snapshot of the cluster's function libraries.
#[derive(Debug, Default)]
pub(crate) struct Libraries {
    /// The version of this set of function libraries, as the cluster's script registry reports it.
    pub(crate) version_tag: Vec<u8>,
    pub(crate) loaded: Vec<LoadedLibrary>,
    /// The functions of all libraries, by their names in lower case.
    pub(crate) functions: BTreeMap<Vec<u8>, ScriptOrFunction>,
}

/// The function libraries as fetched for one connection. It cannot use the core's shared copy, which a late response
/// may have replaced with an older version.
#[derive(Debug, Default)]
pub(crate) struct LibrarySnapshot {
    pub(crate) libraries: Rc<Libraries>,
    /// Whether this copy may still be used: since it was requested, the client has sent nothing and changed no library.
    pub(crate) are_current: bool,
}

impl Libraries {
    pub(crate) fn new(tag: &[u8], loaded: Vec<LoadedLibrary>) -> Self {
        let mut functions = BTreeMap::new();
        for (library, source) in &loaded {
            let source = ScriptSource::new(source);
            for it in &library.functions {
                let function_name = Some(it.name[..].into());
                let program =
                    ScriptOrFunction { source: source.clone(), function_name, flags: it.flags };
                functions.insert(it.name.as_bytes().to_ascii_lowercase(), program);
            }
        }
        Self { version_tag: tag.to_vec(), loaded, functions }
    }
}
