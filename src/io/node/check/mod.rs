//! Checks whether a machine is suitable for a node. Unlike `preflight`, which stops at the first unmet requirement,
//! this reports all of them, as well as performance problems.

mod kernel;
mod storage;

use std::fmt::Display;

use serde::Serialize;
use sunstar_base::Micros;

use super::disk_profile::DiskProfile;
use super::preflight::bind;
use crate::config::NodeConfig;
use crate::data_dir::{DataDir, DataDirError};

/// The severity of a check's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CheckStatus {
    /// The check passed.
    Ok,
    /// The node starts, but something needs attention.
    Warn,
    /// The node cannot start, or cannot take writes.
    Fail,
}

impl CheckStatus {
    /// Returns the status as printed in the results table: `ok`, `WARN` or `FAIL`.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "WARN",
            Self::Fail => "FAIL",
        }
    }
}

/// The result of one check.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// The name of the check.
    pub name: &'static str,
    /// The severity of the result.
    pub grade: CheckStatus,
    /// The observation and, for a warning or failure, the remedy.
    pub message: String,
}

impl Finding {
    /// A check that has passed.
    pub fn ok(name: &'static str, found: impl Display) -> Self {
        Self { name, grade: CheckStatus::Ok, message: found.to_string() }
    }

    fn failed(name: &'static str, error: impl Display) -> Self {
        Self { grade: CheckStatus::Fail, ..Self::ok(name, error) }
    }

    fn from_result(name: &'static str, result: Result<impl Display, impl Display>) -> Self {
        result.map_or_else(|error| Self::failed(name, error), |found| Self::ok(name, found))
    }

    /// Adds `advice` as a warning if it `applies`, unless the check has failed already.
    #[must_use]
    pub fn warn_if(self, applies: bool, advice: &str) -> Self {
        if !applies || self.grade == CheckStatus::Fail {
            return self;
        }
        Self { grade: CheckStatus::Warn, message: format!("{}. {advice}", self.message), ..self }
    }
}

/// Checks the machine and, if it can, measures the disk for `duration`. Leaves no file behind: one owned by root
/// could lock the service's user out.
pub fn check_machine(config: &NodeConfig, duration: Micros) -> (Vec<Finding>, Option<DiskProfile>) {
    let mut findings = kernel::run_checks(config);
    let identity = DataDir::check(config);
    if matches!(identity, Err(DataDirError::Locked { .. })) {
        let advice = "A node is using it: stop the node to check the ports and the disk";
        findings.push(Finding::ok("data_dir", config.data_dir.display()).warn_if(true, advice));
        return (findings, None);
    }
    findings
        .push(Finding::from_result("ports", bind(config).map(|_| "all listen addresses are free")));
    findings.push(Finding::from_result("data_dir", identity.map(|()| config.data_dir.display())));
    let (storage_findings, profile) = storage::run_checks(config, duration);
    findings.extend(storage_findings);
    (findings, profile)
}
