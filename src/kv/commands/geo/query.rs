//! The arguments of a search, checked in the order in which Redis reports their errors.

use sunstar_base::ReplayRules;
use sunstar_commands::{Command, Id};
use sunstar_store::collection::Collection;
use sunstar_txn::envelope::CallArgs;

use super::sphere::{Area, Point};
use crate::calls::arguments::parse_int;
use crate::calls::failure::{NOT_A_FLOAT, SYNTAX, owned_error, static_error};
use crate::calls::{Args, Outcome, float};

#[derive(Default)]
pub(super) struct GeoQuery<'a> {
    /// The centre and area of the search. `None` only if the key does not exist.
    pub(super) centre: Option<Point>,
    pub(super) area: Option<Area>,
    pub(super) unit_m: f64,
    pub(super) is_ascending: Option<bool>,
    pub(super) results_max: Option<usize>,
    /// Whether `ANY` was given: the search stops at `results_max` members, even if they are not the nearest.
    pub(super) stops_at_first_matches: bool,
    pub(super) reply_options: ReplyOptions,
    /// The destination key, if the result is stored instead of being returned.
    pub(super) store_key: Option<&'a [u8]>,
    pub(super) stores_distances: bool,
    is_from_member: bool,
    rules: ReplayRules,
}

#[derive(Clone, Copy, Default)]
pub(super) struct ReplyOptions {
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_coordinates: bool,
}

impl ReplyOptions {
    pub(super) fn enabled_count(self) -> usize {
        usize::from(self.with_distance)
            + usize::from(self.with_hash)
            + usize::from(self.with_coordinates)
    }
}

impl<'a> GeoQuery<'a> {
    pub(super) fn parse(
        args: Args<'a>,
        index: &Collection<'_>,
        rules: ReplayRules,
    ) -> Outcome<Self> {
        let mut query = Self { rules, ..Self::default() };
        let mut options = &args.all[query.parse_positional(args, index)?..];
        while let [option, values @ ..] = options {
            options = &values[query.parse_option(args.command, option, values, index)?..];
        }
        query.validate(args).map(|()| query)
    }

    /// Parses the arguments before the options, and returns where the options begin.
    fn parse_positional(&mut self, args: Args<'a>, index: &Collection<'_>) -> Outcome<usize> {
        match args.id() {
            Id::GEOSEARCH => Ok(2),
            Id::GEOSEARCHSTORE => {
                self.store_key = Some(args[1]);
                Ok(3)
            }
            Id::GEORADIUS | Id::GEORADIUS_RO => {
                self.centre = Some(parse_point(args[2], args[3])?);
                self.parse_circle(args[4], args[5]).map(|()| 6)
            }
            _ if index.is_empty() => Ok(5),
            _ => {
                self.parse_member(args[2], index)?;
                self.parse_circle(args[3], args[4]).map(|()| 5)
            }
        }
    }

    /// Parses one option, and returns how many of the values belong to it.
    fn parse_option(
        &mut self,
        command: &Command,
        option: &[u8],
        values: CallArgs<'a>,
        index: &Collection<'_>,
    ) -> Outcome<usize> {
        let option = option.to_ascii_uppercase();
        match (&option[..], values) {
            (b"WITHDIST", _) => self.reply_options.with_distance = true,
            (b"WITHHASH", _) => self.reply_options.with_hash = true,
            (b"WITHCOORD", _) => self.reply_options.with_coordinates = true,
            (b"ANY", _) => self.stops_at_first_matches = true,
            (b"ASC" | b"DESC", _) => self.is_ascending = Some(option == b"ASC"),
            (b"STOREDIST", _) if command.id == Id::GEOSEARCHSTORE => self.stores_distances = true,
            (b"COUNT", [count, ..]) => {
                let count = usize::try_from(parse_int(count)?).ok();
                self.results_max =
                    Some(count.filter(|&it| it > 0).ok_or(static_error("ERR COUNT must be > 0"))?);
                return Ok(1);
            }
            _ if is_geosearch(command.id) => {
                return self.parse_centre_or_area(&option, values, index);
            }
            (b"STORE" | b"STOREDIST", [target, ..]) if !command.is_read() => {
                (self.store_key, self.stores_distances) = (Some(*target), option == b"STOREDIST");
                return Ok(1);
            }
            _ => return Err(SYNTAX),
        }
        Ok(0)
    }

    /// Parses the centre or area of `GEOSEARCH`, like [`Self::parse_option`]. Each may be repeated, but only in the same form.
    fn parse_centre_or_area(
        &mut self,
        option: &[u8],
        values: CallArgs<'a>,
        index: &Collection<'_>,
    ) -> Outcome<usize> {
        match (option, values, &self.area) {
            (b"BYPOLYGON", [count, rest @ ..], _) if !rest.is_empty() && self.allows_polygon() => {
                self.parse_polygon(count, rest)
            }
            (.., Some(Area::Polygon(_))) => Err(SYNTAX),
            (b"FROMMEMBER", [member, ..], _) if self.is_from_member || self.centre.is_none() => {
                self.parse_member(member, index).map(|()| 1)
            }
            (b"FROMLONLAT", [longitude, latitude, ..], _) if !self.is_from_member => {
                self.centre = Some(parse_point(longitude, latitude)?);
                Ok(2)
            }
            (b"BYRADIUS", [radius, unit, ..], None | Some(Area::Circle { .. })) => {
                self.parse_circle(radius, unit).map(|()| 2)
            }
            (b"BYBOX", [width, height, unit, ..], None | Some(Area::Box { .. })) => {
                self.parse_box(width, height, unit).map(|()| 3)
            }
            _ => Err(SYNTAX),
        }
    }

    fn parse_member(&mut self, member: &[u8], index: &Collection<'_>) -> Outcome {
        (self.centre, self.is_from_member) = (index.score(member).map(Point::from_score), true);
        if self.centre.is_none() && !index.is_empty() {
            return Err(static_error("ERR could not decode requested zset member"));
        }
        Ok(())
    }

    fn parse_circle(&mut self, radius: &[u8], unit: &[u8]) -> Outcome {
        let radius = float::parse_strict(radius).ok_or(static_error("ERR need numeric radius"))?;
        if radius < 0.0 {
            return Err(static_error("ERR radius cannot be negative"));
        }
        self.unit_m = parse_unit(unit)?;
        self.area = Some(Area::Circle { radius: radius * self.unit_m });
        Ok(())
    }

    fn parse_box(&mut self, width: &[u8], height: &[u8], unit: &[u8]) -> Outcome {
        let width = float::parse_strict(width).ok_or(static_error("ERR need numeric width"))?;
        let height = float::parse_strict(height).ok_or(static_error("ERR need numeric height"))?;
        if width < 0.0 || height < 0.0 {
            return Err(static_error("ERR height or width cannot be negative"));
        }
        self.unit_m = parse_unit(unit)?;
        self.area = Some(Area::Box { width: width * self.unit_m, height: height * self.unit_m });
        Ok(())
    }

    /// Returns whether `BYPOLYGON` is compatible with the options so far. A polygon defines its own centre.
    const fn allows_polygon(&self) -> bool {
        match self.area {
            None => self.rules.has_newer_options() && self.centre.is_none() && !self.is_from_member,
            Some(ref area) => matches!(area, Area::Polygon(_)),
        }
    }

    /// Parses a polygon, and returns the number of arguments consumed, including the vertex count.
    fn parse_polygon(&mut self, count: &[u8], words: CallArgs<'_>) -> Outcome<usize> {
        let count = parse_int(count).ok().and_then(|count| i32::try_from(count).ok());
        let count = usize::try_from(count.ok_or(static_error("ERR invalid number of vertices"))?)
            .unwrap_or(0);
        let pairs = words.as_chunks().0.get(..count).filter(|_| count >= 3);
        let pairs =
            pairs.ok_or(static_error("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices"))?;
        let vertices = pairs.iter().map(|[longitude, latitude]| {
            sunstar_meter::charge(20);
            parse_point(longitude, latitude)
        });
        let vertices = vertices.collect::<Result<Vec<_>, _>>()?;
        (self.centre, self.unit_m) = (Some(Point::centroid(&vertices)), 1.0);
        self.area = Some(Area::Polygon(vertices));
        Ok(1 + 2 * count)
    }

    fn validate(&self, args: Args<'_>) -> Outcome {
        let name = String::from_utf8_lossy(args[0]);
        let is_search = is_geosearch(args.id());
        let missing = |what| {
            Err(owned_error(format!("ERR exactly one of {what} can be specified for {name}")))
        };
        if self.store_key.is_some() && self.reply_options.enabled_count() > 0 {
            let what = if is_search { &name } else { "STORE option in GEORADIUS" };
            Err(owned_error(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )))
        } else if is_search && self.centre.is_none() && !self.is_from_member {
            missing("FROMMEMBER or FROMLONLAT")
        } else if is_search && self.area.is_none() {
            missing("BYRADIUS and BYBOX")
        } else if self.stops_at_first_matches && self.results_max.is_none() {
            Err(static_error("ERR the ANY argument requires COUNT argument"))
        } else {
            Ok(())
        }
    }
}

pub(super) fn parse_point(longitude: &[u8], latitude: &[u8]) -> Outcome<Point> {
    let (longitude, latitude) =
        float::parse_strict(longitude).zip(float::parse_strict(latitude)).ok_or(NOT_A_FLOAT)?;
    let point = Some(Point { longitude, latitude }).filter(|point| point.is_valid());
    point.ok_or_else(|| {
        owned_error(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))
    })
}

/// Returns a unit's length in metres.
pub(super) fn parse_unit(unit: &[u8]) -> Outcome<f64> {
    match &unit.to_ascii_lowercase()[..] {
        b"m" => Ok(1.0),
        b"km" => Ok(1_000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1_609.34),
        _ => Err(static_error("ERR unsupported unit provided. please use M, KM, FT, MI")),
    }
}

const fn is_geosearch(id: Id) -> bool {
    matches!(id, Id::GEOSEARCH | Id::GEOSEARCHSTORE)
}
