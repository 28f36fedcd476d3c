//! Replies recorded from Redis 7.2, and where ours differ on purpose.

use super::TestHost;

#[test]
fn geo_commands_match_recorded_redis_replies() {
    TestHost::new().assert_replies(
        "GEOADD {t}g 10.75 59.91 oslo 5.32 60.39 bergen 179.9 -16.5 east -179.9 -16.5 west => :4
         GEOADD {t}g 0 0 fine 0 86 pole => -ERR invalid longitude,latitude pair 0.000000,86.000000
         ZMSCORE {t}g oslo fine => *2 ,3684363709426071 _
         GEOPOS {t}g oslo => *1 *2 ,10.75000137090682983 ,59.90999888838879883
         GEOHASH {t}g bergen none => *2 $11 u4ez919vhz0 _
         GEODIST {t}g oslo bergen km => $8 305.2213
         GEORADIUS {t}g 8 60 200 km DESC WITHDIST => *2 *2 $6 bergen $8 154.3708 *2 $4 oslo $8 153.4599
         GEOSEARCH {t}g FROMMEMBER west BYBOX 50 1 km ASC => *2 $4 west $4 east
         GEOSEARCH {t}g FROMMEMBER oslo BYBOX 700 100 km => *1 $4 oslo
         GEOSEARCH {t}g FROMLONLAT 0 0 BYRADIUS inf m => *4 $6 bergen $4 oslo $4 east $4 west
         GEOSEARCHSTORE {t}g {t}g FROMLONLAT 6 60 BYRADIUS 500 km COUNT 1 => :1
         ZRANGE {t}g 0 -1 => *1 $6 bergen
         GEORADIUS_RO {t}g 8 60 200 km STORE {t}g => -ERR syntax error",
    );
}

#[test]
fn hyperloglog_commands_match_recorded_redis_replies() {
    TestHost::new().assert_replies(
        "PFADD {t}p a b c => :1
         PFSELFTEST => +OK
         PFADD {t}p c => :0
         PFADD {t}q c d => :1
         PFDEBUG DECODE {t}q => $32 Z:7292 v:1,1 Z:1143 v:1,1 Z:7947
         PFDEBUG TODENSE {t}q => :1
         PFCOUNT {t}p {t}q {t}none => :4
         PFMERGE {t}r {t}p {t}q => +OK
         STRLEN {t}r => :12304
         APPEND {t}p x => :28
         PFCOUNT {t}p => -INVALIDOBJ Corrupted HLL object detected
         APPEND {t}r x => :12305
         PFADD {t}r a => -WRONGTYPE Key is not a valid HyperLogLog string value.",
    );
}

/// Unlike Sunstar, Redis wraps the `LSET` index 2³² to the first element, and keeps the sign of a negative zero.
#[test]
fn replies_differ_from_redis_as_documented() {
    TestHost::new().assert_replies(
        "RPUSH {t}l a => :1
         LSET {t}l 4294967296 b => -ERR index out of range
         ZADD {t}z 0 a => :1
         ZUNION 1 {t}z WEIGHTS -1 WITHSCORES => *+1 *2 $1 a ,0",
    );
}
