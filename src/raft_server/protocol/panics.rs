//! Contains panics in application code.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::api::error::Reason;

/// Runs `query` and converts a panic into an error. Only for read-only code, which leaves no partial changes.
pub(crate) fn catch_panic<R>(query: impl FnOnce() -> R) -> Result<R, Reason> {
    catch_unwind(AssertUnwindSafe(query)).map_err(|panic| panic_reason(&*panic))
}

pub(crate) fn panic_reason(panic: &(dyn Any + Send)) -> Reason {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    Reason::Panicked(message.unwrap_or("without a message").to_owned())
}
