//! Membership changes (Raft, section 6). `reconfiguration` is joint consensus, on which the other changes build.

mod queries;
mod reconfiguration;
mod replacement;
mod staging;
