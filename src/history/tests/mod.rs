//! Tests the checkers on known valid and invalid histories.

mod agreement;
mod examples;
mod notation;
