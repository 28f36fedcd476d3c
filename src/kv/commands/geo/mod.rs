//! Geo commands: sorted sets whose scores are positions.

mod query;
mod sphere;

use sunstar_commands::{GeoCommand, Id};
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::indexes::LockMode;

use self::query::{GeoQuery, parse_point, parse_unit};
use self::sphere::Point;
use super::collections::sorted_sets;
use crate::calls::arguments::arg_eq;
use crate::calls::failure::SYNTAX;
use crate::calls::memory::to_usize;
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, work};

pub(super) const fn handler(id: GeoCommand) -> Handler {
    match id {
        GeoCommand::GEOADD => geoadd,
        GeoCommand::GEODIST => geodist,
        GeoCommand::GEOHASH | GeoCommand::GEOPOS => geopos_or_geohash,
        GeoCommand::GEORADIUS
        | GeoCommand::GEORADIUS_RO
        | GeoCommand::GEORADIUSBYMEMBER
        | GeoCommand::GEORADIUSBYMEMBER_RO
        | GeoCommand::GEOSEARCH
        | GeoCommand::GEOSEARCHSTORE => search,
    }
}

struct Match<'a> {
    name: &'a [u8],
    score: f64,
    distance: f64,
}

/// Handles `GEOADD key [NX | XX] [CH] longitude latitude member …`, as a `ZADD`.
fn geoadd(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let is_option = |word: &[u8]| ["NX", "XX", "CH"].iter().any(|it| arg_eq(word, it));
    let (options, places) =
        args[2..].split_at(args[2..].iter().take_while(|it| is_option(it)).count());
    let has = |option| options.iter().any(|word| arg_eq(word, option));
    let (places, rest) = places.as_chunks::<3>();
    if !rest.is_empty() || has("NX") && has("XX") {
        return Err(SYNTAX);
    }
    let scores =
        places.iter().map(|place| Ok(parse_point(place[0], place[1])?.to_score().to_string()));
    let scores = scores.collect::<Outcome<Vec<_>>>()?;
    let mut call = [&[b"ZADD", args[1]], options].concat();
    call.extend(scores.iter().zip(places).flat_map(|(score, place)| [score.as_bytes(), place[2]]));
    sorted_sets::zadd(space, Args { command: Id::ZADD.command(), all: &call }, reply)
}

fn geodist(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let unit = match args[4..] {
        [] => 1.0,
        [unit] => parse_unit(unit)?,
        _ => return Err(SYNTAX),
    };
    let index = space.look_up_collection(args[1], Kind::SortedSet)?;
    match [args[2], args[3]].map(|member| index.score(member).map(Point::from_score)) {
        [Some(one), Some(other)] => write_distance(one.distance(other) / unit, reply),
        _ => reply.null(),
    }
    Ok(())
}

/// Handles `GEOPOS` and `GEOHASH`.
fn geopos_or_geohash(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let index = space.look_up_collection(args[1], Kind::SortedSet)?;
    reply.array(args.len() - 2);
    for member in &args[2..] {
        match (args.id(), index.score(member).map(Point::from_score)) {
            (Id::GEOPOS, Some(point)) => write_point(point, reply),
            (Id::GEOPOS, None) => reply.null_array(),
            (_, Some(point)) => reply.bulk(&point.geohash()),
            (_, None) => reply.null(),
        }
        reply.check_size()?;
    }
    Ok(())
}

/// Handles `GEOSEARCH`, `GEORADIUS` and their variants.
fn search(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let source = if args.id() == Id::GEOSEARCHSTORE { args[2] } else { args[1] };
    let index = space.look_up_collection(source, Kind::SortedSet)?;
    let query = GeoQuery::parse(args, &index, space.rules())?;
    let found = find_in_area(&index, &query)?;
    let Some(target) = query.store_key else {
        reply.array(found.len());
        return found.iter().try_for_each(|found| write_match(found, &query, reply));
    };
    // The command table's key spec finds only the first `STORE`, but the last one takes effect.
    space.check_key(target)?;
    space.check_key_lock(target, LockMode::Exclusive)?;
    let mut stored = Collection::new(Kind::SortedSet);
    for Match { name, score, distance } in found {
        stored
            .set_score(name, if query.stores_distances { distance / query.unit_m } else { score });
        space.check_working_memory(to_usize(stored.memory_cost().bytes_for(space.rules())))?;
    }
    reply.integer_usize(stored.len());
    space.store_collection(target, stored);
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "the scores of positions have 52 bits")]
fn find_in_area<'a>(index: &'a Collection<'_>, query: &GeoQuery<'_>) -> Outcome<Vec<Match<'a>>> {
    let (mut found, count) = (Vec::new(), query.results_max.unwrap_or(usize::MAX));
    let Some((centre, area)) = query.centre.zip(query.area.as_ref()) else { return Ok(found) };
    let rank = |score: u64| index.count_below_score(score as f64);
    sunstar_meter::charge(300);
    let cells = area.covering_ranges(centre).into_iter();
    let candidates = cells.flat_map(|cell| index.range(rank(cell.start)..rank(cell.end)));
    for (visited, element) in candidates.enumerate() {
        work::check_work_limits(visited)?;
        sunstar_meter::charge(40);
        let (name, score) = (element.name, element.score());
        let distance = area.distance_if_inside(centre, Point::from_score(score));
        found.extend(distance.map(|distance| Match { name, score, distance }));
        if query.stops_at_first_matches && found.len() == count {
            break;
        }
    }
    let wants_nearest = query.results_max.is_some() && !query.stops_at_first_matches;
    match query.is_ascending.or(wants_nearest.then_some(true)) {
        Some(true) => work::sort_by(&mut found, |a, b| a.distance.total_cmp(&b.distance)),
        Some(false) => work::sort_by(&mut found, |a, b| b.distance.total_cmp(&a.distance)),
        None => {}
    }
    found.truncate(count);
    Ok(found)
}

#[expect(clippy::cast_possible_truncation, reason = "the score of a position is an integer")]
fn write_match(found: &Match<'_>, query: &GeoQuery<'_>, reply: &mut Reply) -> Outcome {
    let details = query.reply_options;
    if details.enabled_count() > 0 {
        reply.array(1 + details.enabled_count());
    }
    reply.bulk_within_size_limit(found.name)?;
    if details.with_distance {
        write_distance(found.distance / query.unit_m, reply);
    }
    if details.with_hash {
        reply.integer(found.score as i64);
    }
    if details.with_coordinates {
        write_point(Point::from_score(found.score), reply);
    }
    Ok(())
}

fn write_distance(distance: f64, reply: &mut Reply) {
    reply.bulk(with_four_decimals(distance).as_bytes());
}

/// Formats like `{:.4}`, which takes ten times as long for some numbers.
fn with_four_decimals(number: f64) -> String {
    let scaled = number * 1e4;
    // The product's rounding error can decide the last digit only this close to a half.
    if !(number.is_sign_positive() && scaled < 1e13 && (scaled.fract() - 0.5).abs() > 0.01) {
        return format!("{number:.4}");
    }
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
    let rounded = (scaled + 0.5) as u64;
    format!("{}.{:04}", rounded / 10_000, rounded % 10_000)
}

/// Writes coordinates with up to 17 decimals, unlike scores, which have their shortest form.
fn write_point(point: Point, reply: &mut Reply) {
    reply.array(2);
    for degrees in [point.longitude, point.latitude] {
        let text = format!("{degrees:.17}");
        let trimmed = text.trim_end_matches('0').trim_end_matches('.');
        reply.push_raw(format!(",{trimmed}\r\n").as_bytes());
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn distances_are_rounded_as_by_the_standard_library() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let near_half = (f64::from(random.u32(..)) + 0.5) / 1e4;
            for number in [near_half, random.f64() * 10_f64.powi(random.i32(-6..12)), 0.0] {
                assert_eq!(super::with_four_decimals(number), format!("{number:.4}"));
            }
        }
    }
}
