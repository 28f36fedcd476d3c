//! Storage for a backup's parts: a directory or an object store.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::{self, Display};
use std::future::poll_fn;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use object_store::list::{PaginatedListOptions, PaginatedListResult};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use sunstar_backup::{FILE_BYTES_MAX, Keyring, file_name, parse_file_number};
use sunstar_cli::failure::Failure;
use sunstar_placement::{BackupName, has_query_or_fragment};
use tokio::runtime::{Builder, Runtime};
use url::Url;

use super::bucket::{Bucket, open_bucket};
use super::directory;
use super::redaction::redact;
use super::store_retry::{Attempt, ErrorKind, RetryPolicy, StoreError, is_retryable};

/// The advice added to error messages about a store outage.
pub(super) const RETRY_HINT: &str = "run the command again when the store is back";

/// The unit in which the progress of a transfer is observed.
const CHUNK_BYTES: usize = 64 << 10;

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
    /// The object store behind `backend`, for listings by the page; `None` for a directory.
    bucket: Option<Arc<dyn Bucket>>,
    prefix: Path,
    /// The local path, or `None` for an object store.
    directory: Option<PathBuf>,
    runtime: Arc<Runtime>,
    retry_policy: RetryPolicy,
    /// Whether a restore point has been written. If so, file system errors are retried too, as a network share may return.
    pub(super) has_restore_point: bool,
    /// How many backup files just before the one being written may still be uploading.
    pub(super) pending_uploads: u64,
    /// The keys for uploads and downloads. The store itself passes bytes on as they are.
    pub(super) keyring: Arc<Keyring>,
}

impl Store {
    pub(super) fn open(location: &str, retries: &RetryPolicy) -> Result<Self, Failure> {
        Self::open_with_timeout(location, retries, Self::open_existing)
    }

    /// Opens a location for writing. Creates a missing directory, readable only by its owner.
    pub(super) fn create(location: &str, retries: &RetryPolicy) -> Result<Self, Failure> {
        Self::open_with_timeout(location, retries, Self::open_or_create)
    }

    pub(super) fn with_keyring(self, keyring: impl Into<Arc<Keyring>>) -> Self {
        Self { keyring: keyring.into(), ..self }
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
            let store = Self::open(location, retries)?;
            return store.delete_objects(store.list()?.expected_file_count);
        };
        for name in run_deletion_step(path.clone(), retries, directory::list_names)?.iter().rev() {
            // Also delete partly written backup files, whose names have a `#` suffix.
            if name.split('#').next().and_then(parse_file_number).is_some() {
                run_deletion_step(path.join(name), retries, |file, _| std::fs::remove_file(file))?;
            }
        }
        run_deletion_step(path, retries, |path, _| directory::remove_if_empty(path))
    }

    fn delete_objects(&self, count: u64) -> Result<(), Failure> {
        for number in (0..count).rev() {
            let action = format!("delete {}", self.file_path(number));
            let deleted = self.request(&action.clone(), move |store, attempt| {
                match store.wait(attempt, store.backend.delete(&store.path(number)))? {
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(store.error(&action, &error)),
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
        let opened =
            retries.run(&format!("open {location}"), move |_| Ok(open(&name, own.clone())));
        opened.map_err(|error| Failure::general(format!("{}; {RETRY_HINT}", error.cause)))?
    }

    fn open_existing(location: &str, retry_policy: RetryPolicy) -> Result<Self, Failure> {
        let refuse =
            |cause: Box<dyn Error>| Failure::usage(format!("{location}: {}", redact(&cause)));
        let directory = local_directory_of(location);
        let (backend, bucket, prefix) = if let Some(directory) = &directory {
            (open_directory(directory).map_err(refuse)?, None, Path::default())
        } else {
            let (bucket, prefix) = open_bucket(location).map_err(refuse)?;
            (Arc::clone(&bucket) as Arc<dyn ObjectStore>, Some(bucket), prefix)
        };
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(Failure::general)?;
        Ok(Self {
            location: location.trim_end_matches('/').to_owned(),
            backend,
            bucket,
            prefix,
            directory,
            runtime: runtime.into(),
            retry_policy,
            has_restore_point: false,
            pending_uploads: 0,
            keyring: Arc::default(),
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
        let listed = match self.directory.clone() {
            Some(path) => self.request(&format!("list {self}"), move |store, attempt| {
                list_directory(&path, attempt)
                    .map_err(|error| StoreError::permanent(format!("cannot list {store}: {error}")))
            }),
            None => self.list_objects(),
        };
        listed.map_err(|error| {
            let check_hint = "check the location and the credentials";
            let remedy = if error.is_transient() { RETRY_HINT } else { check_hint };
            Failure::general(format!("{}; {remedy}", error.cause))
        })
    }

    /// Lists an object store. Each page has its own timeout and retries, since a backup may have hundreds.
    fn list_objects(&self) -> Result<LocationListing, StoreError> {
        let (mut listing, mut folders) = (LocationListing::default(), BTreeSet::new());
        let (mut token, mut used_tokens) = (None, BTreeSet::new());
        while used_tokens.insert(token.clone()) {
            let list =
                move |store: &Self, attempt: &Attempt| store.list_page(attempt, token.clone());
            let page = self.request(&format!("list {self}"), list)?;
            folders.extend(page.result.common_prefixes);
            for object in &page.result.objects {
                if let Some(number) = object.location.filename().and_then(parse_file_number) {
                    listing.add_file(number, object.size);
                }
            }
            token = page.page_token.filter(|it| !it.is_empty());
            if token.is_none() {
                let runs = folders.iter().filter_map(|it| BackupName::parse(it.filename()?));
                return Ok(LocationListing { backups: runs.collect(), ..listing });
            }
        }
        Err(StoreError::permanent(format!("cannot list {self}: the store repeats a page")))
    }

    fn list_page(
        &self,
        attempt: &Attempt,
        page_token: Option<String>,
    ) -> Result<PaginatedListResult, StoreError> {
        let bucket = self.bucket.as_ref().expect("this is no directory");
        let prefix = (!self.prefix.as_ref().is_empty()).then(|| format!("{}/", self.prefix));
        let (has_answered, delimiter) = (page_token.is_some(), Some("/".into()));
        let options = PaginatedListOptions { delimiter, page_token, ..Default::default() };
        self.wait(attempt, bucket.list_paginated(prefix.as_deref(), options))?.map_err(|error| {
            // Do not retry the first page if there is no response, because the address is probably wrong.
            let is_transient = is_retryable(&error).unwrap_or(has_answered);
            StoreError::new(format!("cannot list {self}: {}", redact(&error)), is_transient)
        })
    }

    /// Reads the backup file with the given number.
    pub(super) fn read(&self, number: u64) -> Result<Vec<u8>, StoreError> {
        self.request(&format!("read {}", self.file_path(number)), move |store, attempt| {
            store.get(attempt, number, false)
        })
    }

    /// Writes a new backup file, and reads it back to verify it.
    pub(super) fn put(&self, number: u64, bytes: Vec<u8>) -> Result<(), StoreError> {
        let is_ours =
            self.request(&format!("write {}", self.file_path(number)), move |store, attempt| {
                store.put_if_absent(attempt, number, &bytes)?;
                Ok(store.get(attempt, number, true)? == bytes)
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
        request: impl Fn(&Self, &Attempt) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        self.retry_policy.run(action, move |attempt| request(&store, attempt))
    }

    fn wait<T>(&self, attempt: &Attempt, call: impl Future<Output = T>) -> Result<T, StoreError> {
        attempt.wait(&self.runtime, call, || None)
    }

    /// Writes a backup file. An existing one is no error, as it may be from an earlier attempt; the caller reads it back.
    fn put_if_absent(
        &self,
        attempt: &Attempt,
        number: u64,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        let action = format!("write {}", self.file_path(number));
        if let Some(directory) = &self.directory {
            // Check before and after the write that earlier backup files exist, as a network share may be unmounted
            // meanwhile.
            let added = check_earlier_files_exist(directory, number - self.pending_uploads)
                .and_then(|()| {
                    directory::create_file_if_absent(directory, &file_name(number), bytes)
                })
                .and_then(|()| check_earlier_files_exist(directory, number - self.pending_uploads));
            added.map_err(|error| self.file_error(&action, &error))?;
        } else {
            // `object_store` reports no progress, but its HTTP client holds a reference to the chunks that it is sending.
            let chunks = bytes.chunks(CHUNK_BYTES).flat_map(|it| PutPayload::from(it.to_vec()));
            let (path, payload) = (self.path(number), chunks.collect::<PutPayload>());
            let position = || payload.iter().position(|chunk| !chunk.is_unique());
            let put = self.backend.put_opts(&path, payload.clone(), PutMode::Create.into());
            match attempt.wait(&self.runtime, put, position)? {
                Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => {}
                Err(error) => return Err(self.error(&action, &error)),
            }
        }
        attempt.record_progress();
        Ok(())
    }

    fn error(&self, action: &str, error: &object_store::Error) -> StoreError {
        StoreError::new(format!("cannot {action}: {}", redact(error)), self.is_transient(error))
    }

    fn file_error(&self, action: &str, error: &io::Error) -> StoreError {
        StoreError::new(format!("cannot {action}: {error}"), self.has_restore_point)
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
    fn get(&self, attempt: &Attempt, number: u64, is_added: bool) -> Result<Vec<u8>, StoreError> {
        let name = self.file_path(number);
        let action = format!("read {name}");
        let failed = |error| {
            if !matches!(error, object_store::Error::NotFound { .. }) {
                return self.error(&action, &error);
            }
            let may_appear = self.is_transient(&error) || is_added && self.directory.is_none();
            let kind = if may_appear { ErrorKind::Transient } else { ErrorKind::Missing };
            StoreError { cause: format!("{name} is missing"), kind }
        };
        let object = self.wait(attempt, self.backend.get(&self.path(number)))?.map_err(failed)?;
        if object.meta.size > FILE_BYTES_MAX {
            let cause = format!("{name} is damaged: it is larger than any part");
            return Err(StoreError { cause, kind: ErrorKind::Damaged });
        }
        let mut bytes = Vec::with_capacity(usize::try_from(object.meta.size).unwrap_or(0));
        match object.payload {
            GetResultPayload::File(file, _) => {
                let mut file = file.take(object.meta.size);
                let mut read = || file.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut bytes);
                while read().map_err(|error| self.file_error(&action, &error))? > 0 {
                    attempt.record_progress();
                }
            }
            GetResultPayload::Stream(mut body) => {
                while let Some(chunk) =
                    self.wait(attempt, poll_fn(|cx| body.as_mut().poll_next(cx)))?
                {
                    bytes.extend_from_slice(&chunk.map_err(failed)?);
                    attempt.record_progress();
                }
            }
        }
        Ok(bytes)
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

fn list_directory(path: &std::path::Path, attempt: &Attempt) -> io::Result<LocationListing> {
    let mut listing = LocationListing::default();
    for name in directory::list_names(path, &|| attempt.record_progress())? {
        attempt.record_progress();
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
    step: fn(&std::path::Path, &dyn Fn()) -> io::Result<T>,
) -> Result<T, Failure> {
    let action = format!("delete {}", path.display());
    let done = retries.run(&action, move |attempt| {
        Ok(directory::default_if_absent(step(&path, &|| attempt.record_progress())))
    });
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

fn open_directory(directory: &std::path::Path) -> Result<Arc<dyn ObjectStore>, Box<dyn Error>> {
    if !std::fs::metadata(directory)?.is_dir() {
        return Err("not a directory; name the directory that holds the backup's parts".into());
    }
    Ok(Arc::new(LocalFileSystem::new_with_prefix(directory)?))
}

#[cfg(test)]
mod tests;
