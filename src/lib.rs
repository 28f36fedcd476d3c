//! Sunstar: a linearizable, durable, sharded key-value server, thread-per-core on `io_uring`.
//!
//! | module | use it to |
//! |---|---|
//! | [`client`] | call a cluster from threads, tokio or another runtime, with exactly-once writes |
//! | [`raft`] | replicate your own state machine; the library does no I/O |
//! | [`merge`] | merge the logs of several Raft groups into one order |
//! | [`base`] | name the identifiers, times, byte buffers and limits that those three use |
//!
//! ```no_run
//! use sunstar::client::{Options, blocking::Client};
//!
//! let mut client = Client::connect(&["127.0.0.1:7400"], Options::default())?;
//! assert_eq!(client.increment(b"visits", 1)?.value, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Features
//! - `server` (default): the `sunstar` program and its runtime. The modules above do not need it, so
//!   depend on the library with `default-features = false`.
//! - `tokio` (part of `server`): `client::tokio`, the client for tokio programs.
//! - `tls` (part of `load`): `client::ClientTls`.
//! - `load` (part of `server`): the load engine behind `sunstar bench`.

#[doc(inline)]
pub use {
    sunstar_base as base, sunstar_client as client, sunstar_merge as merge, sunstar_raft as raft,
};

// The server's internals, public for its tools and tests; ARCHITECTURE.md has their map.
#[cfg(feature = "server")]
#[doc(hidden)]
pub use sunstar_io as io;
#[cfg(feature = "load")]
#[doc(hidden)]
pub use sunstar_load as load;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub use sunstar_simulation as sim;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use sunstar_tls as tls;
#[doc(hidden)]
pub use {
    sunstar_acl as acl, sunstar_history as history, sunstar_kv as kv, sunstar_peering as peering,
    sunstar_placement as placement, sunstar_pool as pool, sunstar_rdb as rdb,
    sunstar_reactor as reactor, sunstar_resp as resp, sunstar_wal as wal, sunstar_wire as wire,
};
#[doc(hidden)]
pub mod commands {
    pub use sunstar_commands::*;
    #[cfg(feature = "simulation")]
    pub use sunstar_generator as generator;
}
// `doc(hidden)` is off under clippy, because its missing-documentation lints would skip a hidden module.
#[cfg(feature = "server")]
#[cfg_attr(not(clippy), doc(hidden))]
pub mod server;

/// Compiles the code examples in `docs/client.md` and `docs/feeds.md` as doctests.
#[cfg(all(doctest, feature = "tokio"))]
#[doc = include_str!("../docs/client.md")]
#[doc = include_str!("../docs/feeds.md")]
struct ClientGuideDoctests;
