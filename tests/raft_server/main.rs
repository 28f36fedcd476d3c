//! Tests the Raft server the way a reader of `docs/raft.md` uses it.
//!
//! - `counter`: the example's arguments, commands and errors.
//! - `faults`: the example under kills, pauses, wiped disks and a change of members, with its history checked.
//! - `page`: the manual's own code, on real disks and sockets.
//! - `dependencies`: what the reader has to build.
//!
//! `cluster` runs the example's processes, and `clients` records what they answer.

mod clients;
mod cluster;
mod counter;
mod dependencies;
mod faults;
mod page;
