//! The scripts that this core has seen.

use std::sync::Arc;

use sunstar_base::collections::Map;
use sunstar_base::sources::Name;

use super::program::ScriptOrFunction;
use crate::plan::ScriptSource;

/// The size in bytes above which the cache is emptied. The registry still has the scripts.
const CACHE_BYTES_MAX: usize = 16 << 20;

const SCRIPT_OVERHEAD: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct ScriptCache {
    pub(crate) by_sha: Map<Name, ScriptOrFunction>,
    /// The scripts by their text, which saves `EVAL` computing the SHA-1.
    pub(crate) by_source: Map<Arc<[u8]>, ScriptOrFunction>,
    bytes: usize,
}

impl ScriptCache {
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn add(&mut self, source: &[u8]) -> Result<(), String> {
        self.insert(source).map(drop)
    }

    pub(crate) fn insert(&mut self, source: &[u8]) -> Result<ScriptOrFunction, String> {
        sunstar_lua::check_syntax(source)?;
        if self.bytes > CACHE_BYTES_MAX {
            self.clear();
        }
        let flags = sunstar_lua::flags_of(source)?;
        let program =
            ScriptOrFunction { source: ScriptSource::new(source), function_name: None, flags };
        self.bytes += source.len() + SCRIPT_OVERHEAD;
        self.by_sha.insert(program.source.hash, program.clone());
        self.by_source.insert(program.source.text.clone(), program.clone());
        Ok(program)
    }
}
