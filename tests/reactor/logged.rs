//! Captures the log messages that reactors emit.

use std::fmt::Debug;
use std::sync::mpsc::{Sender, channel};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The messages and fields that `work` logs at this level.
pub(crate) fn logged(level: Level, work: impl FnOnce()) -> Vec<String> {
    let (sender, lines) = channel();
    tracing::subscriber::with_default(Listener(level, sender), work);
    lines.try_iter().collect()
}

/// A subscriber that forwards the events of one level to a channel.
struct Listener(Level, Sender<String>);

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == self.0
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            _ = self.1.send(format!("{value:?}"));
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
