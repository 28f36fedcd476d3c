//! `ACL LOG`: what the node's cores have refused.

use std::cmp::Reverse;

use sunstar_acl::{Log, LogEntry};
use sunstar_base::Time;
use sunstar_wire::resp::{Protocol, Writer};

use crate::burst::too_many;
use crate::connection::Connection;
use crate::data::{NOT_AN_INTEGER, integer};
use crate::gateway::Gateway;
use crate::inquiry::{Part, Question};
use crate::table::{Args, Verdict};

const SHOWN_BY_DEFAULT: usize = 10;

pub(super) fn log(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let count = match args.get(2).map(integer) {
        _ if args.len() > 3 => return gateway.refuse(state, &too_many(args)),
        _ if args.is(2, "reset") => {
            return gateway.ask(state, Question::ForgetRefusals, |_, _, writer| writer.ok());
        }
        None => SHOWN_BY_DEFAULT,
        Some(Some(count)) => usize::try_from(count).unwrap_or(0),
        Some(None) => return gateway.refuse(state, NOT_AN_INTEGER),
    };
    gateway.ask(state, Question::Refusals, move |gateway, parts, writer| {
        let entries = parts.into_iter().flat_map(|part| match part {
            Part::Refusals(entries) => entries,
            _ => Vec::new(),
        });
        let mut entries: Vec<_> = entries.collect();
        entries.sort_by_key(|entry| Reverse(entry.updated));
        entries.truncate(count.min(Log::ENTRIES_MAX));
        writer.array(entries.len());
        for entry in &entries {
            gateway.describe_refusal(entry, writer);
        }
    })
}

impl Gateway {
    /// This core's entries, under numbers that no other core uses.
    pub(crate) fn refusals(&self) -> Vec<LogEntry> {
        let (core, smp) = (u64::from(self.settings.core), u64::from(self.settings.smp));
        self.guard()
            .log
            .entries()
            .map(|entry| LogEntry { id: entry.id * smp + core, ..entry.clone() })
            .collect()
    }

    fn describe_refusal(&self, entry: &LogEntry, writer: &mut Writer<'_>) {
        let event = &entry.event;
        writer.map(10);
        writer.text("count");
        writer.integer(entry.count.cast_signed());
        let texts =
            [event.reason.name().as_bytes(), event.context.as_bytes(), &event.object, &event.user];
        for (field, text) in ["reason", "context", "object", "username"].into_iter().zip(texts) {
            writer.text(field);
            writer.bulk(text);
        }
        let age = self.now.since(entry.updated).0 / 1_000;
        let age = format!("{}.{:03}", age / 1_000, age % 1_000);
        writer.text("age-seconds");
        match writer.protocol() {
            Protocol::Resp2 => writer.text(&age),
            Protocol::Resp3 => writer.encoded(format!(",{age}\r\n").as_bytes()),
        }
        writer.text("client-info");
        writer.text(&entry.client);
        let date = |time: Time| (self.settings.wall_offset + time.0) / 1_000;
        for (field, number) in [
            ("entry-id", entry.id),
            ("timestamp-created", date(entry.created)),
            ("timestamp-last-updated", date(entry.updated)),
        ] {
            writer.text(field);
            writer.integer(number.cast_signed());
        }
    }
}
