//! Geographic positions as scores of sorted sets, compatible with redis-server.
//!
//! The world is halved 26 times in each direction, and each step gives a bit: longitude and latitude interleaved, 52
//! bits in all, which fit into a double. Places with a common prefix lie in one rectangle, so a search reads the score
//! ranges of nine rectangles around its centre.
//!
//! Distances are those on a sphere. All computations follow the steps of redis-server, so that results are identical to
//! the last bit.

#[cfg(test)]
mod tests;

use smallvec::SmallVec;

/// How often a score halves the world in each direction.
const STEPS_MAX: u32 = 26;
const LONGITUDES: (f64, f64) = (-180.0, 180.0);
/// The projection excludes the poles.
const LATITUDES: (f64, f64) = (-85.051_128_78, 85.051_128_78);
/// In metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// Half the width of the projected world, in metres.
const MAP_RADIUS: f64 = 20_037_726.37;
const RADIANS: f64 = std::f64::consts::PI / 180.0;

/// A point on the earth, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    /// From -180 to 180, eastwards.
    pub(crate) longitude: f64,
    /// From -85 to 85 or so, northwards.
    pub(crate) latitude: f64,
}

/// The area of a search around a point, in metres.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    /// Everything within a distance.
    Circle {
        /// The distance.
        radius: f64,
    },
    /// A rectangle aligned with the meridians.
    Box {
        /// From west to east.
        width: f64,
        /// From south to north.
        height: f64,
    },
}

impl Point {
    /// Returns the point with these coordinates, if a score can have them.
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        let is_within = |value, (min, max)| min <= value && value <= max;
        (is_within(longitude, LONGITUDES) && is_within(latitude, LATITUDES))
            .then_some(Point { longitude, latitude })
    }

    /// Returns the point of a score: the centre of its rectangle.
    pub(crate) fn of_score(score: f64) -> Self {
        // Scores that are no geohash are converted as in Redis on x86-64.
        let is_beyond = score >= 2f64.powi(64);
        let cell = Cell::of_bits(match score {
            _ if is_beyond => 0,
            0.0.. => score as u64,
            _ => score as i64 as u64,
        });
        let middle =
            |(min, max): (f64, f64), all: (f64, f64)| ((min + max) / 2.0).clamp(all.0, all.1);
        Point {
            longitude: middle(cell.longitudes(), LONGITUDES),
            latitude: middle(cell.latitudes(), LATITUDES),
        }
    }

    /// Returns its score.
    pub(crate) fn score(self) -> f64 {
        Cell::of_point(self, LATITUDES, STEPS_MAX).bits() as f64
    }

    /// Returns its standard geohash of eleven letters: see <https://en.wikipedia.org/wiki/Geohash>.
    pub(crate) fn letters(self) -> [u8; 11] {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = Cell::of_point(self, (-90.0, 90.0), STEPS_MAX).bits();
        // The bits are enough for ten and a half letters. Redis writes a zero for the last one.
        std::array::from_fn(|at| match at {
            10 => b'0',
            _ => LETTERS[(bits >> (47 - 5 * at)) as usize % LETTERS.len()],
        })
    }

    /// Returns the distance to another point, in metres.
    pub(crate) fn distance(self, other: Point) -> f64 {
        let across = ((other.longitude * RADIANS - self.longitude * RADIANS) / 2.0).sin();
        if across == 0.0 {
            return self.distance_north(other);
        }
        let (from, to) = (self.latitude * RADIANS, other.latitude * RADIANS);
        let along = ((to - from) / 2.0).sin();
        let share = along * along + from.cos() * to.cos() * across * across;
        // For antipodes, rounding may yield slightly more than one.
        2.0 * EARTH_RADIUS * share.sqrt().min(1.0).asin()
    }

    /// Returns how far north or south another point is, in metres.
    fn distance_north(self, other: Point) -> f64 {
        EARTH_RADIUS * (other.latitude * RADIANS - self.latitude * RADIANS).abs()
    }

    /// Returns the distance to another point, if that is inside a shape around this one.
    pub(crate) fn distance_within(self, shape: Shape, other: Point) -> Option<f64> {
        if let Shape::Box { width, height } = shape {
            let beside = Point { longitude: self.longitude, ..other };
            if other.distance_north(self) > height / 2.0 || other.distance(beside) > width / 2.0 {
                return None;
            }
        }
        let distance = self.distance(other);
        let is_within = !matches!(shape, Shape::Circle { radius } if distance > radius);
        is_within.then_some(distance)
    }

    /// Returns the half-open score ranges that cover a shape around this point.
    pub(crate) fn ranges(self, shape: Shape) -> SmallVec<(f64, f64), 9> {
        let (width, height, reach) = match shape {
            Shape::Circle { radius } => (radius, radius, radius),
            Shape::Box { width, height } => {
                let (width, height) = (width / 2.0, height / 2.0);
                (width, height, (width * width + height * height).sqrt())
            }
        };
        // Meridians converge towards the pole, so the side nearer to it spans the most degrees.
        let north = height / EARTH_RADIUS / RADIANS;
        let side = if self.latitude < 0.0 { self.latitude - north } else { self.latitude + north };
        let east = width / EARTH_RADIUS / (side * RADIANS).cos() / RADIANS;
        let bounds = Bounds {
            south: self.latitude - north,
            north: self.latitude + north,
            west: self.longitude - east,
            east: self.longitude + east,
        };
        let mut cell = Cell::of_point(self, LATITUDES, steps(reach, self.latitude));
        if cell.steps > 1 && !bounds.are_around(cell) {
            cell = Cell::of_point(self, LATITUDES, cell.steps - 1);
        }
        let mut found = SmallVec::new();
        for (x, y) in AROUND {
            let range = cell.moved(x, y).scores();
            // With few steps, the neighbours in the east and in the west are the same rectangle.
            if !bounds.end_before(cell, x, y) && !found.contains(&range) {
                found.push(range);
            }
        }
        found
    }
}

/// Offsets of the nine rectangles of a search, east and north, in search order.
const AROUND: [(i32, i32); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// Returns the number of halvings for the rectangles of a search with this reach.
fn steps(mut reach: f64, latitude: f64) -> u32 {
    if reach == 0.0 {
        return STEPS_MAX;
    }
    let mut steps = -1;
    while reach < MAP_RADIUS {
        reach *= 2.0;
        steps += 1;
    }
    // The projection is stretched near the poles.
    steps -= i32::from(latitude.abs() > 66.0) + i32::from(latitude.abs() > 80.0);
    steps.clamp(1, STEPS_MAX as i32) as u32
}

/// The bounds of a search, in degrees.
struct Bounds {
    south: f64,
    north: f64,
    west: f64,
    east: f64,
}

impl Bounds {
    /// Returns whether the rectangles around this one cover the bounds.
    fn are_around(&self, cell: Cell) -> bool {
        let is_short = cell.moved(0, 1).latitudes().1 < self.north
            || cell.moved(0, -1).latitudes().0 > self.south
            || cell.moved(1, 0).longitudes().1 < self.east
            || cell.moved(-1, 0).longitudes().0 > self.west;
        !is_short
    }

    /// Returns whether the search ends inside this rectangle, before its neighbour in direction `x`, `y`.
    fn end_before(&self, cell: Cell, x: i32, y: i32) -> bool {
        let ((west, east), (south, north)) = (cell.longitudes(), cell.latitudes());
        cell.steps > 1
            && (y < 0 && south < self.south
                || y > 0 && north > self.north
                || x < 0 && west < self.west
                || x > 0 && east > self.east)
    }
}

/// A rectangle of the world after `steps` halvings in each direction.
#[derive(Clone, Copy)]
struct Cell {
    /// From west to east.
    x: u32,
    /// From south to north.
    y: u32,
    steps: u32,
}

impl Cell {
    /// Returns the rectangle that contains a point, in a world between these two latitudes.
    fn of_point(point: Point, latitudes: (f64, f64), steps: u32) -> Self {
        let count = (1u64 << steps) as f64;
        let nth = |value: f64, (min, max): (f64, f64)| ((value - min) / (max - min) * count) as u32;
        Cell { x: nth(point.longitude, LONGITUDES), y: nth(point.latitude, latitudes), steps }
    }

    /// Returns the rectangle of a score.
    fn of_bits(bits: u64) -> Self {
        Cell { x: gathered(bits >> 1), y: gathered(bits), steps: STEPS_MAX }
    }

    /// Returns its longitude and latitude, interleaved.
    fn bits(self) -> u64 {
        spread(self.x) << 1 | spread(self.y)
    }

    /// Returns the half-open range of its scores.
    fn scores(self) -> (f64, f64) {
        let (bits, shift) = (self.bits(), 2 * (STEPS_MAX - self.steps));
        ((bits << shift) as f64, ((bits + 1) << shift) as f64)
    }

    /// Returns a neighbouring rectangle; wraps around the world.
    fn moved(self, x: i32, y: i32) -> Self {
        let moved = |at: u32, by: i32| match by {
            0 => at,
            _ => at.wrapping_add_signed(by) & ((1 << self.steps) - 1),
        };
        Cell { x: moved(self.x, x), y: moved(self.y, y), ..self }
    }

    fn longitudes(self) -> (f64, f64) {
        self.degrees(self.x, LONGITUDES)
    }

    fn latitudes(self) -> (f64, f64) {
        self.degrees(self.y, LATITUDES)
    }

    fn degrees(self, nth: u32, (min, max): (f64, f64)) -> (f64, f64) {
        let count = (1u64 << self.steps) as f64;
        let at = |nth: u32| min + f64::from(nth) / count * (max - min);
        (at(nth), at(nth.wrapping_add(1)))
    }
}

/// Inserts a zero before each bit.
fn spread(bits: u32) -> u64 {
    let apart = MASKS[1..].iter().enumerate();
    apart.fold(bits.into(), |bits, (nth, mask)| (bits | bits << (16 >> nth)) & mask)
}

/// Returns every other bit, from the lowest on.
fn gathered(bits: u64) -> u32 {
    let together = MASKS[..5].iter().rev().enumerate();
    together.fold(bits & MASKS[5], |bits, (nth, mask)| (bits | bits >> (1 << nth)) & mask) as u32
}

/// Positions of 32 bits while they are spread: in one group, in two, and so on.
const MASKS: [u64; 6] = [
    0x0000_0000_ffff_ffff,
    0x0000_ffff_0000_ffff,
    0x00ff_00ff_00ff_00ff,
    0x0f0f_0f0f_0f0f_0f0f,
    0x3333_3333_3333_3333,
    0x5555_5555_5555_5555,
];
