//! Tests of the string, bitmap, scan, sorted set and geo features added after Redis 7.2.

use sunstar_base::ClusterVersion;

use super::TestHost;

#[test]
fn set_and_delete_honour_value_conditions() {
    TestHost::new().assert_replies(
        "SET {t}a x IFEQ abc => _
         SET {t}a abc IFNE abc EX 5 => +OK
         DIGEST {t}a => $16 78af5f94892f3950
         SET {t}a x IFDNE 78AF5F94892F3950 => _
         SET {t}a x IFDEQ 78 GET => -ERR must be exactly 16 hexadecimal characters
         SET {t}a x IFEQ abc XX => -ERR syntax error
         SET {t}a x IFEQ ab GET => $3 abc
         SET {t}a NX IFDEQ 78af5f94892f3950 KEEPTTL => +OK
         TTL {t}a => :5
         SET {t}a b IFEQ NX => +OK
         DELEX {t}a IFNE b => :0
         DELEX {t}a IF b => -ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE
         DELIFEQ {t}a c => :0
         DELIFEQ {t}a b => :1
         DELEX {t}a IFNE b => :0
         RPUSH {t}a x => :1
         DELEX {t}a IFNE b => -ERR Key should be of string type if conditions are specified
         DELEX {t}a => :1
         SETRANGE {t}long 2000000 x => :2000001
         DELEX {t}long IFDEQ b9f561bed9ebf3a9 => :1",
    );
}

#[test]
fn msetex_applies_one_condition_and_ttl_to_all_keys() {
    TestHost::new().assert_replies(
        "MSETEX 2 {t}a 1 {t}b 2 NX EX 5 => :1
         MSETEX 2 {t}c 3 {t}b 3 NX => :0
         MSETEX 2 {t}a 3 {t}c 3 XX => :0
         MSETEX 2 {t}a 3 {t}c => -ERR wrong number of key-value pairs
         MSETEX 1 {t}a 3 EX 0 => -ERR invalid expire time in 'msetex' command
         MGET {t}a {t}b {t}c => *3 $1 1 $1 2 _
         MSETEX 1 {t}b 4 XX KEEPTTL => :1
         TTL {t}b => :5
         MSETEX 1 {t}b 4 => :1
         TTL {t}b => :-1",
    );
}

#[test]
fn increx_respects_its_bounds() {
    TestHost::new().assert_replies(
        "INCREX {t}n BYINT 5 UBOUND 4 EX 9 => *2 :0 :0
         EXISTS {t}n => :0
         INCREX {t}n BYINT 5 UBOUND 4 SATURATE EX 9 ENX => *2 :4 :4
         INCREX {t}n EX 99 ENX => *2 :5 :1
         TTL {t}n => :9
         INCREX {t}n BYINT 9223372036854775807 => *2 :5 :0
         INCREX {t}n UBOUND -9223372036854775807 SATURATE => -ERR applied increment would overflow
         INCREX {t}n BYFLOAT -9 LBOUND 0.1 UBOUND inf SATURATE PERSIST => *2 ,0.1 ,-4.9
         TTL {t}n => :-1
         SET {t}n -9e20 => +OK
         INCREX {t}n BYFLOAT -9e20 => -ERR applied increment would be Infinity",
    );
}

/// The last polygon spans longitudes -179 to 179 by way of 0, although its computed centre lies at 180.
#[test]
fn a_polygon_may_be_concave_or_wide() {
    TestHost::new().assert_replies(
        "GEOADD {t}g 1 1 left 5 8 notch 9 2 right 20 1 far => :4
         GEOSEARCH {t}g BYPOLYGON 5 0 0 10 0 10 9 5 3 0 9 ASC => *2 $5 right $4 left
         GEOSEARCH {t}g BYPOLYGON 3 0 0 10 0 10 => -ERR GEOSEARCH BYPOLYGON must have at least 3 vertices
         GEOSEARCH {t}g BYPOLYGON 3 0 0 10 0 10 9 FROMLONLAT 1 1 => -ERR syntax error
         GEOSEARCH {t}g BYPOLYGON 4 -179 7 179 7 179 9 -179 9 => *1 $5 notch",
    );
}

#[test]
fn entries_of_version_4_keep_their_replies() {
    const SYNTAX_ERROR: &str = "-ERR syntax error";
    let [mut old, mut new] =
        [ClusterVersion::FOURTH, ClusterVersion::FIFTH].map(TestHost::at_version);
    for (command, before, now) in [
        // The low bits of the three values are 0011, 0101 and 1001.
        ("MSET {t}a 3 {t}b e {t}c y", "+OK", "+OK"),
        ("BITOP DIFF {t}d {t}a {t}b {t}c", SYNTAX_ERROR, ":1"),
        ("GET {t}d", "_", "$1 \x02"),
        ("BITOP DIFF1 {t}d {t}a {t}b {t}c", SYNTAX_ERROR, ":1"),
        ("GET {t}d", "_", "$1 L"),
        ("BITOP ANDOR {t}d {t}a {t}b {t}c", SYNTAX_ERROR, ":1"),
        ("GET {t}d", "_", "$1 1"),
        ("BITOP ONE {t}d {t}a {t}b {t}c", SYNTAX_ERROR, ":1"),
        ("GET {t}d", "_", "$1 \x0e"),
        ("BITCOUNT {t}none 0", ":0", SYNTAX_ERROR),
        ("BITPOS {t}none 1 0 1 x", ":-1", SYNTAX_ERROR),
        (
            "LREM {t}none -9223372036854775808 x",
            ":0",
            "-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        ),
        ("SET {t}a 4 IFEQ 3", SYNTAX_ERROR, "+OK"),
        ("HSET {t}h f v", ":1", ":1"),
        ("HSCAN {t}h 0 NOVALUES COUNT 5", SYNTAX_ERROR, "*2 $1 0 *1 $1 f"),
        ("HSCAN {t}none -1", "*2 $1 0 *0", "-ERR invalid cursor"),
        ("GEOADD {t}z 2 1 m", ":1", ":1"),
        ("GEOSEARCH {t}z BYPOLYGON 3 0 0 4 0 4 4", SYNTAX_ERROR, "*1 $1 m"),
        ("ZSCAN {t}z 0 NOSCORES", SYNTAX_ERROR, "*2 $1 0 *1 $1 m"),
        ("ZSCAN {t}z 0 NOVALUES", SYNTAX_ERROR, "-ERR NOVALUES option can only be used in HSCAN"),
        (
            "ZINTER 2 {t}z {t}z WEIGHTS 2 3 AGGREGATE COUNT WITHSCORES",
            SYNTAX_ERROR,
            "*+1 *2 $1 m ,5",
        ),
    ] {
        assert_eq!([old.send(command), new.send(command)], [before, now], "{command}");
    }
    for command in ["DELEX {t}a", "DELIFEQ {t}a 3", "DIGEST {t}a", "INCREX {t}a", "MSETEX 1 {t}a 1"]
    {
        assert!(old.send(command).starts_with("-ERR unknown command"), "{command}");
    }
}
