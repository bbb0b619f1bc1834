//! Points on Earth, and the scores that encode them.
//!
//! The arithmetic is in the same order as in Redis, since another order would round some scores and distances differently.

use crate::vclock::sorted::Score;

const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
pub(super) const LONGITUDE_MAX: f64 = 180.0;
/// The edge of the Web Mercator map.
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;

/// A score interleaves a column and a row of a grid, which have this many bits each.
pub(super) const GRID_BITS: u32 = 26;
/// The number of columns and of rows. Only a point exactly on the eastern or northern limit has this number as its index.
pub(super) const GRID_SIZE: i64 = 1 << GRID_BITS;

/// A position in degrees.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

impl Point {
    /// The center of the grid cell that a score names. Any score names one, although ZADD may have stored it.
    pub fn of(score: Score) -> Point {
        let bits = score.get() as i64 as u64;
        Point { longitude: middle(even_bits(bits >> 1), LONGITUDE_MAX), latitude: middle(even_bits(bits), LATITUDE_MAX) }
    }

    pub fn score(self) -> Score {
        cell_score(grid_index(self.longitude, LONGITUDE_MAX), grid_index(self.latitude, LATITUDE_MAX))
    }

    /// The standard geohash, whose grid reaches the poles. Its eleventh character is always 0.
    pub fn geohash(self) -> Vec<u8> {
        const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = interleave(grid_index(self.longitude, LONGITUDE_MAX), grid_index(self.latitude, 90.0));
        (1..=10).map(|digit| ALPHABET[(bits >> (2 * GRID_BITS - 5 * digit)) as usize % 32]).chain(*b"0").collect()
    }

    /// The great-circle distance, by the haversine formula.
    pub fn meters_to(self, other: Point) -> f64 {
        let east = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        let from = self.latitude.to_radians();
        let to = other.latitude.to_radians();
        if east.abs() <= 1e-15 {
            return EARTH_RADIUS_METERS * (to - from).abs();
        }

        let north = ((to - from) / 2.0).sin();
        let haversine = north * north + from.cos() * to.cos() * east * east;
        2.0 * EARTH_RADIUS_METERS * haversine.min(1.0).sqrt().asin()
    }
}

/// The angle of an arc of a great circle, in radians.
pub(super) fn arc_angle(meters: f64) -> f64 {
    meters / EARTH_RADIUS_METERS
}

/// The column or row of a coordinate, on an axis from `-limit` to `limit`. It is outside the grid if the coordinate is.
pub(super) fn grid_index(degrees: f64, limit: f64) -> i64 {
    ((degrees + limit) / (2.0 * limit) * GRID_SIZE as f64).floor() as i64
}

/// The score of a cell, which grows with both its column and its row.
pub(super) fn cell_score(column: i64, row: i64) -> Score {
    Score::new(interleave(column, row) as f64).expect("an integer is a number")
}

fn middle(index: u64, limit: f64) -> f64 {
    let edge = |index: u64| -limit + index as f64 / GRID_SIZE as f64 * (2.0 * limit);
    ((edge(index) + edge(index + 1)) / 2.0).clamp(-limit, limit)
}

/// Mask `n` has alternating runs of 2^n ones and zeros.
const RUNS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

/// The Morton code of a cell: its column in the odd bits and its row in the even ones.
fn interleave(column: i64, row: i64) -> u64 {
    let spread = |index: i64| (0..5).rev().fold(index as u64, |bits, n| (bits | (bits << (1 << n))) & RUNS[n]);
    (spread(column) << 1) | spread(row)
}

fn even_bits(bits: u64) -> u64 {
    (0..5).fold(bits & RUNS[0], |bits, n| (bits | (bits >> (1 << n))) & RUNS[n + 1])
}
