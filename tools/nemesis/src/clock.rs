//! Injects clock faults into a node with libfaketime.
//!
//! A real wall clock can jump, through an administrator or NTP, but a monotonic clock cannot. Both can run
//! too fast or too slowly. So a node has either a wall clock whose offset is read from a file, or clocks with
//! a different rate for the lifetime of one process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use sunstar_disks::programs::faketime_library;

use crate::trouble::{Result, at};

/// The clocks of one node.
#[derive(Debug)]
pub(crate) struct NodeClock {
    library: PathBuf,
    /// How far the wall clock is off; libfaketime reads it once a second.
    file: PathBuf,
    /// How fast the clocks of the next process run, in percent.
    rate_percent: u32,
}

impl NodeClock {
    /// Creates a correct clock, whose offset file lies in `room`.
    ///
    /// # Errors
    /// If libfaketime is missing.
    pub(crate) fn make(room: &Path, name: &str) -> Result<Self> {
        let file = room.join(format!("{name}.clock"));
        let clock = Self { library: faketime_library()?, file, rate_percent: 100 };
        clock.jump(0)?;
        Ok(clock)
    }

    /// Sets how many seconds the wall clock is off.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn jump(&self, seconds: i64) -> Result<()> {
        std::fs::write(&self.file, format!("{seconds:+}s\n")).map_err(at("write", &self.file))
    }

    /// Sets the clock rate of the node's next process.
    pub(crate) fn set_rate(&mut self, percent: u32) {
        self.rate_percent = percent;
    }

    /// Returns the environment variables for the node's next process.
    pub(crate) fn environment(&self) -> BTreeMap<String, String> {
        let mut variables = vec![("LD_PRELOAD", self.library.display().to_string())];
        if self.rate_percent == 100 {
            variables.push(("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()));
            variables.push(("FAKETIME_CACHE_DURATION", "1".to_owned()));
            variables.push(("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()));
        } else {
            let (whole, rest) = (self.rate_percent / 100, self.rate_percent % 100);
            variables.push(("FAKETIME", format!("+0 x{whole}.{rest:02}")));
        }
        variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// libfaketime keeps shared memory named for its process, which a killed process leaves behind.
pub(crate) fn forget(pid: u32) {
    for name in [format!("faketime_shm_{pid}"), format!("sem.faketime_sem_{pid}")] {
        // The file does not exist if the process exited normally.
        let _ = std::fs::remove_file(Path::new("/dev/shm").join(name));
    }
}
