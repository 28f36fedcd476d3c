//! Runs power failure trials: builds a crash image, starts the nodes on it, and checks their data.

use std::error::Error;
use std::fs::File;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use sunstar_client::blocking::Client;
use sunstar_client::{Command, Options};
use sunstar_disks::create_image;
use sunstar_disks::filesystem::Mounted;
use sunstar_disks::loop_device::LoopDevice;
use sunstar_testbed::Cluster;

use super::crash_points::CrashPoint;
use super::image;
use super::power_loss::{Aftermath, Damage, PoweredDisk};
use super::recording::{IMAGE_BYTES, Recording, Serving};
use super::verdict::Expected;

/// The state for a series of power failures, which must be in write log order.
pub(crate) struct Trials<'a> {
    recording: &'a Recording,
    disk: PoweredDisk<'a>,
    image: File,
    image_path: PathBuf,
    mounted: PathBuf,
    /// The cluster, whose nodes are stopped between trials.
    cluster: Cluster,
    rng: Rng,
}

/// The result of one trial.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) damage: Damage,
    /// Acknowledged writes that were looked for.
    pub(crate) acknowledged: usize,
    /// What is wrong, if anything is.
    pub(crate) complaint: Option<String>,
}

impl<'a> Trials<'a> {
    /// Creates images in `directory` from the freshly formatted image `formatted`. Trials mount them at
    /// `mounted`.
    ///
    /// # Errors
    /// If the images cannot be made.
    pub(crate) fn new(
        recording: &'a Recording,
        (formatted, directory, mounted): (&Path, &Path, &Path),
        cluster: Cluster,
        rng: Rng,
    ) -> Result<Self, Box<dyn Error>> {
        let create = |name| -> Result<_, Box<dyn Error>> {
            let path = directory.join(name);
            create_image(&path, IMAGE_BYTES)?;
            Ok((image::open(&path)?, path))
        };
        let (certain, _) = create("certain")?;
        image::restore(&certain, &image::open(formatted)?)?;
        let disk = PoweredDisk::new(&recording.write_log, certain);
        let ((image, image_path), mounted) = (create("image")?, mounted.to_owned());
        Ok(Self { recording, disk, image, image_path, mounted, cluster, rng })
    }

    /// Lets the power fail, starts the nodes on what the disk holds, and looks for what was promised.
    ///
    /// # Errors
    /// If the disk cannot be made or mounted.
    ///
    /// # Panics
    /// If a node does not start or the cluster does not serve.
    pub(crate) fn perform(&mut self, point: &CrashPoint) -> Result<Found, Box<dyn Error>> {
        let Aftermath { arrived, damage } =
            self.disk.crash(point.happened, point.fate, &mut self.rng)?;
        image::restore(&self.image, self.disk.certain())?;
        image::write_sectors(&self.image, &arrived)?;
        let device = LoopDevice::attach(&self.image_path)?;
        device.read_ahead(READ_AHEAD_KIB)?;
        let disk = Mounted::mount(device, &self.mounted)?;
        let serving = Serving { cluster: &mut self.cluster };
        serving.cluster.start_all();
        let mark = self.recording.write_log.entries()[point.promised - 1].end;
        let looked = look(serving.cluster, &self.recording.expected, mark);
        drop(serving);
        drop(disk.unmount()?);
        Ok(Found { damage, acknowledged: *looked.as_ref().unwrap_or(&0), complaint: looked.err() })
    }
}

/// Looks for everything acknowledged until `mark`, and returns how much that was.
///
/// # Errors
/// The first complaint.
fn look(cluster: &Cluster, expected: &Expected, mark: u64) -> Result<usize, String> {
    let mut connection =
        Client::connect(&cluster.targets(), Options::default()).expect("a cluster that serves");
    let keys: Vec<_> = expected.until(mark).collect();
    let reads = keys.iter().map(|(key, _)| Command::Get { key: key.as_bytes() });
    let asked: Vec<_> = reads.map(|read| connection.submit(read).expect("a small key")).collect();
    let mut found = 0;
    for (ticket, (key, acknowledged)) in asked.into_iter().zip(&keys) {
        let value = connection.wait(ticket).expect("a read").into_value().value;
        expected.check(key, value.as_deref(), acknowledged)?;
        found += acknowledged.len();
    }
    drop(connection);
    cluster.assert_replicas_agree();
    Ok(found)
}

/// Nodes read their logs from end to end.
const READ_AHEAD_KIB: u32 = 4096;
