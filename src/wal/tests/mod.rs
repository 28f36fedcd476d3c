//! Tests of the whole log: written data is recovered after crashes and damage.

mod builder;
mod damage;
mod end_mark;
mod format;
mod inspect;
mod model;
mod scenario;
