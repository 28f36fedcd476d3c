//! Access control: checks the users of `sunstar_acl` against the command table.
//!
//! `permissions` defines the permissions that each command requires. `checks` enforces them for Redis clients, and `native`
//! for native clients. `discovery` lists the commands that Sentinel clients may run without permission.

mod checks;
mod discovery;
mod native;
mod permissions;

pub(crate) use checks::{AccessControl, audit_command, is_audited};
pub use native::{FrameDecision, NativeClient};
pub use permissions::has_subcommands;
pub(crate) use permissions::users_sequence;
pub(crate) use permissions::{authorize, recheck_calls};
