//! What transactions across groups did in cluster version 4. Logs of that version replay by this code for ever.
//!
//! | Module | Needed by |
//! |---|---|
//! | `slot_locks`, `commit` | version 4 alone |
//! | `values`, `combining` | version 4; later, only a Rust client's transaction with a command on whole values of several slots |

pub(crate) mod claims;
pub(super) mod guests;
pub(super) mod values;
