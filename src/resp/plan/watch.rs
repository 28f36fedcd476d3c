//! Watched keys, as they travel with a transaction.

use sunstar_base::call::call_of;

/// Bytes of keys that one client watches, with their signs, at most.
pub(crate) const WATCHED_MAX: usize = 192 << 10;

/// The beginning of a transaction's call. Its commands follow, each as an argument.
pub(crate) fn exec_call(watched: &[Watched]) -> Vec<u8> {
    let count = watched.len().to_string();
    let signs = watched.iter().flat_map(|it| [&it.key[..], &it.sign]);
    call_of([b"EXEC", count.as_bytes()].into_iter().chain(signs))
}

/// A key that a client watches.
#[derive(Clone, Debug)]
pub(crate) struct Watched {
    pub(crate) database: u8,
    pub(crate) key: Vec<u8>,
    /// As of the `WATCH`.
    pub(crate) sign: Vec<u8>,
}
