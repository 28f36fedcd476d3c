//! The state machine: a map of strings in redb.

use std::fs::{self, File};
use std::future::ready;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use blocking::unblock;
use redb::{
    Database, Durability, OwnedRange, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use sunstar_raft_server::sessions::SessionStore;
use sunstar_raft_server::{
    BoxError, DiskStateMachine, Position, RecordReader, RecordWriter, SnapshotId,
};

type Result<T> = std::result::Result<T, BoxError>;
type Bytes = &'static [u8];

/// All that a snapshot holds. A key's first byte says whose row it is.
const ROWS: TableDefinition<Bytes, Bytes> = TableDefinition::new("rows");
const VALUE: u8 = 0;
const SESSION: u8 = 1;
/// The number of commands in the rows.
const APPLIED: TableDefinition<(), u64> = TableDefinition::new("applied");

const FILE: &str = "map.redb";
/// The folder for snapshots that arrive, each a database of its own.
const INCOMING: &str = "incoming";
const CACHE_BYTES: usize = 16 << 20;
/// A record holds many rows, so that the trip to another thread pays.
const RECORD_BYTES: usize = 1 << 20;

pub(crate) struct Map {
    /// The commands since the last commit.
    batch: Option<WriteTransaction>,
    database: Arc<Database>,
    /// The database from before a snapshot was loaded. Closing it takes long, so `drop_snapshot` does that.
    replaced: Option<Arc<Database>>,
    directory: PathBuf,
}

/// A read transaction, which sees one commit however many follow. It keeps its database open.
pub(crate) struct Reader(Option<(OwnedRange<Bytes, Bytes>, Arc<Database>)>);

pub(crate) struct Writer(Arc<Database>);

impl Map {
    pub(crate) fn open(directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(directory.join(INCOMING))?;
        for leftover in fs::read_dir(directory.join(INCOMING))? {
            fs::remove_file(leftover?.path())?;
        }
        let (path, draft) = (directory.join(FILE), directory.join(INCOMING).join(FILE));
        if !path.try_exists()? {
            // redb refuses a file whose creation was cut short by a crash.
            open_database(&draft)?;
            fs::rename(draft, &path)?;
        }
        let database = open_database(&path)?;
        for folder in [directory.clone(), directory.join("..")] {
            File::open(folder)?.sync_all()?;
        }
        Ok(Self { batch: None, database, replaced: None, directory })
    }

    pub(crate) fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let rows = self.database.begin_read()?.open_table(ROWS)?;
        Ok(rows.get(&*[&[VALUE], key.as_bytes()].concat())?.map(|it| it.value().to_vec()))
    }

    fn batch(&mut self) -> Result<&WriteTransaction> {
        let batch = self.take_batch()?;
        Ok(self.batch.insert(batch))
    }

    fn take_batch(&mut self) -> Result<WriteTransaction> {
        Ok(self.batch.take().map_or_else(|| self.database.begin_write(), Ok)?)
    }

    fn path_of(&self, id: SnapshotId) -> PathBuf {
        self.directory.join(INCOMING).join(id.to_string())
    }

    fn reader(&self) -> Result<Reader> {
        let rows = self.database.begin_read()?.open_table(ROWS)?.range_owned(..)?;
        Ok(Reader(Some((rows, self.database.clone()))))
    }
}

impl DiskStateMachine for Map {
    /// The value's new length, or `None` for a command that is not `KEY=TEXT`.
    type Output = Option<usize>;
    type Reader = Reader;
    type Writer = Writer;

    fn applied(&self) -> Result<u64> {
        Ok(self.database.begin_read()?.open_table(APPLIED)?.get(())?.map_or(0, |it| it.value()))
    }

    /// Appends to a value.
    fn apply(&mut self, command: &[u8], _: Position) -> Result<Self::Output> {
        let Some(at) = command.iter().position(|&byte| byte == b'=') else { return Ok(None) };
        let (key, mut rows) =
            ([&[VALUE], &command[..at]].concat(), self.batch()?.open_table(ROWS)?);
        let mut value = rows.get(&*key)?.map_or_else(Vec::new, |it| it.value().to_vec());
        value.extend_from_slice(&command[at + 1..]);
        rows.insert(&*key, &*value)?;
        Ok(Some(value.len()))
    }

    fn commit(&mut self, applied: u64) -> Result<()> {
        let mut batch = self.take_batch()?;
        batch.open_table(APPLIED)?.insert((), applied)?;
        // The commands are durable in the log.
        batch.set_durability(Durability::None)?;
        Ok(batch.commit()?)
    }

    fn sync(&mut self) -> impl Future<Output = Result<()>> + 'static {
        let (database, path) = (self.database.clone(), self.directory.join(FILE));
        unblock(move || {
            // redb has one writer at a time, so commands wait for the commit. This leaves it little to do.
            File::open(path)?.sync_data()?;
            commit_durably(database.begin_write()?)
        })
    }

    fn take_snapshot(&mut self, _: SnapshotId) -> impl Future<Output = Result<Reader>> + 'static {
        ready(self.reader())
    }

    fn receive_snapshot(
        &mut self,
        id: SnapshotId,
    ) -> impl Future<Output = Result<Writer>> + 'static {
        let path = self.path_of(id);
        unblock(move || open_database(&path).map(Writer))
    }

    fn load_snapshot(
        &mut self,
        id: SnapshotId,
        Writer(database): Writer,
        applied: u64,
    ) -> impl Future<Output = Result<Self>> + 'static {
        let (path, directory) = (self.path_of(id), self.directory.clone());
        let replaced = Some(self.database.clone());
        unblock(move || {
            let last = database.begin_write()?;
            last.open_table(APPLIED)?.insert((), applied)?;
            commit_durably(last)?;
            fs::rename(path, directory.join(FILE))?;
            File::open(&directory)?.sync_all()?;
            Ok(Self { batch: None, database, replaced, directory })
        })
    }

    fn snapshot_bytes(&self) -> Option<u64> {
        fs::metadata(self.directory.join(FILE)).ok().map(|file| file.len())
    }

    fn drop_snapshot(&mut self, id: SnapshotId) -> impl Future<Output = Result<()>> + 'static {
        let (path, replaced) = (self.path_of(id), self.replaced.take());
        unblock(move || {
            drop(replaced);
            match fs::remove_file(path) {
                // Only a snapshot that arrived and was not loaded has a file.
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => Ok(removed?),
            }
        })
    }
}

impl RecordReader for Reader {
    async fn read(&mut self) -> Result<Option<Vec<u8>>> {
        let Some((mut rows, database)) = self.0.take() else { return Ok(None) };
        let reading = unblock(move || -> Result<_> {
            let mut record = Vec::new();
            while record.len() < RECORD_BYTES {
                let Some((key, value)) = rows.next().transpose()? else {
                    return Ok((record, None));
                };
                for field in [key.value(), value.value()] {
                    record.extend(u32::try_from(field.len())?.to_le_bytes());
                    record.extend_from_slice(field);
                }
            }
            Ok((record, Some((rows, database))))
        });
        let (record, rest) = reading.await?;
        self.0 = rest;
        Ok(Some(record))
    }
}

impl RecordWriter for Writer {
    fn write(&mut self, record: &[u8]) -> impl Future<Output = Result<()>> {
        let (database, record) = (self.0.clone(), record.to_vec());
        unblock(move || {
            let (batch, mut rest) = (database.begin_write()?, &record[..]);
            let mut rows = batch.open_table(ROWS)?;
            while !rest.is_empty() {
                rows.insert(take_field(&mut rest)?, take_field(&mut rest)?)?;
            }
            drop(rows);
            Ok(batch.commit()?)
        })
    }
}

impl SessionStore for Map {
    fn set_session_row(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let (key, mut rows) = ([&[SESSION], key].concat(), self.batch()?.open_table(ROWS)?);
        match value {
            Some(value) => rows.insert(&*key, value)?,
            None => rows.remove(&*key)?,
        };
        Ok(())
    }

    fn visit_session_rows(&self, mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>) -> Result<()> {
        for row in self.database.begin_read()?.open_table(ROWS)?.range(&[SESSION][..]..)? {
            let (key, value) = row?;
            visit(&key.value()[1..], value.value())?;
        }
        Ok(())
    }
}

/// Opens a database, and creates it and its tables if they are missing.
fn open_database(path: &Path) -> Result<Arc<Database>> {
    let database = Database::builder().set_cache_size(CACHE_BYTES).create(path)?;
    let first = database.begin_write()?;
    first.open_table(ROWS)?;
    first.open_table(APPLIED)?;
    commit_durably(first)?;
    Ok(Arc::new(database))
}

fn commit_durably(mut transaction: WriteTransaction) -> Result<()> {
    // Otherwise redb would read the whole file after a crash.
    transaction.set_quick_repair(true);
    Ok(transaction.commit()?)
}

fn take_field<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8]> {
    let mut take = |count: usize| rest.split_off(..count).ok_or("a record ends early");
    let length = u32::from_le_bytes(take(4)?.try_into()?);
    Ok(take(length.try_into()?)?)
}
