//! A script or a function.

use std::rc::Rc;

use sunstar_lua::Flags;

use crate::plan::ScriptSource;

/// A script, or a function of a library, that a client can call.
#[derive(Clone, Debug)]
pub(crate) struct ScriptOrFunction {
    pub(crate) source: Rc<ScriptSource>,
    /// The function's name, if `source` is a library.
    pub(crate) function_name: Option<Rc<str>>,
    pub(crate) flags: Flags,
}
