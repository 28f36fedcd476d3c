//! The collection of a running script's garbage (`vm/garbage.c`), and the limits that grow with its data.

use std::ffi::c_void;

use mlua::{Function, LightUserData, Lua, Table};

use crate::Credit;

/// The functions of `vm/garbage.c`.
pub(crate) struct Collection {
    extend: Function,
    free: Function,
    limit: Function,
}

impl Collection {
    /// From now on the state's scripts have their garbage collected.
    pub(crate) fn enable(lua: &Lua) -> mlua::Result<Self> {
        extern "C" fn pace_host(work: u64) {
            sunstar_meter::pace(work);
        }
        let functions: Table = lua.named_registry_value("collection")?;
        let function = |name: &str| functions.get::<Function>(name);
        function("enable")?.call::<()>(LightUserData(pace_host as *mut c_void))?;
        Ok(Self { extend: function("extend")?, free: function("free")?, limit: function("limit")? })
    }

    /// Raises the limits of the running script.
    pub(crate) fn extend(&self, credit: Credit) {
        self.extend.call::<()>((credit.work, credit.memory)).expect("it only adds");
    }

    /// The bytes that the last run was allowed to hold.
    pub(crate) fn limit(&self) -> usize {
        self.limit.call(()).expect("it only reads")
    }

    /// Frees what the last run has left, in slices.
    pub(crate) fn free(&self) {
        self.free.call::<()>(()).expect("it runs no finalizer");
    }
}
