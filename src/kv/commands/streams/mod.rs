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

mod ack;
mod add;
mod claim;
mod consumer;
mod delete;
mod groups;
mod ids;
mod info;
mod lookup;
mod options;
mod pending;
mod query;
mod read;
mod read_group;
mod references;
mod replies;
mod trim;

use sunstar_commands::StreamCommand;

pub(super) use self::read_group::validate_group_read;
use crate::calls::Handler;
use crate::calls::failure::unknown_subcommand;

pub(super) const fn handler(id: StreamCommand) -> Handler {
    match id {
        StreamCommand::XACK => ack::xack,
        StreamCommand::XACKDEL | StreamCommand::XDELEX => delete::delete_ids,
        StreamCommand::XADD => add::xadd,
        StreamCommand::XAUTOCLAIM => claim::xautoclaim,
        StreamCommand::XCLAIM => claim::xclaim,
        StreamCommand::XDEL => delete::xdel,
        StreamCommand::XGROUP_CREATE => groups::create,
        StreamCommand::XGROUP_CREATECONSUMER => groups::create_consumer,
        StreamCommand::XGROUP_DELCONSUMER => groups::delete_consumer,
        StreamCommand::XGROUP_DESTROY => groups::destroy,
        StreamCommand::XGROUP_SETID => groups::set_id,
        StreamCommand::XINFO_CONSUMERS => info::xinfo_consumers,
        StreamCommand::XINFO_GROUPS => info::xinfo_groups,
        StreamCommand::XINFO_STREAM => info::xinfo_stream,
        StreamCommand::XLEN => read::xlen,
        StreamCommand::XNACK => ack::xnack,
        StreamCommand::XPENDING => pending::xpending,
        StreamCommand::XRANGE | StreamCommand::XREVRANGE => read::xrange,
        StreamCommand::XREAD => read::xread,
        StreamCommand::XREADGROUP => read_group::xreadgroup,
        StreamCommand::XSETID => add::xsetid,
        StreamCommand::XTRIM => trim::xtrim,
        // The `HELP` subcommands need no handler here, because the gateway answers them.
        StreamCommand::XGROUP
        | StreamCommand::XGROUP_HELP
        | StreamCommand::XINFO
        | StreamCommand::XINFO_HELP => |_, args, _| Err(unknown_subcommand(&args)),
    }
}
