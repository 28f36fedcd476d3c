//! A script or a function.

use std::rc::Rc;

use sunstar_base::sources::Name;
use sunstar_lua::Flags;

/// Something to run.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) source: Rc<[u8]>,
    /// Of the source.
    pub(crate) name: Name,
    /// Of a library.
    pub(crate) function: Option<Rc<str>>,
    pub(crate) flags: Flags,
}
