//! The commands that took longest on one core.

use std::collections::VecDeque;
use std::net::SocketAddr;

use sunstar_base::{Micros, WallTime};

use super::latency::Timing;
use crate::connection::{Client, Note};

/// Bytes that an entry keeps of its client's name, which may have a megabyte.
const NAME_MAX: usize = 1 << 10;

/// An entry of the slow log.
#[derive(Clone, Debug)]
pub(crate) struct SlowCommand {
    /// The entry's ID, which is unique within the node.
    pub(crate) id: u64,
    /// When the command had its outcome.
    pub(crate) at: WallTime,
    pub(crate) took: Micros,
    pub(crate) note: Note,
    pub(crate) address: SocketAddr,
    pub(crate) name: Vec<u8>,
}

/// The slow commands of one core, the latest last.
#[derive(Debug)]
pub(crate) struct SlowLog {
    pub(crate) commands: VecDeque<SlowCommand>,
    /// The ID of the next entry. IDs advance by `step`, the number of cores, so that no two cores use the same.
    next: u64,
    step: u64,
}

impl SlowLog {
    pub(super) fn new(core: u16, smp: u16) -> Self {
        Self { commands: VecDeque::new(), next: u64::from(core), step: u64::from(smp) }
    }

    /// Whether to log a slow command that ends at `at`. Under load most are slow, so one moment logs at most `max`.
    pub(super) fn wants(&self, at: WallTime, max: u64) -> bool {
        let is_full = self.commands.len() as u64 >= max;
        !is_full || self.commands.front().is_some_and(|oldest| oldest.at != at)
    }

    /// Adds a command of `client`, and drops the oldest entries beyond `max`.
    pub(super) fn push(
        &mut self,
        Timing { at, took }: Timing,
        client: &Client,
        note: Note,
        max: u64,
    ) {
        let Client { address, ref name, .. } = *client;
        let name = name[..name.len().min(NAME_MAX)].to_vec();
        self.commands.push_back(SlowCommand { id: self.next, at, took, note, address, name });
        self.next += self.step;
        while self.commands.len() as u64 > max {
            self.commands.pop_front();
        }
    }
}
