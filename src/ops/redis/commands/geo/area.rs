//! The area of a search, and the ranges of scores that cover it.

use super::point::{GRID_BITS, GRID_SIZE, LATITUDE_MAX, LONGITUDE_MAX, Point, arc_angle, cell_score, grid_index};
use crate::vclock::sorted::Score;
use std::f64::consts::{FRAC_PI_2, PI};
use std::ops::RangeInclusive;

/// A block of cells and its neighbors, as steps east and north. Redis reads them in this order, which unsorted replies show.
const BLOCKS: [(i64, i64); 9] = [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

const HALF_EQUATOR_METERS: f64 = 20_037_726.37;

/// Lengths are in meters.
#[derive(Clone, Debug)]
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    /// The width is measured at the latitude of each place.
    Box {
        width: f64,
        height: f64,
    },
    /// The edges are straight lines on a map of longitudes and latitudes, so none crosses the antimeridian.
    Polygon(Vec<Point>),
}

pub(super) struct Area<'a> {
    pub center: Point,
    pub shape: &'a Shape,
}

/// Consecutive columns or rows, including both ends.
#[derive(Clone, Copy)]
struct Interval {
    first: i64,
    last: i64,
}

impl Interval {
    const GRID: Interval = Interval { first: 0, last: GRID_SIZE - 1 };
    /// The column or row of the points that are exactly on the eastern or northern limit.
    const LIMIT: Interval = Interval { first: GRID_SIZE, last: GRID_SIZE };

    /// One more cell at each end absorbs rounding errors.
    fn between(low: f64, high: f64, limit: f64) -> Interval {
        Interval { first: grid_index(low, limit) - 1, last: grid_index(high, limit) + 1 }
    }

    /// The block of `size` indexes that is `steps` blocks away from the one that contains `index`.
    fn block(index: i64, size: i64, steps: i64) -> Interval {
        let first = (index / size + steps) * size;
        Interval { first, last: first + size - 1 }
    }

    fn is_within_one_block_of(self, index: i64, size: i64) -> bool {
        Interval::block(index, size, -1).first <= self.first && self.last <= Interval::block(index, size, 1).last
    }

    fn overlap(self, other: Interval) -> Option<Interval> {
        let first = self.first.max(other.first);
        let last = self.last.min(other.last);
        (first <= last).then_some(Interval { first, last })
    }

    /// Moves columns that are beyond the antimeridian onto the grid.
    fn wrapped(self) -> Interval {
        Interval { first: self.first.rem_euclid(GRID_SIZE), last: self.last.rem_euclid(GRID_SIZE) }
    }
}

impl Area<'_> {
    /// The distance of a point from the center in meters, or `None` if the point is outside the area.
    pub fn distance_if_inside(&self, point: Point) -> Option<f64> {
        let is_inside = match self.shape {
            Shape::Circle { radius } => return Some(self.center.meters_to(point)).filter(|meters| meters <= radius),
            Shape::Box { width, height } => {
                let corner = Point { longitude: self.center.longitude, latitude: point.latitude };
                corner.meters_to(self.center) <= height / 2.0 && point.meters_to(corner) <= width / 2.0
            }
            Shape::Polygon(vertices) => encloses(vertices, point),
        };
        is_inside.then(|| self.center.meters_to(point))
    }

    /// At most 12 disjoint ranges, which contain the score of every point in the area.
    ///
    /// An aligned square block of cells has consecutive scores. The area lies in the block of its center and the eight around it,
    /// and each range spans the part of one block that the area's bounding box overlaps.
    pub fn cover(&self) -> Vec<RangeInclusive<Score>> {
        let (south_west, north_east) = self.bounds();
        let mut columns = Interval::between(south_west.longitude, north_east.longitude, LONGITUDE_MAX);
        let rows = Interval::between(south_west.latitude, north_east.latitude, LATITUDE_MAX);
        let reaches_north = rows.last >= GRID_SIZE;
        let rows = Interval { first: rows.first.max(0), last: rows.last.min(GRID_SIZE) };
        let reaches_antimeridian = columns.first < 0 || columns.last >= GRID_SIZE;

        let column = grid_index(self.center.longitude, LONGITUDE_MAX).clamp(0, GRID_SIZE - 1);
        let row = grid_index(self.center.latitude, LATITUDE_MAX).clamp(0, GRID_SIZE - 1);
        let mut size = self.least_block_size();
        while size < GRID_SIZE / 2 && !(columns.is_within_one_block_of(column, size) && rows.is_within_one_block_of(row, size)) {
            size *= 2;
        }
        // In a grid that is two blocks wide, the eastern neighbor is also the western one, and must be read only once.
        if size == GRID_SIZE / 2 && reaches_antimeridian {
            columns = Interval::GRID;
        }

        let mut ranges = Vec::new();
        let mut add = |columns: Option<Interval>, rows: Option<Interval>| {
            if let (Some(columns), Some(rows)) = (columns, rows) {
                ranges.push(cell_score(columns.first, rows.first)..=cell_score(columns.last, rows.last));
            }
        };
        let grid_rows = rows.overlap(Interval::GRID);
        for (east, north) in BLOCKS {
            let block_columns = columns.overlap(Interval::block(column, size, east)).map(Interval::wrapped);
            add(block_columns, grid_rows.and_then(|rows| rows.overlap(Interval::block(row, size, north))));
        }

        if reaches_antimeridian {
            add(Some(Interval::LIMIT), grid_rows);
        }
        if reaches_north {
            add(Some(if reaches_antimeridian { Interval::GRID } else { columns }), Some(Interval::LIMIT));
        }
        if reaches_antimeridian && reaches_north {
            add(Some(Interval::LIMIT), Some(Interval::LIMIT));
        }
        ranges
    }

    /// The south-western and north-eastern corner of a box around the area. Longitudes continue beyond the antimeridian.
    fn bounds(&self) -> (Point, Point) {
        let Point { longitude, latitude } = self.center;
        let from_equator = latitude.abs().to_radians();
        let (east, north) = match self.shape {
            Shape::Circle { radius } => {
                let angle = arc_angle(*radius).min(PI);
                let contains_pole = from_equator + angle >= FRAC_PI_2;
                (if contains_pole { PI } else { (angle.sin() / from_equator.cos()).min(1.0).asin() }, angle)
            }
            Shape::Box { width, height } => {
                // The box spans the most longitudes at the edge that is nearer to a pole.
                let north = arc_angle(height / 2.0).min(PI);
                let edge = (from_equator + north).min(LATITUDE_MAX.to_radians());
                (2.0 * (arc_angle(width / 4.0).min(FRAC_PI_2).sin() / edge.cos()).min(1.0).asin(), north)
            }
            Shape::Polygon(vertices) => {
                let corner = |pick: fn(f64, f64) -> f64| {
                    vertices.iter().fold(vertices[0], |corner, vertex| Point {
                        longitude: pick(corner.longitude, vertex.longitude),
                        latitude: pick(corner.latitude, vertex.latitude),
                    })
                };
                return (corner(f64::min), corner(f64::max));
            }
        };

        let east = east.to_degrees();
        let north = north.to_degrees();
        let south_west = Point { longitude: longitude - east, latitude: latitude - north };
        (south_west, Point { longitude: longitude + east, latitude: latitude + north })
    }

    /// The side of a block in cells, as Redis estimates it. Any power of two gives the same places, but in another order.
    fn least_block_size(&self) -> i64 {
        let reach = match self.shape {
            Shape::Circle { radius } => *radius,
            Shape::Box { width, height } => width.hypot(*height) / 2.0,
            Shape::Polygon(_) => {
                let (low, high) = self.bounds();
                let corners = [low, high, Point { latitude: high.latitude, ..low }, Point { latitude: low.latitude, ..high }];
                corners.into_iter().map(|corner| self.center.meters_to(corner)).fold(0.0, f64::max)
            }
        };

        // Cells are narrower near the poles.
        let widenings = [66.0, 80.0].into_iter().filter(|latitude| self.center.latitude.abs() > *latitude).count();
        let halvings = (HALF_EQUATOR_METERS / reach).log2().ceil() - 1.0 - widenings as f64;
        GRID_SIZE >> (halvings as u32).clamp(1, GRID_BITS)
    }
}

/// The point that distances in a polygon are measured from: the mean direction of its vertices from the center of Earth.
pub(super) fn centroid(vertices: &[Point]) -> Point {
    let mut x = 0.0_f64;
    let mut y = 0.0_f64;
    let mut z = 0.0_f64;
    for vertex in vertices {
        let longitude = vertex.longitude.to_radians();
        let latitude = vertex.latitude.to_radians();
        x += latitude.cos() * longitude.cos();
        y += latitude.cos() * longitude.sin();
        z += latitude.sin();
    }

    // `to_degrees` rounds differently from Valkey.
    let degree = 1.0_f64.to_radians();
    Point { longitude: y.atan2(x) / degree, latitude: z.atan2((x * x + y * y).sqrt()) / degree }
}

/// The even-odd rule: a point is inside if a ray from it to the east crosses an odd number of edges.
fn encloses(vertices: &[Point], point: Point) -> bool {
    let crosses = |(from, to): &(&Point, &Point)| {
        (from.latitude > point.latitude) != (to.latitude > point.latitude) && {
            let east = (to.longitude - from.longitude) * (point.latitude - from.latitude) / (to.latitude - from.latitude);
            point.longitude < east + from.longitude
        }
    };
    vertices.iter().zip(vertices.last().into_iter().chain(vertices)).filter(crosses).count() % 2 == 1
}
