//! Removes single files from a stopped node's disk, or puts older copies in their place.

use sunstar_base::CoreId;

use super::volume::{FileName, Volume};
use super::{Disk, DiskContents};

/// A file of a core's directory, or else of the data directory's root.
pub(crate) type FilePath = (Option<CoreId>, FileName);

impl Disk {
    pub(crate) fn file_paths(&self) -> Vec<FilePath> {
        let cores = (0..).zip(self.all_core_files()).map(|(id, it)| (Some(CoreId(id)), &it.volume));
        let directories = cores.chain([(None, &self.root_dir)]);
        directories.flat_map(|(core, it)| it.list().map(move |(name, _)| (core, name))).collect()
    }

    /// Replaces a file with the one that `older` has in its place, or removes it if there is none.
    pub(crate) fn revert_file(&mut self, (core, name): FilePath, older: &DiskContents) {
        let directory = match core {
            Some(core) => &mut self.core_files_mut(core).volume,
            None => &mut self.root_dir,
        };
        directory.remove(name.final_dir_entry());
        let takes_its_place = |other: FileName| match (name, other) {
            (FileName::Snapshot(group, _), FileName::Snapshot(owner, _)) => group == owner,
            _ => name == other,
        };
        if let Some(source) = older.directory(core)
            && let Some((name, file)) = source.list().find(|it| takes_its_place(it.0))
        {
            directory.create(name.final_dir_entry(), source.file(file).clone());
        }
        directory.sync();
    }
}

impl DiskContents {
    fn directory(&self, core: Option<CoreId>) -> Option<&Volume> {
        let Some(core) = core else { return Some(&self.root_dir) };
        let cores = self.core_files_by_dir_layout.get(&self.current_dir_layout)?;
        cores.get(usize::from(core.0)).map(|files| &files.volume)
    }
}
