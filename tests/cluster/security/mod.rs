//! Tests TLS, users and permissions on real nodes.

mod authorities;
mod certificates;
mod sessions;
mod tls;
mod users;
