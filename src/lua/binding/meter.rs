//! The interpreter's thread-local meter (`vm/meter.h`).

use std::ffi::c_void;

use super::{ExitStatus, ffi};
use crate::ScriptLimitIncrease;

/// Charges the running script, which may suspend it.
///
/// # Errors
/// If the script has reached its work or memory limit.
pub(crate) fn charge_script(work: usize, memory: usize) -> Result<(), ExitStatus> {
    match ExitStatus::from_code(ffi::sandbox_spend(work, memory)) {
        ExitStatus::Returned => Ok(()),
        limit => Err(limit),
    }
}

/// Charges the running script for one table lookup step immediately, without checking its work limit.
pub(crate) fn charge_lookup() {
    ffi::sandbox_charge_lookup();
}

pub(crate) fn increase_script_limits(credit: ScriptLimitIncrease) {
    ffi::sandbox_extend(credit.extra_instructions, credit.extra_memory);
}

pub(crate) fn read_meter() -> ffi::MeterReading {
    let mut reading = ffi::MeterReading::default();
    ffi::sandbox_read_meter(&mut reading);
    reading
}

/// Runs `work`, which may pause to let other scripts run. This script's usage counters are saved across a pause.
#[inline]
pub(crate) fn run_suspendable<T>(work: impl FnOnce() -> T) -> T {
    sunstar_meter::with_pause_hook(&with_meter_saved, work)
}

fn with_meter_saved(pause: &dyn Fn()) {
    unsafe extern "C" fn invoke_closure(pause: *const c_void) {
        // SAFETY: `pause` points to the argument of `with_meter_saved`, which is still running.
        unsafe { (*pause.cast::<&dyn Fn()>())() }
    }
    // SAFETY: `invoke_closure` gets the pointer to `&dyn Fn()` that it expects, and the `pause` closure never unwinds.
    unsafe { ffi::sandbox_put_aside(invoke_closure, (&raw const pause).cast()) }
}
