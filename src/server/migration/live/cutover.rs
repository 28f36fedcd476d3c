//! Detects when the source has stopped accepting writes, so that clients can switch over.
//!
//! If the source is a replica, its primary is checked instead, and the replica must have received all of the primary's
//! writes up to that point.

use sunstar_base::decimal;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::error::{LiveError, LiveResult};
use super::topology::{Role, info_field};

/// The `min-replicas-to-write` from which the source counts as deliberately read-only (*fenced*) for the cutover. No
/// real setup has so many replicas, so an outage is never mistaken for the cutover.
pub(super) const MIN_REPLICAS_TO_BLOCK_WRITES: i64 = 999;

/// The phase that the import enters once it has applied all of the source's current data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PhaseOnceCaughtUp {
    /// The import applies the source primary's changes as they arrive.
    Following,
    /// All writes made before the user asked to finish the import have been applied.
    Finished,
    /// The primary rejects writes, and all earlier writes have been applied.
    SourceWritesBlocked,
}

pub(super) struct CutoverMonitor {
    source_role: Role,
    /// A connection to the source's primary, if the source is a replica and the same credentials work.
    primary: Option<Connection>,
    /// Whether the source is a Redis replica whose primary is no longer reachable. The import then keeps its
    /// replication connection open, because such a replica would refuse a new one.
    pub(super) has_lost_primary: bool,
    endpoint: Endpoint,
    /// The import's next phase, and the replication offset that a source replica must reach first. The offset is read
    /// from its primary only once, because replication pings keep raising it.
    awaited_offset: Option<(PhaseOnceCaughtUp, u64)>,
}

impl CutoverMonitor {
    pub(super) fn open(
        source: &mut Connection,
        endpoint: &Endpoint,
        source_role: Role,
    ) -> LiveResult<Self> {
        let info =
            if source_role == Role::Replica { source.info("replication")? } else { String::new() };
        let (primary, endpoint) = (connect_to_primary(&info, endpoint), endpoint.clone());
        Ok(Self { source_role, primary, has_lost_primary: false, endpoint, awaited_offset: None })
    }

    /// Returns why the import cannot detect that the source rejects writes, or `None` if it can.
    pub(super) fn manual_cutover_reason(
        &mut self,
        source: &mut Connection,
    ) -> LiveResult<Option<&'static str>> {
        let (connection, refusal) = match (self.source_role, &mut self.primary) {
            (Role::Primary, _) => (source, "refuses CONFIG GET"),
            (_, Some(primary)) => (primary, "is a replica whose primary refuses CONFIG GET"),
            (Role::Replica, None) => return Ok(Some("is a replica whose primary is out of reach")),
            (Role::Unknown, None) => return Ok(Some("refuses INFO")),
        };
        Ok(rejects_writes(connection)?.is_none().then_some(refusal))
    }

    pub(super) fn phase_once_caught_up(
        &mut self,
        source: &mut Connection,
        finish: bool,
    ) -> LiveResult<PhaseOnceCaughtUp> {
        let unfenced =
            if finish { PhaseOnceCaughtUp::Finished } else { PhaseOnceCaughtUp::Following };
        let goal_of = |primary: &mut Connection| {
            rejects_writes(primary).map(|it| {
                if it == Some(true) { PhaseOnceCaughtUp::SourceWritesBlocked } else { unfenced }
            })
        };
        if self.has_lost_primary {
            self.primary = connect_to_primary(&source.info("replication")?, &self.endpoint);
            self.has_lost_primary = self.primary.is_none();
        }
        let Some(primary) = &mut self.primary else {
            return if self.source_role == Role::Primary { goal_of(source) } else { Ok(unfenced) };
        };
        let (goal, primary_info) =
            match goal_of(primary).and_then(|goal| Ok((goal, primary.info("replication")?))) {
                Err(LiveError::Transient(_) | LiveError::PrimaryLost(_)) => {
                    (self.primary, self.has_lost_primary, self.awaited_offset) = (None, true, None);
                    return Ok(PhaseOnceCaughtUp::Following);
                }
                answers => answers?,
            };
        let ours = source.info("replication")?;
        let Some((written, received)) = replication_offsets(&primary_info, &ours) else {
            return Err(LiveError::Transient("it no longer follows the same primary".to_owned()));
        };
        self.awaited_offset.take_if(|(earlier, _)| *earlier != goal);
        let (_, end) = *self.awaited_offset.get_or_insert((goal, written));
        Ok(if received >= end { goal } else { PhaseOnceCaughtUp::Following })
    }
}

/// Returns instructions for a manual switchover, for when the import cannot detect that writes are rejected.
pub(super) fn manual_cutover_hint() -> String {
    format!("stop all writers and run `kill -USR1 {}`", std::process::id())
}

fn connect_to_primary(replica: &str, endpoint: &Endpoint) -> Option<Connection> {
    let (host, port) = (info_field(replica, "master_host")?, info_field(replica, "master_port")?);
    let endpoint = Endpoint { host: host.into(), port: port.parse().ok()?, ..endpoint.clone() };
    let mut primary = Connection::open(&endpoint).ok()?;
    replication_offsets(&primary.info("replication").ok()?, replica).map(|_| primary)
}

/// Returns the replication offsets in two `INFO` replies, if they are from a primary and its replica.
fn replication_offsets(primary: &str, replica: &str) -> Option<(u64, u64)> {
    let offset = |info| info_field(info, "master_repl_offset")?.parse().ok();
    let is_pair = Role::from_info(primary) == Role::Primary
        && info_field(primary, "master_replid") == info_field(replica, "master_replid");
    offset(primary).zip(offset(replica)).filter(|_| is_pair)
}

/// Returns whether `min-replicas-*` makes the primary reject writes, or `None` if unknown. A max lag of 0 disables it.
fn rejects_writes(primary: &mut Connection) -> LiveResult<Option<bool>> {
    let settings = primary.config_get("min-replicas-*")?;
    let number = |name: &str| decimal::read(settings.get(name.as_bytes())?);
    let both = number("min-replicas-to-write").zip(number("min-replicas-max-lag"));
    Ok(both.map(|(replicas, lag)| replicas >= MIN_REPLICAS_TO_BLOCK_WRITES && lag > 0))
}
