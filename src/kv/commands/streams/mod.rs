//! The commands on streams and their consumer groups.
//!
//! ```text
//! XADD ─▶ new to a group ─ XREADGROUP > ─▶ pending with a consumer ─ XACK ─▶ done
//!                                            │ time, or XNACK    ▲
//!                                            ▼                   │ XCLAIM, XAUTOCLAIM, XREADGROUP CLAIM
//!                                          idle ─────────────────┘
//! ```
//!
//! Each delivery is a write, so it is in the log before its consumer receives it. Arguments are checked in Redis'
//! order, which often looks at the key first.

mod acknowledging;
mod adding;
mod claiming;
mod deleting;
mod delivering;
mod groups;
mod ids;
mod info;
mod lookup;
mod member;
mod options;
mod pending;
mod query;
mod reading;
mod references;
mod replies;
mod trimming;

use sunstar_commands::StreamCommand;

pub(super) use self::delivering::validate_group_read;
use crate::calls::Handler;
use crate::calls::failure::unknown_subcommand;

pub(super) const fn handler(id: StreamCommand) -> Handler {
    match id {
        StreamCommand::XACK => acknowledging::acknowledge,
        StreamCommand::XACKDEL | StreamCommand::XDELEX => deleting::delete_ids,
        StreamCommand::XADD => adding::xadd,
        StreamCommand::XAUTOCLAIM => claiming::claim_idle,
        StreamCommand::XCLAIM => claiming::claim,
        StreamCommand::XDEL => deleting::delete,
        StreamCommand::XGROUP_CREATE => groups::create,
        StreamCommand::XGROUP_CREATECONSUMER => groups::create_consumer,
        StreamCommand::XGROUP_DELCONSUMER => groups::delete_consumer,
        StreamCommand::XGROUP_DESTROY => groups::destroy,
        StreamCommand::XGROUP_SETID => groups::set_id,
        StreamCommand::XINFO_CONSUMERS => info::consumers,
        StreamCommand::XINFO_GROUPS => info::groups,
        StreamCommand::XINFO_STREAM => info::stream,
        StreamCommand::XLEN => reading::length,
        StreamCommand::XNACK => acknowledging::xnack,
        StreamCommand::XPENDING => pending::pending,
        StreamCommand::XRANGE | StreamCommand::XREVRANGE => reading::range,
        StreamCommand::XREAD => reading::read,
        StreamCommand::XREADGROUP => delivering::read,
        StreamCommand::XSETID => adding::set_id,
        StreamCommand::XTRIM => trimming::trim,
        // Gateways answer `HELP`.
        StreamCommand::XGROUP
        | StreamCommand::XGROUP_HELP
        | StreamCommand::XINFO
        | StreamCommand::XINFO_HELP => |_, args, _| Err(unknown_subcommand(&args)),
    }
}
