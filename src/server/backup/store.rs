//! Where a backup's parts are: a directory or an object store.

use std::error::Error;
use std::fmt::{self, Display};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use sunstar_backup::{PART_BYTES_MAX, part_name, part_number};
use tokio::runtime::{Builder, Runtime};
use url::Url;

use crate::server::failure::Failure;

type Located = (Box<dyn ObjectStore>, Path);

/// The parts of one backup.
pub(super) struct Store {
    /// As the user wrote it.
    location: String,
    objects: Box<dyn ObjectStore>,
    prefix: Path,
    runtime: Runtime,
}

impl Store {
    pub(super) fn open(location: &str) -> Result<Self, Failure> {
        let (objects, prefix) =
            locate(location).map_err(|cause| Failure::usage(format!("{location}: {cause}")))?;
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?;
        Ok(Self { location: location.trim_end_matches('/').to_owned(), objects, prefix, runtime })
    }

    /// Opens it, and makes a missing directory, which only its owner may read.
    pub(super) fn create(location: &str) -> Result<Self, Failure> {
        use std::os::unix::fs::DirBuilderExt;
        if let Some(directory) = directory_of(location) {
            let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory);
            made.and_then(|()| std::fs::File::open(directory.join(".."))?.sync_all())
                .map_err(|error| Failure::failed(format!("cannot create {location}: {error}")))?;
        }
        Self::open(location)
    }

    /// One more than the highest part number; 0 if there is no backup.
    pub(super) fn parts(&self) -> Result<u64, Failure> {
        let listed = self.runtime.block_on(self.objects.list_with_delimiter(Some(&self.prefix)));
        let listed = listed.map_err(|error| {
            Failure::failed(format!(
                "cannot list {self}: {error}; check the location and the credentials"
            ))
        })?;
        let numbers = listed.objects.iter().filter_map(|it| part_number(it.location.filename()?));
        Ok(numbers.max().map_or(0, |last| last.saturating_add(1)))
    }

    /// Reads several parts at once, which hides an object store's latency.
    pub(super) fn get_all(&self, numbers: Range<u64>) -> Vec<Result<Vec<u8>, String>> {
        thread::scope(|scope| {
            let reads: Vec<_> =
                numbers.map(|number| scope.spawn(move || self.get(number))).collect();
            reads.into_iter().map(|read| read.join().expect("reading does not panic")).collect()
        })
    }

    /// Writes a part that does not exist yet, and reads it back.
    pub(super) fn put(&self, number: u64, bytes: Vec<u8>) -> Result<(), String> {
        let (path, name, payload) = (self.path(number), self.name(number), PutPayload::from(bytes));
        let put = self.objects.put_opts(&path, payload.clone(), PutMode::Create.into());
        match self.runtime.block_on(put) {
            // A retry finds its own first attempt. Reading back tells whose part it is.
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => {}
            Err(error) => {
                return Err(format!(
                    "cannot write {name}: {error}; run the command again to continue"
                ));
            }
        }
        if payload.iter().eq([&self.get(number)?]) {
            Ok(())
        } else {
            Err(format!("{name} does not hold what was written; is another backup writing there?"))
        }
    }

    /// A part's name for messages.
    pub(super) fn name(&self, number: u64) -> String {
        format!("{self}/{}", part_name(number))
    }

    fn get(&self, number: u64) -> Result<Vec<u8>, String> {
        let name = self.name(number);
        let failed = |error| match error {
            object_store::Error::NotFound { .. } => format!("{name} is missing"),
            error => format!("cannot read {name}: {error}"),
        };
        let object = self.runtime.block_on(self.objects.get(&self.path(number))).map_err(failed)?;
        if object.meta.size > PART_BYTES_MAX {
            return Err(format!("{name} is damaged: it is larger than any part"));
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
        let files = LocalFileSystem::new_with_prefix(directory)?.with_fsync(true);
        return Ok((Box::new(files), Path::default()));
    }
    let url = Url::parse(location)?;
    let prefix = match url.scheme() {
        "s3" => "AWS_",
        "gs" => "GOOGLE_",
        "az" => "AZURE_",
        _ => return Err("unknown kind of location; use a directory, s3://, gs:// or az://".into()),
    };
    // It fails only if a provider is installed already.
    let _ = Arc::unwrap_or_clone(crate::tls::provider()).install_default();
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| name.starts_with(prefix));
    Ok(object_store::parse_url_opts(&url, variables)?)
}
