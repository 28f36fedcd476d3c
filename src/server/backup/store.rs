//! Storage for a backup's parts: a directory or an object store.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use sunstar_backup::{FILE_BYTES_MAX, file_name, parse_file_number};
use sunstar_cli::failure::Failure;
use sunstar_placement::{BackupName, has_query_or_fragment};
use tokio::runtime::{Builder, Runtime};
use url::Url;

use super::store_retry::{ErrorKind, RetryPolicy, StoreError, is_retryable};
use super::{directory, env_vars};

/// The advice added to error messages about a store outage.
pub(super) const RETRY_HINT: &str = "run the command again when the store is back";

type StoreAndPrefix = (Box<dyn ObjectStore>, Path);

/// A summary of the entries directly inside a backup location.
#[derive(Default)]
pub(super) struct LocationListing {
    /// The highest backup file number plus one, or 0 if there is no backup.
    pub(super) expected_file_count: u64,
    /// The number of backup files found. If it is less than `expected_file_count`, some are missing.
    pub(super) found_file_count: u64,
    pub(super) total_bytes: u64,
    /// The scheduled backups stored below this location.
    pub(super) backups: Vec<BackupName>,
}

impl LocationListing {
    fn add_file(&mut self, number: u64, bytes: u64) {
        self.expected_file_count = self.expected_file_count.max(number.saturating_add(1));
        self.found_file_count += 1;
        self.total_bytes = self.total_bytes.saturating_add(bytes);
    }
}

/// A handle to the directory or object store prefix that holds one backup's parts.
#[derive(Clone)]
pub(super) struct Store {
    /// The path or URL as the user wrote it.
    location: String,
    backend: Arc<dyn ObjectStore>,
    prefix: Path,
    /// The local path, or `None` for an object store.
    directory: Option<PathBuf>,
    runtime: Arc<Runtime>,
    retry_policy: RetryPolicy,
    /// Whether a restore point has been written. If so, file system errors are retried too, as a network share may return.
    pub(super) has_restore_point: bool,
    /// How many backup files just before the one being written may still be uploading.
    pub(super) pending_uploads: u64,
}

impl Store {
    pub(super) fn open(location: &str, retries: &RetryPolicy) -> Result<Self, Failure> {
        Self::open_with_timeout(location, retries, Self::open_existing)
    }

    /// Opens a location for writing. Creates a missing directory, readable only by its owner.
    pub(super) fn create(location: &str, retries: &RetryPolicy) -> Result<Self, Failure> {
        Self::open_with_timeout(location, retries, Self::open_or_create)
    }

    /// Lists a location, which may be a directory that does not exist.
    pub(super) fn list_location(
        location: &str,
        retries: &RetryPolicy,
    ) -> Result<LocationListing, Failure> {
        let open =
            |location: &str, retries| match local_directory_of(location).map(std::fs::metadata) {
                Some(Err(error)) if directory::is_missing_dir_error(&error) => Ok(None),
                Some(Ok(found)) if !found.is_dir() => Ok(None),
                _ => Self::open_existing(location, retries).map(Some),
            };
        Self::open_with_timeout(location, retries, open)?
            .map_or(Ok(LocationListing::default()), |it| it.list())
    }

    /// Deletes a backup's parts and nothing else, last part first, so that an interruption leaves an earlier backup.
    /// Each part has its own timeout, since a backup may have thousands.
    pub(super) fn delete(location: &str, retries: &RetryPolicy) -> Result<(), Failure> {
        let Some(path) = local_directory_of(location) else {
            return Self::open(location, retries)?.delete_objects();
        };
        for name in run_deletion_step(path.clone(), retries, directory::list_names)?.iter().rev() {
            // Also delete partly written backup files, whose names have a `#` suffix.
            if name.split('#').next().and_then(parse_file_number).is_some() {
                run_deletion_step(path.join(name), retries, |file| std::fs::remove_file(file))?;
            }
        }
        run_deletion_step(path, retries, directory::remove_if_empty)
    }

    fn delete_objects(&self) -> Result<(), Failure> {
        for number in (0..self.list()?.expected_file_count).rev() {
            let action = format!("delete {}", self.file_path(number));
            let deleted = self.request(&action.clone(), move |store| {
                match store.runtime.block_on(store.backend.delete(&store.path(number))) {
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(StoreError::permanent(format!("cannot {action}: {error}"))),
                }
            });
            deleted.map_err(|error| Failure::general(error.cause))?;
        }
        Ok(())
    }

    /// Runs `open` with a timeout, because even the first access to a mounted share may hang.
    fn open_with_timeout<T: Send + 'static>(
        location: &str,
        retries: &RetryPolicy,
        open: fn(&str, RetryPolicy) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (name, own) = (location.to_owned(), retries.clone());
        let opened = retries.run(&format!("open {location}"), move || Ok(open(&name, own.clone())));
        opened.map_err(|error| Failure::general(format!("{}; {RETRY_HINT}", error.cause)))?
    }

    fn open_existing(location: &str, retry_policy: RetryPolicy) -> Result<Self, Failure> {
        let (objects, prefix) = open_object_store(location)
            .map_err(|cause| Failure::usage(format!("{location}: {cause}")))?;
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(Failure::general)?;
        Ok(Self {
            location: location.trim_end_matches('/').to_owned(),
            backend: objects.into(),
            prefix,
            directory: local_directory_of(location),
            runtime: runtime.into(),
            retry_policy,
            has_restore_point: false,
            pending_uploads: 0,
        })
    }

    fn open_or_create(location: &str, retries: RetryPolicy) -> Result<Self, Failure> {
        use std::os::unix::fs::DirBuilderExt;
        if let Some(directory) = local_directory_of(location) {
            let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
            created
                .and_then(|()| directory::sync_directory(&directory.join("..")))
                .map_err(|error| Failure::general(format!("cannot create {location}: {error}")))?;
        }
        Self::open_existing(location, retries)
    }

    /// Returns the store of the scheduled backup `run` below this location, sharing the connections.
    pub(super) fn for_backup(&self, run: &BackupName) -> Self {
        Self {
            location: run.path_in(self.base_location()),
            prefix: self.prefix.clone().join(run.to_string()),
            directory: self.directory.as_ref().map(|it| it.join(run.to_string())),
            ..self.clone()
        }
    }

    /// Returns the location without a URL query or fragment, which the store ignores.
    pub(super) fn base_location(&self) -> &str {
        let end = self.location.find(['?', '#']).filter(|_| has_query_or_fragment(&self.location));
        &self.location[..end.unwrap_or(self.location.len())]
    }

    pub(super) fn list(&self) -> Result<LocationListing, Failure> {
        let listed = self.request(&format!("list {self}"), |store| match &store.directory {
            Some(path) => list_directory(path)
                .map_err(|error| StoreError::permanent(format!("cannot list {store}: {error}"))),
            None => store.list_objects(),
        });
        listed.map_err(|error| {
            let check_hint = "check the location and the credentials";
            let remedy = if error.is_transient() { RETRY_HINT } else { check_hint };
            Failure::general(format!("{}; {remedy}", error.cause))
        })
    }

    fn list_objects(&self) -> Result<LocationListing, StoreError> {
        let listed = self.runtime.block_on(self.backend.list_with_delimiter(Some(&self.prefix)));
        // Do not retry if there is no response: on a command's first request, the address is probably wrong.
        let listed = listed.map_err(|error| {
            let is_transient = is_retryable(&error) == Some(true);
            StoreError::new(format!("cannot list {self}: {error}"), is_transient)
        })?;
        let runs = listed.common_prefixes.iter().filter_map(|it| BackupName::parse(it.filename()?));
        let mut listing = LocationListing { backups: runs.collect(), ..LocationListing::default() };
        for object in &listed.objects {
            if let Some(number) = object.location.filename().and_then(parse_file_number) {
                listing.add_file(number, object.size);
            }
        }
        Ok(listing)
    }

    /// Reads the backup file with the given number.
    pub(super) fn read(&self, number: u64) -> Result<Vec<u8>, StoreError> {
        self.request(&format!("read {}", self.file_path(number)), move |it| it.get(number, false))
    }

    /// Writes a new backup file, and reads it back to verify it.
    pub(super) fn put(&self, number: u64, bytes: Vec<u8>) -> Result<(), StoreError> {
        let payload = PutPayload::from(bytes);
        let is_ours = self.request(&format!("write {}", self.file_path(number)), move |store| {
            store.put_if_absent(number, &payload)?;
            Ok(payload.iter().eq([&store.get(number, true)?]))
        });
        let is_ours = is_ours.map_err(|StoreError { cause, kind }| {
            let cause = format!("{cause}; when the store works, run the command again to continue");
            StoreError { cause, kind }
        })?;
        if is_ours {
            return Ok(());
        }
        Err(StoreError::permanent(format!(
            "{} does not hold what was written; is another backup writing there?",
            self.file_path(number)
        )))
    }

    fn request<T: Send + 'static>(
        &self,
        action: &str,
        request: impl Fn(&Self) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        self.retry_policy.run(action, move || request(&store))
    }

    /// Writes a backup file. An existing one is no error, as it may be from an earlier attempt; the caller reads it back.
    fn put_if_absent(&self, number: u64, payload: &PutPayload) -> Result<(), StoreError> {
        let cause =
            |error: &dyn Display| format!("cannot write {}: {error}", self.file_path(number));
        if let Some(directory) = &self.directory {
            let bytes = payload.iter().next().expect("it is made of one piece");
            // Check before and after the write that earlier backup files exist, as a network share may be unmounted
            // meanwhile.
            let added = check_earlier_files_exist(directory, number - self.pending_uploads)
                .and_then(|()| {
                    directory::create_file_if_absent(directory, &file_name(number), bytes)
                })
                .and_then(|()| check_earlier_files_exist(directory, number - self.pending_uploads));
            let is_transient = self.has_restore_point;
            return added.map_err(|error| StoreError::new(cause(&error), is_transient));
        }
        let path = self.path(number);
        let put = self.backend.put_opts(&path, payload.clone(), PutMode::Create.into());
        match self.runtime.block_on(put) {
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(StoreError::new(cause(&error), self.is_transient(&error))),
        }
    }

    fn is_transient(&self, error: &object_store::Error) -> bool {
        match self.directory {
            Some(_) => self.has_restore_point,
            None => {
                matches!(error, object_store::Error::Generic { .. })
                    && is_retryable(error) != Some(false)
            }
        }
    }

    /// Returns the full path of backup file `number`, for use in messages.
    pub(super) fn file_path(&self, number: u64) -> String {
        format!("{self}/{}", file_name(number))
    }

    /// Reads a backup file. If it was just written (`is_added`), "not found" is transient: an upload may be in flight.
    fn get(&self, number: u64, is_added: bool) -> Result<Vec<u8>, StoreError> {
        let name = self.file_path(number);
        let failed = |error| {
            let is_transient = self.is_transient(&error);
            if !matches!(error, object_store::Error::NotFound { .. }) {
                return StoreError::new(format!("cannot read {name}: {error}"), is_transient);
            }
            let may_appear = is_transient || is_added && self.directory.is_none();
            let kind = if may_appear { ErrorKind::Transient } else { ErrorKind::Missing };
            StoreError { cause: format!("{name} is missing"), kind }
        };
        let object = self.runtime.block_on(self.backend.get(&self.path(number))).map_err(failed)?;
        if object.meta.size > FILE_BYTES_MAX {
            let cause = format!("{name} is damaged: it is larger than any part");
            return Err(StoreError { cause, kind: ErrorKind::Damaged });
        }
        self.runtime.block_on(object.bytes()).map(Vec::from).map_err(failed)
    }

    fn path(&self, number: u64) -> Path {
        self.prefix.clone().join(file_name(number))
    }
}

impl Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

fn list_directory(path: &std::path::Path) -> io::Result<LocationListing> {
    let mut listing = LocationListing::default();
    for name in directory::list_names(path)? {
        listing.backups.extend(BackupName::parse(&name));
        if let Some(number) = parse_file_number(&name)
            && let Some(bytes) = directory::file_size(path, &name)?
        {
            listing.add_file(number, bytes);
        }
    }
    Ok(listing)
}

/// Runs one file system operation of a deletion, with a timeout. A missing path counts as success.
fn run_deletion_step<T: Default + Send + 'static>(
    path: PathBuf,
    retries: &RetryPolicy,
    step: fn(&std::path::Path) -> io::Result<T>,
) -> Result<T, Failure> {
    let action = format!("delete {}", path.display());
    let done = retries.run(&action, move || Ok(directory::default_if_absent(step(&path))));
    done.map_err(|error| Failure::general(error.cause))?
        .map_err(|error| Failure::general(format!("cannot {action}: {error}")))
}

/// Fails unless backup files 0 and `number - 1` exist. An unmounted network share leaves an empty directory, in which
/// further files would be useless.
fn check_earlier_files_exist(directory: &std::path::Path, number: u64) -> io::Result<()> {
    for name in number.checked_sub(1).into_iter().flat_map(|last| [last, 0]).map(file_name) {
        if !directory.join(&name).try_exists()? {
            return Err(io::Error::other(format!(
                "{name} is gone: mount the directory again or, if it was emptied, start a new backup"
            )));
        }
    }
    Ok(())
}

fn local_directory_of(location: &str) -> Option<PathBuf> {
    if !location.contains("://") {
        return Some(location.into());
    }
    Url::parse(location).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()
}

fn open_object_store(location: &str) -> Result<StoreAndPrefix, Box<dyn Error>> {
    if let Some(directory) = local_directory_of(location) {
        if !std::fs::metadata(&directory)?.is_dir() {
            return Err("not a directory; name the directory that holds the backup's parts".into());
        }
        let files = LocalFileSystem::new_with_prefix(directory)?;
        return Ok((Box::new(files), Path::default()));
    }
    let url = Url::parse(location.trim_end_matches('/'))?;
    let prefix = match url.scheme() {
        "s3" => "AWS_",
        "gs" => "GOOGLE_",
        "az" => "AZURE_",
        _ => return Err("unknown kind of location; use a directory, s3://, gs:// or az://".into()),
    };
    // Ignore the error, which only means that the process already has a default TLS crypto provider.
    let _ = Arc::unwrap_or_clone(sunstar_tls::crypto_provider()).install_default();
    Ok(object_store::parse_url_opts(&url, env_vars::read_env_vars(prefix)?)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn stalled_or_conflicting_upload_is_retried() {
        let opened = Store::open(".", &RetryPolicy::with_timeout(Duration::MAX)).unwrap();
        let backend = Arc::new(object_store::memory::InMemory::new());
        let store = Store { backend, directory: None, ..opened };
        let is_transient = [true, false].map(|it| store.get(0, it).unwrap_err().is_transient());
        assert_eq!(is_transient, [true, false]);
        let answer = |code| {
            let source = format!("status code: 400 Bad Request: <Error><Code>{code}</Code>").into();
            store.is_transient(&object_store::Error::Generic { store: "S3", source })
        };
        assert!(answer("RequestTimeout") && !answer("InvalidArgument"));
    }

    #[test]
    fn backup_file_with_unreadable_size_is_not_treated_as_missing() {
        // The first symlink points to itself, and the second one dangles.
        for target in [file_name(1), "nowhere".to_owned()] {
            let directory = tempfile::tempdir().unwrap();
            let location = directory.path().to_str().unwrap();
            let store = Store::open(location, &RetryPolicy::with_timeout(Duration::MAX)).unwrap();
            store.put(0, b"first".into()).unwrap();
            std::os::unix::fs::symlink(target, directory.path().join(file_name(1))).unwrap();
            assert!(store.list().is_err_and(|it| it.text.contains(&file_name(1))));
        }
    }

    #[test]
    fn a_deletion_may_take_longer_than_one_request() {
        use object_store::throttle::{ThrottleConfig, ThrottledStore};
        let wait_delete_per_call = Duration::from_millis(100);
        let config = ThrottleConfig { wait_delete_per_call, ..Default::default() };
        let backend = Arc::new(ThrottledStore::new(object_store::memory::InMemory::new(), config));
        let opened = Store::open(".", &RetryPolicy::with_timeout(Duration::ZERO)).unwrap();
        let store = Store { backend, directory: None, ..opened };
        // Deleting 35 files from this slow store exceeds one request's three-second minimum timeout, but must succeed.
        (0..35).for_each(|number| store.put(number, b"part".into()).unwrap());
        store.delete_objects().unwrap();
        assert_eq!(store.list().unwrap().expected_file_count, 0);
    }

    #[test]
    fn unmounted_network_share_is_treated_as_an_outage() {
        let directory = tempfile::tempdir().unwrap();
        let [mounted, away] = ["mounted", "away"].map(|name| directory.path().join(name));
        let created =
            Store::create(mounted.to_str().unwrap(), &RetryPolicy::with_timeout(Duration::MAX));
        let mut store = created.map_err(|failure| failure.text).unwrap();
        store.put(0, b"first".into()).unwrap();
        store.has_restore_point = true;
        fs::rename(&mounted, &away).unwrap();
        fs::create_dir(&mounted).unwrap();
        assert!(store.put_if_absent(1, &"second".into()).unwrap_err().is_transient());
        fs::remove_dir(&mounted).expect("nothing was written there");
        fs::rename(&away, &mounted).unwrap();
        store.put(1, b"second".into()).unwrap();
    }
}
