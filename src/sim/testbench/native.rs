//! Sends a command through the native protocol.

use sunstar_base::ConnectionId;
use sunstar_client::core::{Action, Core};
use sunstar_client::{Command, Options, Outcome};

use super::{Connection, Testbench, WAIT_MAX};
use crate::world::ClientEvent;

impl Testbench {
    /// Runs a command with a new native client, which is next to every node, and returns its value.
    ///
    /// # Panics
    /// If the command fails.
    pub fn call_natively(&mut self, command: Command<'_>) -> Vec<u8> {
        let mut core = Core::new(&self.world.spec.client_addresses(), Options::default());
        let (first, end) = (self.connections.len() as u64, self.world.now() + WAIT_MAX);
        let in_world = |own: ConnectionId| ConnectionId(first + own.0);
        let in_core = |id: ConnectionId| ConnectionId(id.0 - first);
        core.submit(self.world.now(), 0, command).expect("a valid command");
        loop {
            while let Some(action) = core.poll_action() {
                match action {
                    Action::Connect { connection, address } => {
                        let index = usize::try_from(in_world(connection).0).expect("an index");
                        self.connections.resize_with(index + 1, Connection::default);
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
                return applied.value.to_vec();
            }
            let (event, now) = (self.world.step(), self.world.now());
            assert!(now < end, "the outcome does not come");
            match event {
                Some(ClientEvent::Connected { connection }) if connection.0 >= first => {
                    core.handle_connected(in_core(connection), now);
                }
                Some(ClientEvent::Received { connection, bytes }) if connection.0 >= first => {
                    core.handle_bytes(in_core(connection), &bytes, now);
                }
                other => self.handle_event(other),
            }
            core.handle_timeout(now);
        }
    }
}
