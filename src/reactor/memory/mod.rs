//! How the node's memory is divided: among its cores, their groups, and the entries in those
//! groups' logs.
//!
//! # The problem
//! Replicas must refuse the same commands, yet each node has its own `--memory`, shared by groups whose leaders do not
//! know of each other. And what is committed cannot be refused any more.
//!
//! # The model
//! ```text
//!  --memory ──rounds──▶ a core's share ──requests──▶ a replica's reservation ──offers──▶ the entry's allowance
//!            (`bank`)     (`share`)   (`reservations`)                       (`asking`)   the least of all members
//! ```
//! The replica that proposes a group's commands asks every member to reserve a size for the state,
//! ahead of use, and writes the least of their offers into each entry. A command that needs more is
//! undone and put off. Its client sends it again, and by then the members were asked for what it
//! needs. For that they take back what other groups have reserved and do not use. Only if a member
//! lacks it even so is the allowance *final*, and the command refused. A refusal stands for a
//! moment, and then the proposer asks again, so no member has to remember whom to tell of memory
//! that became free.
//!
//! While slots leave a full node, or are about to, commands are put off for longer (`relief`).
//!
//! A member that is down or silent is left out. When it meets entries that it has reserved nothing for, it applies them as
//! far as it has room, and *stalls* otherwise (`applying`). Copies of states have room of their own (`images`).
//!
//! All that is about `--memory`, and counts a whole state: its *data*, and its *working memory* (`docs/memory.md`). The
//! cluster's `maxmemory` counts only data. Leaders evict keys for it, or refuse what brings more (`evicting`, `surveying`).
//!
//! **Invariant:** the shares of a node's cores add up to `--memory` at most, and no reservation grows beyond its core's
//! share. Nothing here is durable, and only the allowance is replicated. An idle group costs no message and no timer.
//!
//! The accounts are in `state::memory`, with the `bank` and the members' `offers`.

pub(crate) mod applying;
mod asking;
pub(crate) mod evicting;
mod relief;
mod reservations;
mod share;
pub(crate) mod shrinking;
mod surveying;
pub(crate) mod turn;
