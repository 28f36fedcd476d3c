//! The keys and values of one group's replica, in memory. It knows no command: `sunstar-kv` builds those on it.
//!
//! ```text
//! SlotTables ─┬ Page ── Table ── Entry ─┬ short string or small collection, in the entry's own bytes
//!             │ (Rc)    (Rc)            └ LongString or large Collection, shared block by block
//!             ├ Ownership               which slots are served, frozen or arriving
//!             └ indexes, journal        data derived from the entries; the undo log
//! ```
//!
//! | To | Use |
//! |---|---|
//! | Set the version and the time for subsequent operations | [`SlotTables::set_log_context`](slots::SlotTables::set_log_context) |
//! | Read a key | [`SlotTables::live_entry`](slots::SlotTables::live_entry), which gives an [`Entry`](table::Entry) |
//! | Change a key | [`SlotTables::live_key_cursor`](slots::SlotTables::live_key_cursor), which gives a [`KeyCursor`](slots::KeyCursor) |
//! | Undo changes | [`SlotTables::begin_journal`](slots::SlotTables::begin_journal), then `commit_journal` or `undo_journal` |
//! | Learn what has changed | [`effects`] |
//! | Read a feed | [`SlotTables::feed_history`](slots::SlotTables::feed_history) |
//! | Take a snapshot | [`SlotTables::snapshot_pages`](slots::SlotTables::snapshot_pages) |
//! | Move or back up a slot | [`transfer`] |
//! | Defragment memory | [`relocation`] |
//!
//! **Invariant:** other crates can read tables and entries, but change a key only through a cursor. So hashes, counts,
//! indexes and the journal cannot miss a change.
//!
//! **Invariant:** the same operations give the same content, order and hashes on every replica. Time is the log's, and the
//! order of a table is that of insertion, with the last key moved into a deleted one's place.
//!
//! Snapshots pause nothing: pages, tables and large values are reference-counted, and a write to a shared one copies
//! what it touches. A slot's hash index is not shared in parts: the first insertion or removal during a snapshot copies
//! some 16 bytes for each key of the slot, which is noticeable if one `{tag}` has millions of keys.
//!
//! Release builds have no link-time optimisation, so the small functions on the path of every command are `#[inline]`.

pub mod allocation;
mod cache;
pub mod collection;
pub mod effects;
pub mod encoding;
pub mod indexes;
pub mod relocation;
pub mod slots;
pub mod string;
pub mod table;
pub mod transfer;
mod tree;
