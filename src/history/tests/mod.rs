//! Tests the checkers on known valid and invalid histories.

mod agreement;
mod notation;
mod verdicts;
