//! Redis' RDB format.
