//! What transactions across groups did in cluster version 4. Logs of that version replay by this code for ever.
//!
//! | Module | Needed by |
//! |---|---|
//! | `slot_locks`, `commit` | version 4 alone |
//! | `values`, `combining` | version 4; later, only a Rust client's transaction with a command on whole values of several slots |

pub(super) mod combining;
pub(super) mod commit;
pub(crate) mod slot_locks;
pub(super) mod values;
