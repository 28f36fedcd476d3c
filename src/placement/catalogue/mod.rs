//! The backup catalogue: the known backups, the backup schedule and retention.

mod list;
mod location;
mod retention;
mod runner;
mod selection;
#[cfg(test)]
mod tests;

pub use self::list::{
    BACKUPS_MAX, BackupCatalogue, BackupEntry, BackupStatus, CatalogueChange, Schedule,
    format_duration,
};
pub use self::location::{BackupName, has_query_or_fragment, without_credentials};
pub use self::retention::BackupStage;
pub use self::runner::{BackupFailure, BackupIo, BackupRunner, RESTORING_ERROR};
pub use self::selection::{BackupCandidates, BackupFilter, StoredBackup};
