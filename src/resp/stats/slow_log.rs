//! One core's slow log.

use std::collections::VecDeque;
use std::net::SocketAddr;

use sunstar_base::{Micros, WallTime};

use super::latency::Timing;
use crate::connection::{Client, LoggedArgs};

/// The maximum bytes of a client's name in an entry. Names may be up to a megabyte long.
const CLIENT_NAME_MAX: usize = 1 << 10;

#[derive(Clone, Debug)]
pub(crate) struct SlowCommand {
    /// The entry's ID, which is unique within the node.
    pub(crate) id: u64,
    pub(crate) time: WallTime,
    pub(crate) duration: Micros,
    pub(crate) args: LoggedArgs,
    pub(crate) client_address: SocketAddr,
    pub(crate) client_name: Vec<u8>,
}

/// The slow commands of one core, the latest last.
#[derive(Debug)]
pub(crate) struct SlowLog {
    pub(crate) commands: VecDeque<SlowCommand>,
    /// The ID of the next entry. IDs advance by `id_step`, the number of cores, so that no two cores use the same.
    next_id: u64,
    id_step: u64,
}

impl SlowLog {
    pub(super) fn new(core: u16, smp: u16) -> Self {
        Self { commands: VecDeque::new(), next_id: u64::from(core), id_step: u64::from(smp) }
    }

    /// Whether to log a slow command that ends at `at`. Not if all `max` entries of the slow log already have that
    /// timestamp: under load most commands are slow, and would only displace each other.
    pub(super) fn should_log(&self, at: WallTime, max: u64) -> bool {
        let is_full = self.commands.len() as u64 >= max;
        !is_full || self.commands.front().is_some_and(|oldest| oldest.time != at)
    }

    /// Adds a command of `client`, and drops the oldest entries beyond `max`.
    pub(super) fn push(
        &mut self,
        Timing { end, elapsed }: Timing,
        client: &Client,
        args: LoggedArgs,
        max: u64,
    ) {
        let Client { address: client_address, ref name, .. } = *client;
        let client_name = name[..name.len().min(CLIENT_NAME_MAX)].to_vec();
        let id = self.next_id;
        let command =
            SlowCommand { id, time: end, duration: elapsed, args, client_address, client_name };
        self.commands.push_back(command);
        self.next_id += self.id_step;
        while self.commands.len() as u64 > max {
            self.commands.pop_front();
        }
    }
}
