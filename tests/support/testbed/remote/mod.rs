//! The modules of the program `sunstar-testbed`; the library has none of them.

mod conditions;
mod request;
mod session;

pub(crate) use request::Request;
pub(crate) use session::Session;

/// The script gets an error as text, and the session goes on.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
