//! Geospatial commands.

use super::prelude::*;

family! {
    Geo(GeoCommand), Command::collection_defaults("geo", Categories::GEO);

    GEOADD("geoadd", -5, [WRITE DENYOOM], Safe, "3.2.0", "Adds members with their coordinates.")
        { synopsis: "key [condition: NX | XX] [CH] <data: longitude latitude member> ...", keys: &[first(RW_UPDATE)],
          event: EmitPerChangedKey(sorted_set("zadd")) }
    GEODIST("geodist", -4, [READONLY], Safe, "3.2.0", "Measures the distance between two members.")
        { synopsis: "key member1 member2 [unit: M | KM | FT | MI]", keys: &[first(RO_ACCESS)] }
    GEOHASH("geohash", -2, [READONLY], Safe, "3.2.0", "Reads positions as geohashes.")
        { synopsis: "key [member ...]", keys: &[first(RO_ACCESS)] }
    GEOPOS("geopos", -2, [READONLY], Safe, "3.2.0", "Reads coordinates.")
        { synopsis: "key [member ...]", keys: &[first(RO_ACCESS)] }
    GEORADIUS("georadius", -6, [WRITE DENYOOM], Safe, "3.2.0", "Finds members around a point.")
        { synopsis: "key longitude latitude radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
              [count-block: COUNT count [ANY]] [order: ASC | DESC] [store: STORE key | STOREDIST key]",
          keys: &[first(RO_ACCESS), key_spec_with_search(KeySearchMethod::Keyword("STORE"), 6, OW_UPDATE),
                  key_spec_with_search(KeySearchMethod::Keyword("STOREDIST"), 6, OW_UPDATE)], event: EmitOrDel(sorted_set("georadiusstore")) }
    GEORADIUS_RO("georadius_ro", -6, [READONLY], Safe, "3.2.10", "GEORADIUS without STORE.")
        { synopsis: "key longitude latitude radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
              [count-block: COUNT count [ANY]] [order: ASC | DESC]", keys: &[first(RO_ACCESS)] }
    GEORADIUSBYMEMBER("georadiusbymember", -5, [WRITE DENYOOM], Safe, "3.2.0", "Finds members around another.")
        { synopsis: "key member radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [count-block: \
              COUNT count [ANY]] [order: ASC | DESC] [store: STORE key | STOREDIST key]",
          keys: &[first(RO_ACCESS), key_spec_with_search(KeySearchMethod::Keyword("STORE"), 5, OW_UPDATE),
                  key_spec_with_search(KeySearchMethod::Keyword("STOREDIST"), 5, OW_UPDATE)], event: EmitOrDel(sorted_set("georadiusstore")) }
    GEORADIUSBYMEMBER_RO("georadiusbymember_ro", -5, [READONLY], Safe, "3.2.10", "Read-only GEORADIUSBYMEMBER.")
        { synopsis: "key member radius <unit: M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [count-block: \
              COUNT count [ANY]] [order: ASC | DESC]", keys: &[first(RO_ACCESS)] }
    GEOSEARCH("geosearch", -7, [READONLY], Safe, "6.2.0", "Finds members in a circle, box or polygon.")
        { synopsis: "key <area: <around: <from: FROMMEMBER member | FROMLONLAT <fromlonlat: longitude latitude>> <by: <circle: \
              BYRADIUS radius <unit: M | KM | FT | MI>> | <box: BYBOX width height <unit: M | KM | FT | MI>>>> | \
              <polygon: BYPOLYGON num-vertices <first: longitude latitude> <second: longitude latitude> \
              <further: longitude latitude> ...>> \
              [order: ASC | DESC] [count-block: COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]",
          keys: &[first(RO_ACCESS)] }
    GEOSEARCHSTORE("geosearchstore", -8, [WRITE DENYOOM], Safe, "6.2.0", "Stores what GEOSEARCH finds.")
        { synopsis: "destination source <area: <around: <from: FROMMEMBER member | FROMLONLAT <fromlonlat: longitude latitude>> \
              <by: <circle: BYRADIUS radius <unit: M | KM | FT | MI>> | <box: BYBOX width height <unit: M | KM | FT \
              | MI>>>> | \
              <polygon: BYPOLYGON num-vertices <first: longitude latitude> <second: longitude latitude> \
              <further: longitude latitude> ...>> [order: ASC | DESC] [count-block: COUNT count [ANY]] [STOREDIST]",
          keys: &[first(OW_UPDATE), key_in_second_argument(RO_ACCESS)], event: EmitOrDel(sorted_set("geosearchstore")) }
}
