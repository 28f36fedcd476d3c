//! Ties a script to the meter of its call, which suspends it between slices and may stop it.
//!
//! The interpreter counts in variables of the thread, which other scripts use while this one is suspended. So they are
//! put aside for each pause: by `report` in `vm/sandbox.c` for Lua's own work, and here for that of a command.

use std::ffi::{c_int, c_void};

use mlua::{Function, LightUserData, Lua, LuaString, Table};
use sunstar_meter as meter;

/// The functions of `vm/sandbox.c` that put the interpreter's counts aside and take them back.
pub(crate) struct Suspension {
    put_aside: Function,
    take_back: Function,
}

impl Suspension {
    pub(crate) fn new(lua: &Lua) -> mlua::Result<Self> {
        extern "C" fn charge_host(work: u64) -> c_int {
            meter::charge(work);
            meter::is_exhausted().into()
        }
        let functions: Table = lua.named_registry_value("suspension")?;
        let set_host: Function = functions.get("set_host")?;
        set_host.call::<()>(LightUserData(charge_host as *mut c_void))?;
        Ok(Self { put_aside: functions.get("put_aside")?, take_back: functions.get("take_back")? })
    }

    /// Runs a native's `work`, which may be suspended.
    pub(crate) fn allow<T>(&self, work: impl FnOnce() -> T) -> T {
        let keep = |pause: &dyn Fn()| {
            let script: LuaString = self.put_aside.call(()).expect("it only copies");
            pause();
            self.take_back.call::<()>(script).expect("it only copies");
        };
        meter::around_pauses(&keep, work)
    }
}
