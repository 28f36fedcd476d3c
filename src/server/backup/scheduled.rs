//! What a node does for the schedule of backups.

use std::time::Duration;

use sunstar_admin::{Archiver, Source};
use sunstar_base::WallTime;
use sunstar_placement::RunName;

use super::links::Links;
use super::outage::Retries;
use super::progress::{date, wall};
use super::reading::{self, Soundness};
use super::store::Store;
use super::taking::{Job, take_by};

/// As the defaults of `sunstar ctl backup`.
const RATE: u64 = 32 << 20;
const TIMEOUT: Duration = Duration::from_mins(1);

/// The functions with which a node takes, verifies and deletes scheduled backups.
pub const ARCHIVER: Archiver = Archiver { name, take, verify, size, delete };

fn name(root: &str) -> Result<String, String> {
    let listing =
        Store::look_at(root, &Retries::within(TIMEOUT)).map_err(|failure| failure.text)?;
    Ok(RunName::after(&listing.runs, &date(wall()), fastrand::u32(..)).below(root))
}

fn take(source: Source, location: &str) -> Result<(WallTime, u64), String> {
    let (links, roster) = (Links::of_node(&source), source.roster);
    let job = Job { rate: RATE, timeout: TIMEOUT, roster, follower: None };
    let (cut, bytes) = take_by(links, location, job).map_err(|failure| failure.text)?;
    Ok((cut.time, bytes))
}

fn verify(location: &str) -> Result<(), String> {
    let store = Store::open(location, &Retries::within(TIMEOUT));
    match store.and_then(|it| reading::check(&it)).map_err(|failure| failure.text)? {
        Soundness::Sound(_) => Ok(()),
        Soundness::Unsound(why) => Err(format!("{location} cannot be read back: {why}")),
    }
}

fn size(location: &str) -> Result<u64, String> {
    let listing = Store::look_at(location, &Retries::within(TIMEOUT));
    listing.map(|it| it.bytes).map_err(|failure| failure.text)
}

fn delete(location: &str) -> Result<(), String> {
    Store::delete(location, &Retries::within(TIMEOUT)).map_err(|failure| failure.text)
}
