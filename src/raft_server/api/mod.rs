//! The plain types that callers pass and get back.

pub(crate) mod config;
pub(crate) mod disk_machine;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod machine;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod status;
pub(crate) mod storage_error;
pub(crate) mod validation;
