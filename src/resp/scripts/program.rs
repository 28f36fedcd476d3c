//! A script or a function.

use std::rc::Rc;

use sunstar_lua::Flags;

use crate::plan::Source;

/// Something to run.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) source: Rc<Source>,
    /// Of a library.
    pub(crate) function: Option<Rc<str>>,
    pub(crate) flags: Flags,
}
