//! Checks full disks, first on one node and then on all.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use sunstar_client::blocking::Client;
use sunstar_client::{ClientError, Options, Rejection};
use sunstar_disks::filesystem::Mounted;
use sunstar_disks::{Result, require};
use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::{Cluster, Testbed, wait_until};

use crate::start_on;

/// The size of a disk: enough for a few log segments.
const IMAGE_BYTES: u64 = 192 << 20;
/// The size of a value. A few hundred overflow a log segment of the minimum size, which these nodes use.
const VALUE_BYTES: usize = 256 << 10;
const CLIENTS: usize = 8;
/// The node that is the only one with a full disk, by position.
const VICTIM: usize = 0;

/// # Errors
/// If a disk cannot be made.
///
/// # Panics
/// If the cluster violates a guarantee.
pub(crate) fn check(testbed: &Testbed) -> Result<()> {
    require(&["losetup", "mkfs.ext4", "mount", "umount"])?;
    one_disk_is_full(testbed)?;
    println!("one disk was full: the others went on, it healed, nothing was lost");
    a_node_is_replaced_beside_a_full_disk(testbed)?;
    println!("one disk was full: it let a node with a new disk in once it had room to note that");
    all_disks_are_full(testbed)?;
    println!(
        "all disks were full: writes were refused, reads went on, it healed, nothing was lost"
    );
    Ok(())
}

fn one_disk_is_full(testbed: &Testbed) -> Result<()> {
    let room = room();
    let disk = small_disk(room.path(), "n1")?;
    let mut cluster = start_on(testbed, [disk.directory()]);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        progress.await_more("at first", 10);
        let ballast = Ballast::fill(disk.directory());
        let mut writer = Writer::connect(&cluster.targets());
        wait_until("the node notices", || {
            assert_eq!(writer.write(), Ok(()), "there is room on the other disks");
            is_full(cluster, VICTIM)
        });
        wait_until("it leads nothing", || {
            cluster.node(VICTIM).status().is_some_and(|status| status.led().is_empty())
        });
        progress.await_more("with one disk full", 50);
        writer.assert_all_found();
        assert!(cluster.node(VICTIM).is_running() && is_full(cluster, VICTIM));
        ballast.remove();
        wait_until("the node notices that there is room", || !is_full(cluster, VICTIM));
        progress.await_more("with room again", 20);
    });
    Ok(())
}

/// A node must persist a peer's new incarnation before it accepts that peer.
fn a_node_is_replaced_beside_a_full_disk(testbed: &Testbed) -> Result<()> {
    const LOST: usize = 2;
    let room = room();
    let disk = small_disk(room.path(), "n1")?;
    let mut cluster = start_on(testbed, [disk.directory()]);
    let mut writer = Writer::connect(&cluster.targets());
    wait_until("a write before", || writer.write() == Ok(()));
    let mut ballast = Ballast::fill(disk.directory());
    wait_until("the node notices", || {
        assert_eq!(writer.write(), Ok(()), "there is room on the other disks");
        is_full(&mut cluster, VICTIM)
    });
    let data_dir = cluster.node(VICTIM).config().data_dir.clone();
    wait_until("no file gives room back", || !ballast.grow() && !has_temporary(&data_dir));
    let peers = data_dir.join("peers");
    let known = || std::fs::read_to_string(&peers).expect("a file");
    let before = known();
    let noted = || known() != before;
    let lost = cluster.node(LOST);
    lost.wipe();
    lost.start();
    let mut replace = cluster.node(1).ctl().command(&["member", "replace", "n3"]);
    let mut replaced = || replace.status().expect("the program runs");
    wait_until("another node lets it in", || replaced().success());
    wait_until("the full one says why it does not", || {
        cluster.node(VICTIM).log().contains("cannot be noted")
    });
    assert!(cluster.node(VICTIM).is_running() && !noted());
    writer.assert_all_found();
    ballast.remove();
    wait_until("it has taken note", noted);
    cluster.await_leaders();
    writer.assert_all_found();
    cluster.assert_replicas_agree();
    Ok(())
}

fn all_disks_are_full(testbed: &Testbed) -> Result<()> {
    let room = room();
    let disks = ["n1", "n2", "n3"].map(|name| small_disk(room.path(), name));
    let disks: Vec<_> = disks.into_iter().collect::<Result<_, _>>()?;
    let mut cluster = start_on(testbed, disks.iter().map(Mounted::directory));
    let mut writer = Writer::connect(&cluster.targets());
    wait_until("a write before", || writer.write() == Ok(()));
    let ballasts: Vec<_> = disks.iter().map(|disk| Ballast::fill(disk.directory())).collect();
    wait_until("writes are refused", || {
        let refused = writer.write() == Err(Rejection::DiskFull);
        refused && (0..3).all(|position| is_full(&mut cluster, position))
    });
    for path in ["/readyz", "/health"] {
        let (code, text) = cluster.node(VICTIM).get(path);
        assert!(code == 503 && text.contains("the disk is full"), "{path}: {code} {text}");
    }
    writer.assert_all_found();
    for position in 0..3 {
        cluster.node(position).restart();
        cluster.await_leader_of_each();
    }
    // The old client would write to dead connections first, and get unknown outcomes.
    writer.client = connect(&cluster.targets());
    wait_until("writes are refused after restarts", || writer.write() == Err(Rejection::DiskFull));
    writer.assert_all_found();
    ballasts.into_iter().for_each(Ballast::remove);
    wait_until("writes are taken again", || writer.write() == Ok(()));
    wait_until("all nodes have room", || !(0..3).any(|position| is_full(&mut cluster, position)));
    writer.assert_all_found();
    cluster.assert_replicas_agree();
    Ok(())
}

fn is_full(cluster: &mut Cluster, position: usize) -> bool {
    let status = cluster.node(position).status();
    status.is_some_and(|status| status.cores.iter().any(|core| core.disk_full))
}

/// Whether the node's core is making a file or removing one.
fn has_temporary(data_dir: &Path) -> bool {
    let files = std::fs::read_dir(data_dir.join("core-0")).expect("the core's directory");
    files.flatten().any(|file| file.path().extension().is_some_and(|end| end == "tmp"))
}

fn room() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("enospc-").tempdir().expect("room for images")
}

fn small_disk(room: &Path, name: &str) -> Result<Mounted> {
    Mounted::create(&room.join(format!("{name}.image")), IMAGE_BYTES, &room.join(name))
}

/// Puts of large values, each under a key of its own.
struct Writer {
    client: Client,
    keys: usize,
    /// By key: what was acknowledged.
    written: BTreeMap<String, Vec<u8>>,
}

impl Writer {
    fn connect(targets: &[String]) -> Self {
        Self { client: connect(targets), keys: 0, written: BTreeMap::new() }
    }

    /// One write of a new key.
    fn write(&mut self) -> Result<(), Rejection> {
        self.keys += 1;
        let key = format!("key-{}", self.keys);
        let value = key.repeat(VALUE_BYTES / key.len()).into_bytes();
        match self.client.put(key.as_bytes(), &value) {
            Ok(_) => {
                self.written.insert(key, value);
                Ok(())
            }
            Err(ClientError::Rejected(rejection)) => Err(rejection),
            Err(error) => panic!("{key}: {error}"),
        }
    }

    /// Reads everything that was acknowledged.
    fn assert_all_found(&mut self) {
        for (key, value) in &self.written {
            let found = self.client.get(key.as_bytes()).expect("reads go on").value;
            assert!(found.as_ref() == Some(value), "{key} was acknowledged and is not there");
        }
    }
}

fn connect(targets: &[String]) -> Client {
    Client::connect(targets, Options::default()).expect("a cluster that serves")
}

/// A file that occupies all free disk space.
struct Ballast {
    path: PathBuf,
    file: File,
}

impl Ballast {
    fn fill(directory: &Path) -> Self {
        let path = directory.join("ballast");
        let file = File::create(&path).expect("a name needs little room");
        let mut ballast = Self { path, file };
        ballast.grow();
        ballast
    }

    /// Occupies any space that has become free, and returns whether there was some.
    fn grow(&mut self) -> bool {
        let size = |file: &File| file.metadata().expect("it is open").len();
        let before = size(&self.file);
        let mut length = PIECE.len();
        while length > 0 {
            match self.file.write(&PIECE[..length]) {
                Ok(written) => length = length.min(written.max(1)),
                Err(_) => length /= 2,
            }
        }
        self.file.sync_all().expect("its blocks are allocated");
        size(&self.file) > before
    }

    fn remove(self) {
        std::fs::remove_file(self.path).expect("it is there");
    }
}

static PIECE: [u8; 64 << 10] = [0; 64 << 10];
