//! Commands on positions.

use super::Command;

pub(super) const ROWS: &[Command] = &[
    Command::call("geoadd", "geo", "3.2.0", "Adds members with their coordinates."),
    Command::call("geodist", "geo", "3.2.0", "Measures the distance between two members."),
    Command::call("geohash", "geo", "3.2.0", "Reads positions as geohashes."),
    Command::call("geopos", "geo", "3.2.0", "Reads coordinates."),
    Command::call("georadius", "geo", "3.2.0", "Finds members around a point."),
    Command::call("georadius_ro", "geo", "3.2.10", "GEORADIUS without STORE."),
    Command::call("georadiusbymember", "geo", "3.2.0", "Finds members around another."),
    Command::call("georadiusbymember_ro", "geo", "3.2.10", "Read-only GEORADIUSBYMEMBER."),
    Command::call("geosearch", "geo", "6.2.0", "Finds members in a circle or box."),
    Command::call("geosearchstore", "geo", "6.2.0", "Stores what GEOSEARCH finds."),
];
