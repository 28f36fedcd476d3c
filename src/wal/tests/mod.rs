//! Tests of the whole log: written data is recovered after crashes and damage.

mod builder;
mod damage;
mod end_mark;
mod format;
mod inspect;
mod model;
mod scenario;

use sunstar_base::{Bytes, GroupId, Index, NodeId, Term, WallTime};

use crate::testing::{Disk, test_config};
use crate::{
    BLOCK, BatchNumber, EntryRecord, HardStateRecord, Log, LogConfig, LogError, LossRecord,
    RecoveredGroup, SegmentId, SegmentWrite, SnapshotPosition,
};
