//! Where a backup's parts are: a directory or an object store.

use std::error::Error;
use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use sunstar_backup::{PART_BYTES_MAX, part_name, part_number};
use sunstar_cli::failure::Failure;
use sunstar_placement::{RunName, has_ignored_suffix};
use tokio::runtime::{Builder, Runtime};
use url::Url;

use super::outage::{ErrorKind, Retries, StoreError, is_busy};
use super::{directory, variables};

/// The remedy for an outage.
pub(super) const LATER: &str = "run the command again when the store is back";

type Located = (Box<dyn ObjectStore>, Path);

/// What lies directly in a location.
#[derive(Default)]
pub(super) struct Listing {
    /// One more than the highest part number; 0 if there is no backup.
    pub(super) parts: u64,
    /// How many parts there are. If that is less than `parts`, some are missing.
    pub(super) present: u64,
    /// The size of all parts together.
    pub(super) bytes: u64,
    /// The backups of a schedule to this location.
    pub(super) runs: Vec<RunName>,
}

impl Listing {
    fn add_part(&mut self, number: u64, bytes: u64) {
        self.parts = self.parts.max(number.saturating_add(1));
        self.present += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// The parts of one backup.
#[derive(Clone)]
pub(super) struct Store {
    /// As the user wrote it.
    location: String,
    objects: Arc<dyn ObjectStore>,
    prefix: Path,
    /// If it is one.
    directory: Option<PathBuf>,
    runtime: Arc<Runtime>,
    retries: Retries,
    /// A cut has been written. From then on a directory that fails is waited for too: a share may come back.
    pub(super) is_established: bool,
    /// How many parts directly before the one that is written may still be in flight.
    pub(super) pending: u64,
}

impl Store {
    pub(super) fn open(location: &str, retries: &Retries) -> Result<Self, Failure> {
        Self::in_time(location, retries, Self::existing)
    }

    /// Opens it for writing, and makes a missing directory, which only its owner may read.
    pub(super) fn create(location: &str, retries: &Retries) -> Result<Self, Failure> {
        Self::in_time(location, retries, Self::made)
    }

    /// Lists a location, which may be a directory that does not exist.
    pub(super) fn look_at(location: &str, retries: &Retries) -> Result<Listing, Failure> {
        let open = |location: &str, retries| match directory_of(location).map(std::fs::metadata) {
            Some(Err(error)) if directory::is_absent(&error) => Ok(None),
            Some(Ok(found)) if !found.is_dir() => Ok(None),
            _ => Self::existing(location, retries).map(Some),
        };
        Self::in_time(location, retries, open)?.map_or(Ok(Listing::default()), |it| it.list())
    }

    /// Deletes a backup's parts and nothing else, the last first: what is left after an interruption is an earlier backup.
    /// Each part has its own time limit, since a backup may have thousands.
    pub(super) fn delete(location: &str, retries: &Retries) -> Result<(), Failure> {
        let Some(path) = directory_of(location) else {
            return Self::open(location, retries)?.delete_objects();
        };
        for name in delete_step(path.clone(), retries, directory::names)?.iter().rev() {
            // The name of a half-written part goes on with `#`.
            if name.split('#').next().and_then(part_number).is_some() {
                delete_step(path.join(name), retries, |file| std::fs::remove_file(file))?;
            }
        }
        delete_step(path, retries, directory::remove_if_empty)
    }

    fn delete_objects(&self) -> Result<(), Failure> {
        for number in (0..self.list()?.parts).rev() {
            let deleted = self.request(&format!("delete {}", self.name(number)), move |store| {
                match store.runtime.block_on(store.objects.delete(&store.path(number))) {
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(StoreError::permanent(format!(
                        "cannot delete {}: {error}",
                        store.name(number)
                    ))),
                }
            });
            deleted.map_err(|error| Failure::failed(error.cause))?;
        }
        Ok(())
    }

    /// Even the first look at a mounted share may hang.
    fn in_time<T: Send + 'static>(
        location: &str,
        retries: &Retries,
        open: fn(&str, Retries) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (name, own) = (location.to_owned(), retries.clone());
        let opened = retries.run(&format!("open {location}"), move || Ok(open(&name, own.clone())));
        opened.map_err(|error| Failure::failed(format!("{}; {LATER}", error.cause)))?
    }

    fn existing(location: &str, retries: Retries) -> Result<Self, Failure> {
        let (objects, prefix) =
            locate(location).map_err(|cause| Failure::usage(format!("{location}: {cause}")))?;
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?;
        Ok(Self {
            location: location.trim_end_matches('/').to_owned(),
            objects: objects.into(),
            prefix,
            directory: directory_of(location),
            runtime: runtime.into(),
            retries,
            is_established: false,
            pending: 0,
        })
    }

    fn made(location: &str, retries: Retries) -> Result<Self, Failure> {
        use std::os::unix::fs::DirBuilderExt;
        if let Some(directory) = directory_of(location) {
            let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
            made.and_then(|()| directory::sync(&directory.join("..")))
                .map_err(|error| Failure::failed(format!("cannot create {location}: {error}")))?;
        }
        Self::existing(location, retries)
    }

    /// The backup of a run in this location, on the same connections.
    pub(super) fn of_run(&self, run: &RunName) -> Self {
        Self {
            location: run.below(self.root()),
            prefix: self.prefix.clone().join(run.to_string()),
            directory: self.directory.as_ref().map(|it| it.join(run.to_string())),
            ..self.clone()
        }
    }

    /// The location without what the store ignores of it.
    pub(super) fn root(&self) -> &str {
        let end = self.location.find(['?', '#']).filter(|_| has_ignored_suffix(&self.location));
        &self.location[..end.unwrap_or(self.location.len())]
    }

    pub(super) fn list(&self) -> Result<Listing, Failure> {
        let listed = self.request(&format!("list {self}"), |store| match &store.directory {
            Some(path) => list_directory(path)
                .map_err(|error| StoreError::permanent(format!("cannot list {store}: {error}"))),
            None => store.list_objects(),
        });
        listed.map_err(|error| {
            let remedy =
                if error.is_transient() { LATER } else { "check the location and the credentials" };
            Failure::failed(format!("{}; {remedy}", error.cause))
        })
    }

    fn list_objects(&self) -> Result<Listing, StoreError> {
        let listed = self.runtime.block_on(self.objects.list_with_delimiter(Some(&self.prefix)));
        // This is a command's first request: without an answer, a wrong address is likelier than an outage.
        let listed = listed.map_err(|error| {
            StoreError::new(format!("cannot list {self}: {error}"), is_busy(&error) == Some(true))
        })?;
        let runs = listed.common_prefixes.iter().filter_map(|it| RunName::of(it.filename()?));
        let mut listing = Listing { runs: runs.collect(), ..Listing::default() };
        for object in &listed.objects {
            if let Some(number) = object.location.filename().and_then(part_number) {
                listing.add_part(number, object.size);
            }
        }
        Ok(listing)
    }

    /// Reads a part's file.
    pub(super) fn read(&self, number: u64) -> Result<Vec<u8>, StoreError> {
        self.request(&format!("read {}", self.name(number)), move |it| it.get(number, false))
    }

    /// Writes a part that does not exist yet, and reads it back.
    pub(super) fn put(&self, number: u64, bytes: Vec<u8>) -> Result<(), StoreError> {
        let payload = PutPayload::from(bytes);
        let is_ours = self.request(&format!("write {}", self.name(number)), move |store| {
            store.add(number, &payload)?;
            Ok(payload.iter().eq([&store.get(number, true)?]))
        });
        let is_ours = is_ours.map_err(|error| StoreError {
            cause: format!(
                "{}; when the store works, run the command again to continue",
                error.cause
            ),
            ..error
        })?;
        if is_ours {
            return Ok(());
        }
        Err(StoreError::permanent(format!(
            "{} does not hold what was written; is another backup writing there?",
            self.name(number)
        )))
    }

    fn request<T: Send + 'static>(
        &self,
        action: &str,
        request: impl Fn(&Self) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Result<T, StoreError> {
        let store = self.clone();
        self.retries.run(action, move || request(&store))
    }

    /// A part that exists is no error: a retry finds its own first attempt. Reading back tells whose part it is.
    fn add(&self, number: u64, payload: &PutPayload) -> Result<(), StoreError> {
        let cause = |error: &dyn Display| format!("cannot write {}: {error}", self.name(number));
        if let Some(directory) = &self.directory {
            let bytes = payload.iter().next().expect("it is made of one piece");
            // A share may also go away between the first look and the write.
            let added = check_continues(directory, number - self.pending)
                .and_then(|()| directory::add(directory, &part_name(number), bytes))
                .and_then(|()| check_continues(directory, number - self.pending));
            let is_transient = self.is_established;
            return added.map_err(|error| StoreError::new(cause(&error), is_transient));
        }
        let path = self.path(number);
        let put = self.objects.put_opts(&path, payload.clone(), PutMode::Create.into());
        match self.runtime.block_on(put) {
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(StoreError::new(cause(&error), self.is_transient(&error))),
        }
    }

    fn is_transient(&self, error: &object_store::Error) -> bool {
        match self.directory {
            Some(_) => self.is_established,
            None => {
                matches!(error, object_store::Error::Generic { .. })
                    && is_busy(error) != Some(false)
            }
        }
    }

    /// A part's name for messages.
    pub(super) fn name(&self, number: u64) -> String {
        format!("{self}/{}", part_name(number))
    }

    /// `is_added`: it was just added. If it is missing then, S3 has refused it because an earlier attempt was in flight.
    fn get(&self, number: u64, is_added: bool) -> Result<Vec<u8>, StoreError> {
        let name = self.name(number);
        let failed = |error| {
            let is_transient = self.is_transient(&error);
            if !matches!(error, object_store::Error::NotFound { .. }) {
                return StoreError::new(format!("cannot read {name}: {error}"), is_transient);
            }
            let may_come = is_transient || is_added && self.directory.is_none();
            let kind = if may_come { ErrorKind::Transient } else { ErrorKind::Missing };
            StoreError { cause: format!("{name} is missing"), kind }
        };
        let object = self.runtime.block_on(self.objects.get(&self.path(number))).map_err(failed)?;
        if object.meta.size > PART_BYTES_MAX {
            let cause = format!("{name} is damaged: it is larger than any part");
            return Err(StoreError { cause, kind: ErrorKind::Damaged });
        }
        self.runtime.block_on(object.bytes()).map(Vec::from).map_err(failed)
    }

    fn path(&self, number: u64) -> Path {
        self.prefix.clone().join(part_name(number))
    }
}

impl Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

fn list_directory(path: &std::path::Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for name in directory::names(path)? {
        listing.runs.extend(RunName::of(&name));
        if let Some(number) = part_number(&name)
            && let Some(bytes) = directory::size(path, &name)?
        {
            listing.add_part(number, bytes);
        }
    }
    Ok(listing)
}

/// One step of a deletion in a directory, within the time limit. What does not exist needs none.
fn delete_step<T: Default + Send + 'static>(
    path: PathBuf,
    retries: &Retries,
    step: fn(&std::path::Path) -> io::Result<T>,
) -> Result<T, Failure> {
    let action = format!("delete {}", path.display());
    let done = retries.run(&action, move || Ok(directory::unless_absent(step(&path))));
    done.map_err(|error| Failure::failed(error.cause))?
        .map_err(|error| Failure::failed(format!("cannot {action}: {error}")))
}

/// Fails unless the first part and the one before `number` are there. A share that is unmounted leaves an empty directory,
/// in which further parts would restore nothing.
fn check_continues(directory: &std::path::Path, number: u64) -> io::Result<()> {
    for name in number.checked_sub(1).into_iter().flat_map(|last| [last, 0]).map(part_name) {
        if !directory.join(&name).try_exists()? {
            return Err(io::Error::other(format!(
                "{name} is gone: mount the directory again or, if it was emptied, start a new backup"
            )));
        }
    }
    Ok(())
}

fn directory_of(location: &str) -> Option<PathBuf> {
    if !location.contains("://") {
        return Some(location.into());
    }
    Url::parse(location).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()
}

fn locate(location: &str) -> Result<Located, Box<dyn Error>> {
    if let Some(directory) = directory_of(location) {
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
    // It fails only if a provider is installed already.
    let _ = Arc::unwrap_or_clone(sunstar_tls::provider()).install_default();
    Ok(object_store::parse_url_opts(&url, variables::read(prefix)?)?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_upload_that_stalled_or_met_itself_is_repeated() {
        let opened = Store::open(".", &Retries::within(Duration::MAX))
            .map_err(|failure| failure.text)
            .unwrap();
        let objects = Arc::new(object_store::memory::InMemory::new());
        let store = Store { objects, directory: None, ..opened };
        assert_eq!(
            [true, false].map(|it| store.get(0, it).unwrap_err().is_transient()),
            [true, false]
        );
        let answer = |code| {
            let source = format!("status code: 400 Bad Request: <Error><Code>{code}</Code>").into();
            store.is_transient(&object_store::Error::Generic { store: "S3", source })
        };
        assert!(answer("RequestTimeout") && !answer("InvalidArgument"));
    }

    #[test]
    fn a_part_whose_size_cannot_be_had_is_not_taken_for_absent() {
        // The first link leads to itself, and the second nowhere.
        for target in [part_name(1), "nowhere".to_owned()] {
            let directory = tempfile::tempdir().unwrap();
            let store =
                Store::open(directory.path().to_str().unwrap(), &Retries::within(Duration::MAX))
                    .unwrap();
            store.put(0, b"first".into()).unwrap();
            std::os::unix::fs::symlink(target, directory.path().join(part_name(1))).unwrap();
            assert!(store.list().is_err_and(|it| it.text.contains(&part_name(1))));
        }
    }

    #[test]
    fn a_deletion_may_take_longer_than_one_request() {
        use object_store::throttle::{ThrottleConfig, ThrottledStore};
        let config = ThrottleConfig {
            wait_delete_per_call: Duration::from_millis(100),
            ..Default::default()
        };
        let objects = Arc::new(ThrottledStore::new(object_store::memory::InMemory::new(), config));
        let opened = Store::open(".", &Retries::within(Duration::ZERO)).unwrap();
        let store = Store { objects, directory: None, ..opened };
        // Together these take longer than the three seconds that a request always gets.
        (0..35).for_each(|number| store.put(number, b"part".into()).unwrap());
        store.delete_objects().unwrap();
        assert_eq!(store.list().unwrap().parts, 0);
    }

    #[test]
    fn a_mount_point_without_its_share_is_an_outage() {
        let directory = tempfile::tempdir().unwrap();
        let [mounted, away] = ["mounted", "away"].map(|name| directory.path().join(name));
        let created = Store::create(mounted.to_str().unwrap(), &Retries::within(Duration::MAX));
        let mut store = created.map_err(|failure| failure.text).unwrap();
        store.put(0, b"first".into()).unwrap();
        store.is_established = true;
        fs::rename(&mounted, &away).unwrap();
        fs::create_dir(&mounted).unwrap();
        assert!(store.add(1, &"second".into()).unwrap_err().is_transient());
        fs::remove_dir(&mounted).expect("nothing was written there");
        fs::rename(&away, &mounted).unwrap();
        store.put(1, b"second".into()).unwrap();
    }
}
