//! `ACL LOG`: the commands and logins that the node's cores have denied.

use std::cmp::Reverse;

use sunstar_acl::LogEntry;
use sunstar_base::Time;
use sunstar_base::collections::ColdSort;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::context::{Context, CoreQuery, CoreReply};
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::protocol::{Args, Handled, WriteFields};

const DEFAULT_COUNT: i64 = 10;

pub(super) fn log(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    args.check_max_args(3)?;
    if args.is_word(2, "reset") {
        return Ok(gateway.run_on_cores(state, CoreQuery::ResetAclLog));
    }
    let count = if args.len() == 3 { args.integer(2)? } else { DEFAULT_COUNT };
    Ok(gateway.query_all_cores(state, CoreQuery::AclLog, move |cx, parts, writer| {
        // As in Redis, a lowered limit drops entries only when the next entry is added.
        let (mut entries, mut kept) =
            (Vec::new(), cx.stats.node_parameters.get_usize(Parameter::AclLogMax));
        for part in parts {
            if let CoreReply::AclLog(own) = part {
                kept = kept.max(own.len());
                entries.extend(own);
            }
        }
        entries.cold_sort_by_key(|entry| Reverse(entry.updated_at));
        entries.truncate(usize::try_from(count).unwrap_or(0).min(kept));
        writer.list(&entries, |entry, writer| describe_denial(cx, entry, writer));
    }))
}

fn describe_denial(cx: &Context, entry: &LogEntry, writer: &mut Writer<'_>) {
    let event = &entry.event;
    writer.map(10);
    writer.field("count").integer(entry.count.cast_signed());
    writer.text_field("reason", event.reason.name());
    writer.text_field("context", event.context);
    writer.text_field("object", &event.object);
    writer.text_field("username", &event.user);
    let age = cx.now.since(entry.updated_at).0 / 1_000;
    writer.field("age-seconds").double(&format!("{}.{:03}", age / 1_000, age % 1_000));
    writer.text_field("client-info", &entry.client_info);
    let date = |time: Time| ((cx.settings.wall_clock_offset_us + time.0) / 1_000).cast_signed();
    writer.field("entry-id").integer(entry.id.cast_signed());
    writer.field("timestamp-created").integer(date(entry.created_at));
    writer.field("timestamp-last-updated").integer(date(entry.updated_at));
}
