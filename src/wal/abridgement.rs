//! Keeps the recovery of a long log from holding all its payloads in memory.

use super::EntryRecord;

/// Has recovery keep only a part of the payloads. The caller reads the others back from the running log.
#[derive(Clone, Copy, Debug)]
pub struct Abridgement {
    /// The bytes of payload that are still kept whole.
    whole_bytes: u64,
    abridge: fn(&mut EntryRecord),
}

impl Abridgement {
    /// Keeps the first `whole_bytes` of payloads. Each later entry passes through `abridge`, which may change its kind and
    /// its payload.
    pub const fn new(whole_bytes: u64, abridge: fn(&mut EntryRecord)) -> Self {
        Self { whole_bytes, abridge }
    }

    pub(super) fn apply(&mut self, entry: &mut EntryRecord) {
        self.whole_bytes = self.whole_bytes.saturating_sub(entry.payload.len() as u64);
        if self.whole_bytes == 0 {
            (self.abridge)(entry);
        }
    }
}

/// Keeps everything.
impl Default for Abridgement {
    fn default() -> Self {
        Self::new(u64::MAX, |_| {})
    }
}
