//! Liveness: whether every group takes writes, and how soon.

use std::time::Duration;

use sunstar_base::Micros;
use sunstar_client::blocking::Client;
use sunstar_client::{Command, Options};

use crate::map::Map;
use crate::pace::Pace;
use crate::trouble::{Result, Trouble};

/// A key in each group that owns slots.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    targets: Vec<String>,
    keys: Vec<String>,
}

impl Probe {
    /// A probe of the groups in `map`. While slots are on their way another group than there may answer:
    /// somebody must.
    pub(crate) fn new(targets: Vec<String>, map: &Map) -> Self {
        Self { targets, keys: map.keys().into_values().collect() }
    }

    /// Waits until every key has taken a write that began from now on; how long that took.
    ///
    /// # Errors
    /// If it takes too long by far, or Ctrl-C comes.
    pub(crate) fn await_writes(&self, pace: &Pace) -> Result<Duration> {
        let start = pace.running_time();
        let mut waiting = self.keys.clone();
        pace.wait_for("every group takes writes", PATIENCE, || {
            let Ok(mut client) = self.connect() else { return Ok(None) };
            write(&mut client, &mut waiting, b"");
            Ok(waiting.is_empty().then_some(()))
        })?;
        Ok(pace.running_time().saturating_sub(start))
    }

    /// A client of its own each time: it has no memory of who led, and no connection to the dead.
    fn connect(&self) -> Result<Client> {
        let options = Options {
            operation_timeout: Micros::from_secs(10),
            request_timeout: Micros::from_millis(700),
            connect_timeout: Micros::from_millis(700),
            ..Options::default()
        };
        Client::connect(&self.targets, options).map_err(|error| Trouble::broken(error.to_string()))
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

/// After this a cluster counts as dead, not as late.
const PATIENCE: Duration = Duration::from_mins(2);
