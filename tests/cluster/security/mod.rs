//! Tests TLS, users and permissions on real nodes.

mod authorities;
mod certificates;
mod closed;
mod sessions;
mod tls;
mod users;
