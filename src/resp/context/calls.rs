//! The gateway's embedded native client, which sends calls to the groups.

use sunstar_base::Micros;
use sunstar_client::Options;
use sunstar_client::core::{Core, Parked};
use sunstar_pool::{MemoryCharge, Pool};

use super::long_calls::LongCalls;
use crate::connection::Pending;
use crate::node::Settings;

/// The gateway's embedded native client (*client core*), and the command that waits for each of its requests.
#[derive(Debug)]
pub(crate) struct EmbeddedClient {
    pub(crate) client: Core,
    /// The command that waits for each ticket; `None` if the ticket is free.
    pub(crate) pending_by_ticket: Vec<Option<Pending>>,
    pub(crate) free_tickets: Vec<usize>,
    pub(crate) long_calls: LongCalls,
    /// The pool's charge for the long replies that the client core is fetching.
    pub(crate) long_reply_memory: MemoryCharge,
    /// A reused buffer for encoding the part of a request that precedes the command's arguments.
    pub(crate) head_buffer: Vec<u8>,
}

impl EmbeddedClient {
    pub(super) fn new(settings: &Settings, pool: &Pool) -> Self {
        let options = Options {
            operation_timeout: settings.command_timeout,
            request_timeout: Micros(settings.command_timeout.0 / 2),
            in_order: true,
            frame_bytes_max: 1 << 20,
            seed: settings.seed,
            ..Options::default()
        };
        let mut client = Core::new(std::slice::from_ref(&settings.native_address), options);
        client.outwait_long_calls();
        client.share_stream(false);
        client.limit_long_replies(pool.long_bytes_max());
        let (pending_by_ticket, free_tickets, long_calls, long_reply_memory, head_buffer) =
            Default::default();
        Self { client, pending_by_ticket, free_tickets, long_calls, long_reply_memory, head_buffer }
    }

    pub(super) fn pending_for_parked_command(&mut self, command: &Parked) -> &mut Pending {
        let ticket = usize::try_from(command.ticket()).expect("tickets are positions");
        self.pending_by_ticket[ticket].as_mut().expect("it has no outcome")
    }

    /// Whether a call is in flight.
    pub(crate) const fn is_busy(&self) -> bool {
        self.pending_by_ticket.len() > self.free_tickets.len()
    }
}
