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
        StreamCommand::XACK => acknowledging::xack,
        StreamCommand::XACKDEL | StreamCommand::XDELEX => deleting::delete_ids,
        StreamCommand::XADD => adding::xadd,
        StreamCommand::XAUTOCLAIM => claiming::claim_idle,
        StreamCommand::XCLAIM => claiming::xclaim,
        StreamCommand::XDEL => deleting::xdel,
        StreamCommand::XGROUP_CREATE => groups::create,
        StreamCommand::XGROUP_CREATECONSUMER => groups::create_consumer,
        StreamCommand::XGROUP_DELCONSUMER => groups::delete_consumer,
        StreamCommand::XGROUP_DESTROY => groups::destroy,
        StreamCommand::XGROUP_SETID => groups::set_id,
        StreamCommand::XINFO_CONSUMERS => info::xinfo_consumers,
        StreamCommand::XINFO_GROUPS => info::xinfo_groups,
        StreamCommand::XINFO_STREAM => info::xinfo_stream,
        StreamCommand::XLEN => reading::xlen,
        StreamCommand::XNACK => acknowledging::xnack,
        StreamCommand::XPENDING => pending::xpending,
        StreamCommand::XRANGE | StreamCommand::XREVRANGE => reading::xrange,
        StreamCommand::XREAD => reading::xread,
        StreamCommand::XREADGROUP => delivering::xreadgroup,
        StreamCommand::XSETID => adding::xsetid,
        StreamCommand::XTRIM => trimming::xtrim,
        // Gateways answer `HELP`.
        StreamCommand::XGROUP
        | StreamCommand::XGROUP_HELP
        | StreamCommand::XINFO
        | StreamCommand::XINFO_HELP => |_, args, _| Err(unknown_subcommand(&args)),
    }
}
