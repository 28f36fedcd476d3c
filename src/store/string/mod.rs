//! Strings: long ones as shared blocks, and one view for reading both long and short ones.

mod long;
mod parts;
mod str_ref;

pub use self::long::LongString;
pub(crate) use self::parts::StringPart;
pub use self::str_ref::StrRef;

#[cfg(test)]
mod tests;
