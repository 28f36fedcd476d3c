//! Access control: checks the users of `sunstar_acl` against the command table.
//!
//! `rights` defines the permissions that each command requires. `checks` enforces them for Redis clients, and `native`
//! for native clients. `discovery` lists the commands that Sentinel clients may run without permission.

mod checks;
mod discovery;
mod native;
mod rights;

pub(crate) use checks::{AccessControl, audit_command};
pub use native::{FrameDecision, NativeClient};
pub use rights::acl_lookup;
pub(crate) use rights::{authorize, recheck_calls};
