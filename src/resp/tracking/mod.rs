//! Client tracking: tells clients when the values that they cache may have changed. It owns who has read what.

mod barriers;
mod readers;
mod redirect;
mod tracker;

pub(crate) use barriers::Barriers;
pub(crate) use redirect::{is_found, target_gone};
pub(crate) use tracker::{Tracker, note_executed, note_write};
