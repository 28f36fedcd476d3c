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
//!          (`balancer`)   (`share`)   (`reservations`)                       (`reserver`) the least of all members
//! ```
//! The replica that proposes a group's commands asks every member to reserve a size for the state, ahead of use, and
//! writes the smallest offer into each entry as its *allowance*. A command that needs more is undone and deferred. Its
//! client sends it again, and by then the members were asked for what it needs. To provide it, they reclaim other
//! groups' unused reservations. Only if a member lacks it even so is the allowance *final*, and the command refused. A
//! refusal is valid only briefly, and then the proposer asks again, so no member has to remember whom to notify when
//! memory is freed.
//!
//! The histories of feeds give way before a command is refused or a key evicted (`histories`).
//! While slots leave a full node, or are about to, commands are deferred for longer (`deferral`).
//!
//! A member that is down or silent is left out. When it meets entries that it has reserved nothing for, it applies them
//! as far as it has free memory, and *stalls* otherwise (`applying`). Copies of states have their own budget
//! (`images`). A node whose cgroup or machine runs out of memory offers less than its `--memory`, and is left behind if
//! a majority has plenty (`ram`).
//!
//! All that is about `--memory`, and counts a whole state: its *data*, and its *working memory* (`docs/memory.md`). The
//! cluster's `maxmemory` counts only data. Leaders evict keys for it, or reject writes that add data (`eviction`,
//! `eviction_poll`).
//!
//! **Invariant:** the shares of a node's cores add up to `--memory` at most, and no reservation grows beyond its core's
//! share. Nothing here is durable, and only the allowance is replicated. An idle group costs no message and no timer.
//!
//! The accounts are in `state::memory`, with the `balancer` and the members' `offers`.
//!
//! # What a full node still allows
//! - Commands that add no data may use a reserve of a sixteenth of `--memory` plus 256 KiB per group. `XREADGROUP`
//!   without `COUNT` returns as many entries as fit, outside transactions across groups.
//! - The part of a read's reply that exceeds its group's data must fit in the memory for reads, divided by the number of
//!   replicas on the node. For replies from streams, only the replicas that own slots are counted.
//! - A delete across groups briefly exceeds the limit, by its key names and about 200 bytes per slot.
//! - Memory that one group has freed on all its members is available to other groups within about 50 ms.

pub(crate) mod applying;
mod deferral;
pub(crate) mod eviction;
mod eviction_poll;
mod histories;
mod ram;
mod reservations;
mod reserver;
mod share;
pub(crate) mod shrinking;
pub(crate) mod turn;
