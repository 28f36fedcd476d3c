//! Who may run which command. The users are `sunstar_acl`'s; here they meet the table of commands.
//!
//! | file | job |
//! |---|---|
//! | `rights` | what each command demands of a user |
//! | `checks` | logs Redis clients in, and checks their commands |
//! | `native` | checks native clients' frames as the Redis commands that do the same |
//! | `commands`, `log` | `ACL` |

mod checks;
mod commands;
mod log;
mod native;
mod rights;

pub(super) use checks::Access;
pub(super) use commands::ACL;
pub use native::{NativeClient, Screened};
pub use rights::catalogue;
pub(super) use rights::grants_of;
