//! Sends a command through the native protocol.

use sunstar_base::{ConnectionId, Micros};
use sunstar_client::core::{Action, Core};
use sunstar_client::{Command, Options, Outcome};

use super::{Connection, Testbench, WAIT_MAX};
use crate::world::ClientEvent;

/// The number of connection IDs that are set aside for each native client.
const CONNECTIONS_MAX: usize = 64;

/// A Rust client of a [`Testbench`]. It is on node 0, which is next to every node unless a test sets its distance.
#[derive(Debug)]
pub struct NativeClient {
    core: Core,
    /// What is added to the client's own connection IDs to give those of the testbench.
    first_connection: u64,
}

impl Testbench {
    /// Returns a new native client. It runs only during its calls.
    pub fn native_client(&mut self) -> NativeClient {
        let first = self.connections.len();
        self.connections.resize_with(first + CONNECTIONS_MAX, Connection::default);
        let core = Core::new(&self.world.spec.client_addresses(), Options::default());
        NativeClient { core, first_connection: first as u64 }
    }

    /// Runs a command of a native client, and returns its value and the time that it took.
    ///
    /// # Panics
    /// If the command fails.
    pub fn call_natively(
        &mut self,
        client: &mut NativeClient,
        command: Command<'_>,
    ) -> (Vec<u8>, Micros) {
        let (core, first, began) = (&mut client.core, client.first_connection, self.world.now());
        let is_own = |id: ConnectionId| (first..first + CONNECTIONS_MAX as u64).contains(&id.0);
        let in_world = |own: ConnectionId| ConnectionId(first + own.0);
        let in_core = |id: ConnectionId| ConnectionId(id.0 - first);
        core.submit(began, 0, command).expect("a valid command");
        loop {
            while let Some(action) = core.poll_action() {
                match action {
                    Action::Connect { connection, address } => {
                        assert!(is_own(in_world(connection)), "too many connections");
                        self.world.connect(in_world(connection), &address);
                    }
                    Action::Send { connection } => {
                        self.world.send(in_world(connection), &core.take_unsent(connection));
                    }
                    Action::Close { connection } => self.world.close(in_world(connection)),
                }
            }
            if let Some(completion) = core.poll_completion() {
                let Outcome::Applied(applied) = completion.outcome else {
                    panic!("{completion:?}")
                };
                return (applied.value.to_vec(), self.world.now().since(began));
            }
            let (event, now) = (self.world.step(), self.world.now());
            assert!(now < began + WAIT_MAX, "the outcome does not come");
            match event {
                Some(ClientEvent::Connected { connection }) if is_own(connection) => {
                    core.handle_connected(in_core(connection), now);
                }
                Some(ClientEvent::Received { connection, bytes }) if is_own(connection) => {
                    core.handle_bytes(in_core(connection), &bytes, now);
                }
                Some(ClientEvent::Closed { connection }) if is_own(connection) => {
                    core.handle_closed(in_core(connection), now);
                }
                other => self.handle_event(other),
            }
            core.handle_timeout(now);
        }
    }
}
