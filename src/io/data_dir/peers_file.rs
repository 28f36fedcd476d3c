//! `<data>/peers`: the accepted incarnation (data directory ID) of each other node, one line each.

use std::fs;
use std::io;
use std::path::Path;

use sunstar_peering::{IncarnationFile, PeerIncarnationTable};

use super::error::{DataDirError, io_error};
use super::files::{read_if_exists, replace_without_dir_sync, sync_directory};
use crate::system::{die, is_disk_full};

const FILE_NAME: &str = "peers";

pub(crate) struct PeersFile<'a>(pub(crate) &'a Path);

impl PeersFile<'_> {
    pub(crate) fn read(&self) -> Result<PeerIncarnationTable, DataDirError> {
        let path = self.0.join(FILE_NAME);
        let text = read_if_exists(&path, fs::read_to_string)?.unwrap_or_default();
        PeerIncarnationTable::parse(&text)
            .ok_or_else(|| io_error("make sense of", &path)(io::ErrorKind::InvalidData.into()))
    }
}

impl IncarnationFile for PeersFile<'_> {
    fn store(&mut self, text: &str) -> bool {
        let written = match replace_without_dir_sync(self.0, FILE_NAME, text.as_bytes()) {
            // A full disk is harmless before the rename, because the old file is unchanged.
            Err(DataDirError::Io { source, .. }) if is_disk_full(&source) => return false,
            put => put.and_then(|()| sync_directory(self.0)),
        };
        written.unwrap_or_else(|error| die("remembering a node's incarnation", &error));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_changes_nothing_and_a_damaged_file_is_an_error() {
        const LINE: &str = "n2 00c0ffee00c0ffee 0\n";
        let directory = tempfile::tempdir().unwrap();
        let mut file = PeersFile(directory.path());
        assert!(file.store(LINE));
        std::os::unix::fs::symlink("/dev/full", directory.path().join("peers.tmp")).unwrap();
        assert!(!file.store("n2 zzz 0\n"));
        assert_eq!(file.read().unwrap().to_string(), LINE);
        assert!(file.store("n2 zzz 0\n") && file.read().is_err());
    }
}
