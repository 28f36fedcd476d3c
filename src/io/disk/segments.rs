//! A small cache of a core's open segment files. A node's logs may have thousands of segments.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sunstar_wal::SegmentId;

use super::files::open_segment;

/// The maximum number of open segments: the one being written, and a few for reads or upcoming writes.
const OPEN_FILES_MAX: usize = 4;

/// The most recently used segments, the latest first.
pub(super) struct OpenSegments {
    directory: PathBuf,
    files: VecDeque<(SegmentId, Arc<File>)>,
}

impl OpenSegments {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), files: VecDeque::new() }
    }

    /// Returns a segment's file, opening it if needed. I/O in flight keeps the file open.
    pub(super) fn get(&mut self, segment: SegmentId) -> io::Result<Arc<File>> {
        if self.files.front().is_none_or(|it| it.0 != segment) {
            let open = self.close(segment);
            // Evict before opening, so that a process at its descriptor limit can still open the file.
            self.files.truncate(OPEN_FILES_MAX - 1);
            let file =
                open.map_or_else(|| open_segment(&self.directory, segment).map(Arc::new), Ok);
            self.files.push_front((segment, file?));
        }
        Ok(self.files[0].1.clone())
    }

    pub(super) fn add(&mut self, segment: SegmentId, file: File) {
        self.files.truncate(OPEN_FILES_MAX - 1);
        self.files.push_back((segment, Arc::new(file)));
    }

    pub(super) fn close(&mut self, segment: SegmentId) -> Option<Arc<File>> {
        let at = self.files.iter().position(|it| it.0 == segment)?;
        self.files.remove(at).map(|it| it.1)
    }

    /// Returns any open segment file, for querying the log's volume.
    pub(super) fn any_file(&self) -> Option<&File> {
        self.files.front().map(|it| &*it.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::segment_name;

    #[test]
    fn long_log_keeps_few_files_open_including_the_active_one() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let mut open = OpenSegments::new(directory.path());
        let mut used = |number| {
            File::create(directory.path().join(segment_name(SegmentId(number)))).expect("created");
            Arc::downgrade(&open.get(SegmentId(number)).expect("it exists"))
        };
        let head = used(0);
        let others: Vec<_> = (1..50).map(|number| (used(number), used(0)).0).collect();
        assert_eq!(others.iter().filter(|it| it.strong_count() > 0).count(), OPEN_FILES_MAX - 1);
        assert_eq!(head.strong_count(), 1);
    }
}
