//! The interpreter's meter (`vm/meter.h`), which belongs to the thread.

use std::ffi::c_void;

use super::{Ending, ffi};
use crate::Credit;

/// Charges the running script, which may suspend it.
///
/// # Errors
/// The limit that it has reached.
pub(crate) fn spend(work: usize, memory: usize) -> Result<(), Ending> {
    match Ending::of(ffi::sandbox_spend(work, memory)) {
        Ending::Returned => Ok(()),
        limit => Err(limit),
    }
}

/// Charges one step of a lookup, at once and without looking at the limit.
pub(crate) fn charge_lookup() {
    ffi::sandbox_charge_lookup();
}

/// Raises the limits of the running script.
pub(crate) fn extend(credit: Credit) {
    ffi::sandbox_extend(credit.work, credit.memory);
}

pub(crate) fn read() -> ffi::Reading {
    let mut reading = ffi::Reading::default();
    ffi::sandbox_read_meter(&mut reading);
    reading
}

/// Runs a native's `work`, which may be suspended. Other scripts then use the thread's meter, so it is put aside.
#[inline]
pub(crate) fn allow_pauses<T>(work: impl FnOnce() -> T) -> T {
    sunstar_meter::around_pauses(&put_aside, work)
}

fn put_aside(pause: &dyn Fn()) {
    unsafe extern "C" fn call(pause: *const c_void) {
        // SAFETY: it points to the argument of `put_aside`, which is still running.
        unsafe { (*pause.cast::<&dyn Fn()>())() }
    }
    // SAFETY: `call` gets the pointer that it expects. A pause never unwinds.
    unsafe { ffi::sandbox_put_aside(call, (&raw const pause).cast()) }
}
