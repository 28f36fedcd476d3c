//! Hashing and reading bytes, the same way on every machine and in every release.

pub mod content_hash;
mod reader;

pub use self::reader::{Reader, UnexpectedEnd};
