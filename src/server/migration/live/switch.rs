//! Tells when the source takes no more writes.
//!
//! A replica's own settings say nothing about that. Its primary is asked instead, and the replica must have received
//! what the primary had written by then.

use sunstar_base::decimal;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::topology::{Role, field};
use super::trouble::Trouble;

/// A primary is *fenced* when `min-replicas-to-write` is at least this: it serves reads and refuses writes.
/// No real setup has so many replicas, so an outage is never mistaken for the switch.
pub(super) const FENCE: i64 = 999;

/// What a follower has achieved once it has applied all that the source holds now.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Goal {
    Following,
    /// The user has asked to finish.
    Finished,
    Fenced,
}

pub(super) struct Switch {
    role: Role,
    /// Of a replica, if it can be reached with the same credentials.
    primary: Option<Connection>,
    /// Whether that connection has broken. The link to the replica is then kept: without its primary, it would accept
    /// no new one.
    pub(super) has_lost_primary: bool,
    endpoint: Endpoint,
    /// The primary's goal, and its offset when that was first seen. Pings and expiring keys move the offset on.
    awaited: Option<(Goal, u64)>,
}

impl Switch {
    pub(super) fn open(
        source: &mut Connection,
        endpoint: &Endpoint,
        role: Role,
    ) -> Result<Self, Trouble> {
        let info = if role == Role::Replica { source.info("replication")? } else { String::new() };
        Ok(Self {
            role,
            primary: primary_of(&info, endpoint),
            has_lost_primary: false,
            endpoint: endpoint.clone(),
            awaited: None,
        })
    }

    /// Why a fence cannot be seen, if it cannot.
    pub(super) fn obstacle(
        &mut self,
        source: &mut Connection,
    ) -> Result<Option<&'static str>, Trouble> {
        let (connection, refusal) = match (self.role, &mut self.primary) {
            (Role::Primary, _) => (source, "refuses CONFIG GET"),
            (_, Some(primary)) => (primary, "is a replica whose primary refuses CONFIG GET"),
            (Role::Replica, None) => return Ok(Some("is a replica whose primary is out of reach")),
            (Role::Unknown, None) => return Ok(Some("refuses INFO")),
        };
        Ok(is_fenced(connection)?.is_none().then_some(refusal))
    }

    pub(super) fn goal(&mut self, source: &mut Connection, finish: bool) -> Result<Goal, Trouble> {
        let unfenced = if finish { Goal::Finished } else { Goal::Following };
        let goal_of = |primary: &mut Connection| {
            is_fenced(primary).map(|it| if it == Some(true) { Goal::Fenced } else { unfenced })
        };
        if self.has_lost_primary {
            self.primary = primary_of(&source.info("replication")?, &self.endpoint);
            self.has_lost_primary = self.primary.is_none();
        }
        let Some(primary) = &mut self.primary else {
            return if self.role == Role::Primary { goal_of(source) } else { Ok(unfenced) };
        };
        let (goal, theirs) =
            match goal_of(primary).and_then(|goal| Ok((goal, primary.info("replication")?))) {
                Err(Trouble::Passing(_) | Trouble::Orphaned(_)) => {
                    (self.primary, self.has_lost_primary, self.awaited) = (None, true, None);
                    return Ok(Goal::Following);
                }
                answers => answers?,
            };
        let ours = source.info("replication")?;
        let Some((written, received)) = offsets(&theirs, &ours) else {
            return Err(Trouble::Passing("it no longer follows the same primary".to_owned()));
        };
        self.awaited.take_if(|(earlier, _)| *earlier != goal);
        let (_, end) = *self.awaited.get_or_insert((goal, written));
        Ok(if received >= end { goal } else { Goal::Following })
    }
}

/// How to switch if no fence can be seen.
pub(super) fn without_fence() -> String {
    format!("stop all writers and run `kill -USR1 {}`", std::process::id())
}

fn primary_of(replica: &str, endpoint: &Endpoint) -> Option<Connection> {
    let (host, port) = (field(replica, "master_host")?, field(replica, "master_port")?);
    let endpoint = Endpoint { host: host.into(), port: port.parse().ok()?, ..endpoint.clone() };
    let mut primary = Connection::open(&endpoint).ok()?;
    offsets(&primary.info("replication").ok()?, replica).map(|_| primary)
}

/// From what they say to `INFO`, if they are a primary and its replica.
fn offsets(primary: &str, replica: &str) -> Option<(u64, u64)> {
    let offset = |info| field(info, "master_repl_offset")?.parse().ok();
    let is_pair = Role::of(primary) == Role::Primary
        && field(primary, "master_replid") == field(replica, "master_replid");
    offset(primary).zip(offset(replica)).filter(|_| is_pair)
}

/// `None` if the server does not say. A `min-replicas-max-lag` of 0 turns the fence off.
fn is_fenced(primary: &mut Connection) -> Result<Option<bool>, Trouble> {
    let settings = primary.settings("min-replicas-*")?;
    let number = |name: &str| decimal::read(settings.get(name.as_bytes())?);
    let both = number("min-replicas-to-write").zip(number("min-replicas-max-lag"));
    Ok(both.map(|(replicas, lag)| replicas >= FENCE && lag > 0))
}
