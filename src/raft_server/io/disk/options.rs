//! The storage's settings, which only tests vary.

use std::path::Path;
use std::time::Duration;

use sunstar_wal::SEGMENT_BYTES_MIN;

#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    /// The length of a new directory's segments.
    pub segment_bytes: u64,
    /// How long the log must be idle before it writes an empty batch that confirms the earlier ones as durable.
    pub idle_delay: Duration,
    /// How long to wait for the lock: a storage that was dropped may still be finishing a write.
    pub lock_timeout: Duration,
    /// Whether to try direct I/O.
    pub use_direct_io: bool,
    /// A hook that runs before each segment is created. Tests make it fail to simulate a full disk.
    pub space_check_hook: fn(&Path) -> std::io::Result<()>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: SEGMENT_BYTES_MIN,
            idle_delay: Duration::from_millis(100),
            lock_timeout: Duration::from_secs(1),
            use_direct_io: true,
            space_check_hook: |_| Ok(()),
        }
    }
}
