//! Points on the Earth, their scores, and the ranges of scores that cover an area.
//!
//! A score is a geohash: 26 bits each of longitude and latitude, interleaved. Its prefixes name the cells of ever
//! finer grids, so a cell is one range of scores. Constants and the order of cells are those of Redis 7.2, because
//! clients see both. Trigonometry comes from `libm`, which gives every replica the same bits.

use std::ops::Range;

const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// Half of the equator in the Web Mercator projection.
const HALF_EQUATOR_M: f64 = 20_037_726.37;
const RADIANS_PER_DEGREE: f64 = std::f64::consts::PI / 180.0;

const BITS_PER_AXIS: u32 = 26;

const LONGITUDE_AXIS: CoordinateAxis = CoordinateAxis(180.0);
const LATITUDE_AXIS: CoordinateAxis = CoordinateAxis(85.051_128_78);

/// A cell and its neighbours, as steps east and north.
const NEIGHBOUR_OFFSETS: [(i32, i32); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// A position, in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// An area around a centre, in metres.
#[derive(Clone, Debug)]
pub(super) enum Area {
    Circle {
        radius: f64,
    },
    Box {
        width: f64,
        height: f64,
    },
    /// A polygon, whose edges are straight in longitude and latitude, so none crosses the antimeridian.
    Polygon(Vec<Point>),
}

/// A coordinate axis, represented by its maximum absolute value in degrees.
#[derive(Clone, Copy)]
struct CoordinateAxis(f64);

/// An area's interval on one coordinate axis.
struct AxisInterval {
    axis: CoordinateAxis,
    centre: f64,
    low: f64,
    high: f64,
}

impl Point {
    /// Returns the centre of the geohash cell that `score` encodes.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "saturates")]
    pub(super) fn from_score(score: f64) -> Self {
        let hash = score as u64;
        let longitude = LONGITUDE_AXIS.centre(deinterleave(hash >> 1));
        Self { longitude, latitude: LATITUDE_AXIS.centre(deinterleave(hash)) }
    }

    /// Returns the three-dimensional mean of `points`, projected onto the sphere.
    pub(super) fn centroid(points: &[Self]) -> Self {
        let [x, y, z] = points.iter().fold([0.0; 3], |[x, y, z], point| {
            sunstar_meter::charge(20);
            let (east, ahead) = libm::sincos(radians(point.longitude));
            let (north, level) = libm::sincos(radians(point.latitude));
            [x + level * ahead, y + level * east, z + north]
        });
        let longitude = libm::atan2(y, x) / RADIANS_PER_DEGREE;
        Self { longitude, latitude: libm::atan2(z, libm::hypot(x, y)) / RADIANS_PER_DEGREE }
    }

    /// Returns whether the point is in a polygon, by the even-odd rule: a ray to the east crosses an odd number of its
    /// edges.
    fn is_in_polygon(self, vertices: &[Self]) -> bool {
        sunstar_meter::charge(vertices.len() as u64);
        let is_crossed = |(from, to): &(&Self, &Self)| {
            (from.latitude > self.latitude) != (to.latitude > self.latitude) && {
                let share = (self.latitude - from.latitude) / (to.latitude - from.latitude);
                self.longitude < from.longitude + share * (to.longitude - from.longitude)
            }
        };
        vertices.iter().zip(vertices.iter().cycle().skip(1)).filter(is_crossed).count() % 2 == 1
    }

    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_AXIS.0 && self.latitude.abs() <= LATITUDE_AXIS.0
    }

    /// Returns the point's 52-bit geohash, which is its sorted set score.
    pub(super) fn to_score(self) -> u64 {
        let column = LONGITUDE_AXIS.cell_index(self.longitude, BITS_PER_AXIS);
        interleave(column, LATITUDE_AXIS.cell_index(self.latitude, BITS_PER_AXIS))
    }

    /// Returns the standard geohash string, with latitudes up to ±90°. Only ten of its characters are significant.
    pub(super) fn geohash(self) -> [u8; 11] {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let column = LONGITUDE_AXIS.cell_index(self.longitude, BITS_PER_AXIS);
        let hash =
            interleave(column, CoordinateAxis(90.0).cell_index(self.latitude, BITS_PER_AXIS));
        std::array::from_fn(|at| LETTERS[(hash >> 2 << 5 >> (50 - 5 * at) & 31) as usize])
    }

    /// Returns the distance in metres, by the haversine formula.
    pub(super) fn distance(self, other: Self) -> f64 {
        let (from, to) = (radians(self.latitude), radians(other.latitude));
        let across = libm::sin((radians(other.longitude) - radians(self.longitude)) / 2.0);
        if across == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        let along = libm::sin((to - from) / 2.0);
        let haversine = along * along + libm::cos(from) * libm::cos(to) * across * across;
        // For opposite points, rounding can push `haversine` above 1. Clamp it, or `asin` yields NaN as a score.
        2.0 * EARTH_RADIUS_M * libm::asin(libm::sqrt(haversine.min(1.0)))
    }
}

impl Area {
    /// Returns the distance of `point` from `centre`, or `None` if `point` is outside the area.
    pub(super) fn distance_if_inside(&self, centre: Point, point: Point) -> Option<f64> {
        match *self {
            Self::Circle { radius } => Some(centre.distance(point)).filter(|&it| it <= radius),
            Self::Box { width, height } => {
                let corner = Point { latitude: point.latitude, ..centre };
                (corner.distance(centre) <= height / 2.0 && point.distance(corner) <= width / 2.0)
                    .then(|| centre.distance(point))
            }
            Self::Polygon(ref vertices) => {
                point.is_in_polygon(vertices).then(|| centre.distance(point))
            }
        }
    }

    /// Returns up to nine disjoint ranges of scores in which to look for the area's points.
    pub(super) fn covering_ranges(&self, centre: Point) -> Vec<Range<u64>> {
        let ([columns, rows], radius) = match *self {
            Self::Circle { radius } => (AxisInterval::around_point(centre, radius, radius), radius),
            Self::Box { width, height } => (
                AxisInterval::around_point(centre, width / 2.0, height / 2.0),
                libm::hypot(width, height) / 2.0,
            ),
            Self::Polygon(ref vertices) => {
                AxisInterval::polygon_bounds_and_radius(centre, vertices)
            }
        };
        let axes = [&rows, &columns];
        let mut bits = grid_bits(radius, centre.latitude);
        if bits > 1 && axes.iter().any(|it| it.exceeds_neighbour_cells(bits)) {
            bits -= 1;
        }
        // Near a pole, or the long way around the Earth, a polygon spans more cells than its radius suggests.
        let is_polygon = matches!(self, Self::Polygon(_));
        while is_polygon && bits > 1 && !axes.iter().all(|it| it.fits_in_neighbour_cells(bits)) {
            bits -= 1;
        }
        let mut ranges = Vec::new();
        for (east, north) in NEIGHBOUR_OFFSETS {
            let hash =
                interleave(columns.neighbour_cell(east, bits), rows.neighbour_cell(north, bits));
            let range =
                hash << (2 * (BITS_PER_AXIS - bits))..(hash + 1) << (2 * (BITS_PER_AXIS - bits));
            let is_reached = bits == 1
                || columns.overlaps_neighbour_cell(east, bits)
                    && rows.overlaps_neighbour_cell(north, bits);
            if is_reached && !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        ranges
    }
}

impl CoordinateAxis {
    /// Returns the index of the cell that contains `degrees`, with the axis divided into 2^`bits` cells.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "at most 2^26")]
    fn cell_index(self, degrees: f64, bits: u32) -> u32 {
        ((degrees + self.0) / (2.0 * self.0) * f64::from(1 << bits)) as u32
    }

    fn cell_bounds(self, cell: u32, bits: u32) -> Range<f64> {
        let edge = |cell: f64| cell / f64::from(1 << bits) * (2.0 * self.0) - self.0;
        edge(f64::from(cell))..edge(f64::from(cell) + 1.0)
    }

    fn centre(self, cell: u32) -> f64 {
        let edges = self.cell_bounds(cell, BITS_PER_AXIS);
        edges.start.midpoint(edges.end).min(self.0)
    }
}

impl AxisInterval {
    /// Returns the longitudes and latitudes within `east_m` and `north_m` metres of `centre`.
    fn around_point(centre: Point, east_m: f64, north_m: f64) -> [Self; 2] {
        let extent = |axis, centre: f64, radius: f64| {
            let (low, high) = (centre - radius, centre + radius);
            Self { axis, centre, low, high }
        };
        let north = north_m / EARTH_RADIUS_M / RADIANS_PER_DEGREE;
        // The edge nearer to the pole spans the most degrees.
        let narrowing = libm::cos(radians(centre.latitude.abs() + north));
        let east = east_m / EARTH_RADIUS_M / narrowing / RADIANS_PER_DEGREE;
        [
            extent(LONGITUDE_AXIS, centre.longitude, east),
            extent(LATITUDE_AXIS, centre.latitude, north),
        ]
    }

    /// Returns the longitudes and latitudes of a polygon, and the metres from `centre` to their farthest corner.
    fn polygon_bounds_and_radius(centre: Point, vertices: &[Point]) -> ([Self; 2], f64) {
        let extent = |axis: CoordinateAxis, coordinate: fn(&Point) -> f64| Self {
            axis,
            // Clamp the polygon's centre, because it may lie beyond the last geohash cell.
            centre: coordinate(&centre).clamp(-axis.0, axis.centre((1 << BITS_PER_AXIS) - 1)),
            low: vertices.iter().map(coordinate).fold(axis.0, f64::min),
            high: vertices.iter().map(coordinate).fold(-axis.0, f64::max),
        };
        let (columns, rows) =
            (extent(LONGITUDE_AXIS, |it| it.longitude), extent(LATITUDE_AXIS, |it| it.latitude));
        let corners = [columns.low, columns.high]
            .map(|longitude| [rows.low, rows.high].map(|latitude| Point { longitude, latitude }));
        let distances = corners.as_flattened().iter().map(|&corner| centre.distance(corner));
        ([columns, rows], distances.fold(0.0, f64::max))
    }

    /// Returns whether the interval lies within the centre's cell and its two neighbours, without wrapping around.
    fn fits_in_neighbour_cells(&self, bits: u32) -> bool {
        let Range { start, end } = self.axis.cell_bounds(self.neighbour_cell(0, bits), bits);
        start - (end - start) <= self.low && self.high <= end + (end - start)
    }

    /// Returns the cell `step` away from the centre's; the grid wraps around.
    fn neighbour_cell(&self, step: i32, bits: u32) -> u32 {
        let cell = self.axis.cell_index(self.centre, bits);
        if step == 0 { cell } else { cell.wrapping_add_signed(step) % (1 << bits) }
    }

    fn exceeds_neighbour_cells(&self, bits: u32) -> bool {
        let edges = |step| self.axis.cell_bounds(self.neighbour_cell(step, bits), bits);
        edges(1).end < self.high || edges(-1).start > self.low
    }

    fn overlaps_neighbour_cell(&self, step: i32, bits: u32) -> bool {
        let own = self.axis.cell_bounds(self.neighbour_cell(0, bits), bits);
        match step {
            1 => own.end <= self.high,
            -1 => own.start >= self.low,
            _ => true,
        }
    }
}

/// Returns the precision, in bits, of a grid whose cells roughly fit `radius`. Cells narrow towards the poles.
fn grid_bits(radius: f64, latitude: f64) -> u32 {
    let doublings =
        (0..30).find(|&count| radius * f64::from(1 << count) >= HALF_EQUATOR_M).unwrap_or(30u32);
    let coarser = 1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    doublings.saturating_sub(coarser).clamp(1, BITS_PER_AXIS)
}

fn radians(degrees: f64) -> f64 {
    degrees * RADIANS_PER_DEGREE
}

/// For each power of two, a mask of alternating runs of that many bits.
const INTERLEAVE_MASKS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

fn interleave(odd: u32, even: u32) -> u64 {
    let spread = |bits: u32| {
        (0..5).rfold(u64::from(bits), |bits, at| (bits | bits << (1 << at)) & INTERLEAVE_MASKS[at])
    };
    spread(odd) << 1 | spread(even)
}

/// Extracts one coordinate from a geohash by packing its even bits.
fn deinterleave(hash: u64) -> u32 {
    let bits = (0..5).fold(hash & INTERLEAVE_MASKS[0], |bits, at| {
        (bits | bits >> (1 << at)) & INTERLEAVE_MASKS[at + 1]
    });
    u32::try_from(bits).expect("masked")
}
