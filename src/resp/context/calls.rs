//! The gateway's client core, which reaches the groups.

use sunstar_base::Micros;
use sunstar_client::Options;
use sunstar_client::core::Core;

use crate::connection::Pending;
use crate::node::Settings;

/// The client core, and whose outcome comes with each of its tickets.
#[derive(Debug)]
pub(crate) struct Submitter {
    pub(crate) core: Core,
    /// By ticket; `None` if the ticket is free.
    pub(crate) pending: Vec<Option<Pending>>,
    pub(crate) free_tickets: Vec<usize>,
    /// Room for a call in the making: as much as the longest so far took.
    pub(crate) buffer: Vec<u8>,
}

impl Submitter {
    pub(super) fn new(settings: &Settings) -> Self {
        let options = Options {
            operation_timeout: settings.patience,
            request_timeout: Micros(settings.patience.0 / 2),
            in_order: true,
            frame_bytes_max: 1 << 20,
            seed: settings.seed,
            ..Options::default()
        };
        let mut core = Core::new(std::slice::from_ref(&settings.client_address), options);
        core.outwait_long_calls();
        Self { core, pending: Vec::new(), free_tickets: Vec::new(), buffer: Vec::new() }
    }

    /// Whether a call is in flight.
    pub(crate) const fn is_busy(&self) -> bool {
        self.pending.len() > self.free_tickets.len()
    }
}
