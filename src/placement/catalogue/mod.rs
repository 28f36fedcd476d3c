//! The backups that the cluster knows of, the schedule by which it takes its own, and how long it keeps those.

mod archivist;
mod choice;
mod list;
mod location;
mod retention;
#[cfg(test)]
mod tests;

pub use self::archivist::{Archive, Archivist, Setback, UNFINISHED_RESTORE};
pub use self::choice::{Candidates, RunQuery, StoredRun};
pub use self::list::{
    BACKUPS_MAX, BackupEntry, BackupStatus, Catalogue, CatalogueChange, Schedule, span,
};
pub use self::location::{RunName, has_ignored_suffix};
pub use self::retention::Stage;
