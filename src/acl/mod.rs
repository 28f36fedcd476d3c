//! Users and their rights, as Redis defines them.
