//! The proof that a gateway's node sends with its reads, so that their leader need not ask a majority.

use sunstar_base::{Incarnation, NodeId, Term};

use crate::flat::FlatTable;
use crate::frame::{Frame, FrameKind};
use crate::generated::client::Read;

/// A follower's statement that it was still in `term` after some reads had arrived at its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voucher {
    /// The follower's node.
    pub node: NodeId,
    /// The ID of that node's data directory.
    pub incarnation: Incarnation,
    /// The follower's term.
    pub term: Term,
}

impl Voucher {
    /// Returns the voucher of a `Read` frame, if it has a well-formed one.
    pub fn of_frame(frame: &Frame<'_>) -> Option<Self> {
        let read = FlatTable::root(frame.body_if_kind_matches(FrameKind::Read).ok()?).ok()?;
        Some(Self {
            node: NodeId(read.u64(Read::VT_VOUCHER_NODE).ok().filter(|&node| node != 0)?),
            incarnation: Incarnation(read.u64(Read::VT_VOUCHER_INCARNATION).ok()?),
            term: Term(read.u64(Read::VT_VOUCHER_TERM).ok()?),
        })
    }
}
