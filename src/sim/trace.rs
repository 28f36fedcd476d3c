//! A run's trace: a hash of everything observable, and optionally a readable log.

use sunstar_base::Time;

/// The running hash of a run's events, and its log lines if logging is on.
#[derive(Debug, Default)]
pub(super) struct Trace {
    hash: u64,
    lines: Option<Vec<String>>,
}

impl Trace {
    pub(super) fn hash_words(&mut self, words: &[u64]) {
        for word in words {
            let mixed = (self.hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            self.hash = mixed ^ (mixed >> 29);
        }
    }

    pub(super) fn hash_bytes(&mut self, bytes: &[u8]) {
        let checksum = sunstar_base::checksum::crc32c(bytes);
        self.hash_words(&[bytes.len() as u64, u64::from(checksum)]);
    }

    /// Appends a line to the trace, if logging is on.
    pub(super) fn log(&mut self, now: Time, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let (seconds, micros) = (now.0 / 1_000_000, now.0 % 1_000_000);
            lines.push(format!("{seconds:>5}.{micros:06} {}", line()));
        }
    }

    pub(super) fn enable_logging(&mut self) {
        self.lines = Some(Vec::new());
    }

    pub(super) fn take_lines(&mut self) -> Vec<String> {
        self.lines.as_mut().map_or_default(std::mem::take)
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }
}
