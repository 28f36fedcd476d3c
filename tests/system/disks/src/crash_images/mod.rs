//! Checks that a power failure of the whole cluster, at any moment, loses no acknowledged write.
//!
//! A cluster runs on a disk that logs every write and flush (`recording`). For each chosen moment
//! (`crash_points`), the check builds an image that a power failure could leave (`power_loss`): everything up
//! to the last flush, and any subset of the later sectors. It mounts the image, restarts the nodes, and reads
//! back every write that was acknowledged before that moment (`verdict`). The server, the file system's
//! recovery and the kernel are all real.
//!
//! To show that the check works, some images deliberately lose flushed writes (they "lie"), and the check
//! must detect that.

mod crash_points;
mod image;
mod lanes;
mod load;
mod power_loss;
mod recording;
mod room;
mod trial;
mod verdict;
mod write_log;

use std::collections::BTreeMap;
use std::error::Error;

use fastrand::Rng;
use sunstar_disks::require;
use sunstar_testbed::Testbed;

use crash_points::{CrashPoint, Moment, choose, choose_lies};
use power_loss::Damage;
use recording::{Recording, prepare, record};
use room::Room;
use trial::Found;

/// What to check.
#[derive(Debug, clap::Args)]
pub(crate) struct Extent {
    /// Power failures
    #[arg(long, default_value_t = 200)]
    images: usize,
    /// Chooses moments and what is lost of the disk; the cluster is never the same
    #[arg(long)]
    seed: Option<u64>,
}

/// # Errors
/// If a disk cannot be made, or something acknowledged is lost.
///
/// # Panics
/// If the cluster does not serve.
pub(crate) fn check(testbed: &Testbed, extent: &Extent) -> Result<(), Box<dyn Error>> {
    require(&["ip", "losetup", "mkfs.ext4", "mount", "qemu-storage-daemon", "umount"])?;
    let seed = extent.seed.unwrap_or_else(|| fastrand::u64(..));
    println!("seed {seed}");
    let mut room = Room::new()?;
    let mut cluster = prepare(testbed, &room.mounted());
    let recording = record(&mut cluster, &room)?;
    describe(&recording);
    let mut rng = Rng::with_seed(seed);
    let mut points = choose(&recording.write_log, extent.images, &mut rng);
    points.extend(choose_lies(&recording.write_log, LIES, &mut rng));
    points.sort_by_key(|point| point.happened);
    room.unfinished_seed = Some(seed);
    let lanes = lanes::lay(testbed, &recording, &room, cluster, &points, &mut rng)?;
    let mut tally = Tally::default();
    for (point, found) in lanes::perform(lanes, judge)? {
        tally.add(&point, &found);
    }
    room.unfinished_seed = None;
    tally.conclude()
}

/// # Errors
/// If data was lost although the disk honoured all flushes.
fn judge(point: &CrashPoint, found: &Found) -> Result<(), String> {
    match &found.complaint {
        Some(complaint) if !point.is_lie() => Err(complaint.clone()),
        _ => Ok(()),
    }
}

fn describe(recording: &Recording) {
    let Recording { write_log, expected, .. } = recording;
    let writes = write_log.entries().iter().filter(|entry| entry.is_write());
    let bytes: u64 = writes.clone().map(|entry| entry.sectors * write_log::SECTOR as u64).sum();
    println!(
        "three nodes made {} writes of {} MiB and {} flushes, and acknowledged {} writes",
        writes.count(),
        bytes >> 20,
        write_log.flushes(),
        expected.count(),
    );
}

/// The combined results of all crash images.
#[derive(Debug, Default)]
struct Tally {
    images: BTreeMap<Moment, usize>,
    damage: Damage,
    /// Acknowledged writes looked for and found, over all images.
    found: usize,
    /// The number of images that lost flushed writes on purpose, and the number in which that was detected.
    lies: (usize, usize),
}

impl Tally {
    fn add(&mut self, point: &CrashPoint, found: &Found) {
        if point.is_lie() {
            self.lies.0 += 1;
            self.lies.1 += usize::from(found.complaint.is_some());
            return;
        }
        *self.images.entry(point.moment).or_default() += 1;
        self.damage.add(found.damage);
        self.found += found.acknowledged;
    }

    /// # Errors
    /// If a deliberate loss went undetected.
    fn conclude(&self) -> Result<(), Box<dyn Error>> {
        let Self { images, damage, found, lies } = self;
        println!(
            "{} crash images {images:?}: of {} sectors not flushed {} lost, {} writes torn; \
             {found} acknowledged writes looked for, 0 lost",
            images.values().sum::<usize>(),
            damage.exposed,
            damage.lost,
            damage.torn,
        );
        println!(
            "planted: a disk that forgot its last {} flushes lost a write in {} of {} images",
            crash_points::LIE_FLUSHES,
            lies.1,
            lies.0
        );
        if lies.0 == lies.1 { Ok(()) } else { Err("a lost write was not noticed".into()) }
    }
}

/// The number of images that lose flushed writes on purpose, to test the check itself.
const LIES: usize = 5;
