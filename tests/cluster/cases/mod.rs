//! What once went wrong for people, and has to stay right. Each case names its kind: look for more of that kind.
//!
//! Three more are in other modules:
//! - a lost wake-up: `starts::a_node_starts_and_stops_beside_busy_threads`;
//! - a lasting error taken for a passing one, and tried again for ever:
//!   `starts::what_a_limit_forbids_is_named_and_not_tried_for_ever`;
//! - what a node computes from its own machine is part of the cluster's identity:
//!   `replacement::a_replacement_may_have_another_number_of_cores`.

mod clocks;
mod output;
mod redis;
mod starts;
