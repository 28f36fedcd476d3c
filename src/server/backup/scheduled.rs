//! What a node does for the schedule of backups.

use std::time::Duration;

use super::links::Links;
use super::outage::Retries;
use super::progress::{date, wall};
use super::store::Store;
use super::taking::{Job, take_by};
use crate::base::WallTime;
use crate::io::{Archiver, Source};

/// As the defaults of `sunstar ctl backup`.
const RATE: u64 = 32 << 20;
const TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) const ARCHIVER: Archiver = Archiver { name, take, delete };

/// Some file systems take no colon.
fn name(below: &str) -> String {
    let time = date(wall()).replace(':', "-");
    format!("{}/{}Z", below.trim_end_matches('/'), &time[..time.len() - "000Z".len()])
}

fn take(source: Source, location: &str) -> Result<(WallTime, u64), String> {
    let (links, roster) = (Links::of_node(&source), source.roster);
    let job = Job { rate: RATE, timeout: TIMEOUT, roster, follower: None };
    let (cut, bytes) = take_by(links, location, job).map_err(|failure| failure.text)?;
    Ok((cut.time, bytes))
}

fn delete(location: &str) -> Result<(), String> {
    Store::delete(location, &Retries::within(TIMEOUT)).map_err(|failure| failure.text)
}
