//! Reads at followers, and with leases.
