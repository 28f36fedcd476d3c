//! Keeps a panic in the application's code from ending more than it must.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::api::error::Reason;

/// Runs code that only reads a state machine, so that a panic leaves nothing half changed.
pub(crate) fn isolate<R>(query: impl FnOnce() -> R) -> Result<R, Reason> {
    catch_unwind(AssertUnwindSafe(query)).map_err(|panic| reason_of(&*panic))
}

pub(crate) fn reason_of(panic: &(dyn Any + Send)) -> Reason {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    Reason::Panicked(message.unwrap_or("without a message").to_owned())
}
