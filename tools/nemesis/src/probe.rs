//! Checks liveness by measuring how soon every group accepts writes.

use std::time::Duration;

use sunstar_base::Micros;
use sunstar_client::blocking::Client;
use sunstar_client::{Command, Options};

use crate::clients::impatient;
use crate::map::Map;
use crate::pace::Pace;
use crate::trouble::Result;

/// A key in each group that owns slots.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    targets: Vec<String>,
    keys: Vec<String>,
}

impl Probe {
    /// Creates a probe of the groups in `map`. While slots move, a different group may accept a key, but some
    /// group must.
    pub(crate) fn new(targets: Vec<String>, map: &Map) -> Self {
        Self { targets, keys: map.keys().into_values().collect() }
    }

    /// Waits until a new write to every key has succeeded, and returns how long that took.
    ///
    /// # Errors
    /// If the writes do not succeed within two minutes, or on Ctrl-C.
    pub(crate) fn await_writes(&self, pace: &Pace) -> Result<Duration> {
        let options = Options { operation_timeout: Micros::from_secs(10), ..impatient() };
        let start = pace.running_time();
        let mut waiting = self.keys.clone();
        pace.wait_for("every group takes writes", PATIENCE, || {
            // A new client remembers no leader, and has no connection to a dead node.
            let Ok(mut client) = Client::connect(&self.targets, options) else { return Ok(None) };
            write(&mut client, &mut waiting, b"");
            Ok(waiting.is_empty().then_some(()))
        })?;
        Ok(pace.running_time().saturating_sub(start))
    }
}

/// Writes `value` to all `keys` at once, and keeps only the keys whose write failed.
pub(crate) fn write(client: &mut Client, keys: &mut Vec<String>, value: &[u8]) {
    let put = |key: String| {
        let ticket = client.submit(Command::Put { key: key.as_bytes(), value });
        (key, ticket.expect("a sound command"))
    };
    for (key, ticket) in keys.drain(..).map(put).collect::<Vec<_>>() {
        keys.extend(client.wait(ticket).is_err().then_some(key));
    }
}

/// The timeout after which a cluster counts as dead rather than slow.
const PATIENCE: Duration = Duration::from_mins(2);
