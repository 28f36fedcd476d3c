//! `rules` has one test for each merge rule. `model` checks random runs against `specification`.

mod logs;
mod model;
mod rules;
mod specification;
