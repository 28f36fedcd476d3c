//! Who may run which command. The users are `sunstar_acl`'s; here they meet the table of commands.
//!
//! `rights` says what each command demands of a user. `checks` applies that to Redis clients, and `native` to the frames of
//! native clients. `discovery` says what clients of Sentinel may do without a right.

mod checks;
mod discovery;
mod native;
mod rights;

pub(crate) use checks::{Access, audit};
pub use native::{NativeClient, Screened};
pub use rights::catalogue;
pub(crate) use rights::{check, check_again};
