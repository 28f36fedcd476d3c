//! Whether the slots are gathered in few groups or spread over all, and why.
//!
//! Programs written for one Redis use any keys together, and hash slots have no locality. One group serves them several
//! times faster than many, until its core is full. So the slots stay together until spreading pays:
//!
//! ```text
//!  Manual ──first start──▶ New ──half of a node's memory──▶ Balanced ──a full core (`forecast`)──▶ Outgrown
//!     ▲                     └───────────────────────────────────────────────────────────────────────▲
//!     └── move, join, leave ── any layout ── gather, spread ──▶ Gathered, Pinned, Spread
//! ```
//!
//! After the first start, the cluster's own steps never gather. So no load can make them move slots back and forth.

use std::fmt;

/// How the slots are distributed over groups, and what caused that distribution.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// Slots are placed by the initial map, or by an operator's move, join or leave.
    #[default]
    Manual,
    /// All slots were placed in only a few of the groups when the cluster first started.
    New,
    /// An operator moved all slots into a few groups. The cluster may later spread them over all groups automatically.
    Gathered,
    /// An operator has put all slots in a few groups, and they are never spread out automatically.
    Pinned,
    /// Slots kept in few groups were spread just enough to fill the nodes evenly. Only release 0.1.3 does this.
    Widened,
    /// The slots were concentrated in a few groups, and the cluster has since moved some to balance memory or load.
    Balanced,
    /// An operator spread the slots over all groups.
    Spread,
    /// The hash slots, once kept in a few Raft groups, were spread over all groups because a CPU core was saturated.
    Outgrown {
        /// The busiest core's utilization: [`LoadForecast::busy_percent`](super::LoadForecast::busy_percent).
        busy_percent: u32,
        /// The predicted throughput with slots in all groups; see
        /// [`LoadForecast::throughput_percent`](super::LoadForecast::throughput_percent).
        throughput_percent: u32,
    },
}

impl Layout {
    /// Whether the cluster may spread its hash slots over more Raft groups without an operator's command.
    pub const fn is_automatic(self) -> bool {
        matches!(self, Self::New | Self::Gathered | Self::Widened | Self::Balanced)
    }

    /// Whether slots that share a group should stay together.
    pub const fn keeps_slots_together(self) -> bool {
        self.is_automatic() || matches!(self, Self::Pinned)
    }

    /// Returns the layout's stable name for JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::New => "new",
            Self::Gathered => "gathered",
            Self::Pinned => "pinned",
            Self::Widened => "widened",
            Self::Balanced => "balanced",
            Self::Spread => "spread",
            Self::Outgrown { .. } => "outgrown",
        }
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Manual => "placed by the first map or by an operator",
            Self::New => "gathered at the first start, until spreading pays",
            Self::Gathered => "gathered by an operator, until spreading pays",
            Self::Pinned => "gathered by an operator",
            Self::Widened => "spread just enough to fill the nodes evenly",
            Self::Balanced => "shifted to even out the nodes' bytes and load",
            Self::Spread => "spread by an operator",
            Self::Outgrown { busy_percent, throughput_percent } => {
                return write!(
                    f,
                    "spread because a core stayed {busy_percent}% busy, for an expected {throughput_percent}% of the throughput"
                );
            }
        })
    }
}
