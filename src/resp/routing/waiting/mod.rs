//! Blocking commands on keys of several groups, which is how workers listen to their queues.
//!
//! ```text
//! a look, or a try ── something is there ──▶ a try: the command without waiting ──▶ the reply
//!        │ nothing                              ▲                  │ nothing
//!        ▼                                      │                  ▼
//! a watcher in each group's lines ── a write reserves its key      the watchers have kept their places
//! ```
//!
//! Only a try produces a reply: the client's own, or another client's that it joins. So the reply is atomic, and takes the
//! keys in the order named. Under `ONCE` the same commit remembers it. The command stays in its connection's input, and
//! is re-executed after each event.

mod attempts;
mod command;
mod phases;
mod shared_pops;
mod watchers;

pub(crate) use command::BlockingCommand;
pub(crate) use watchers::{end_cross_group_wait, handle_watcher_outcome};
