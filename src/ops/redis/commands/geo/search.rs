//! Selects the results of a search among the places in its cover, within limits of time and memory.

use super::area::{Area, Shape};
use super::point::Point;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::execution::scratch::Scratch;
use crate::ops::redis::response::{Response, response_too_large};
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;
use std::collections::BinaryHeap;

/// The most places that one search examines. They take a fraction of a second, for which a serial database runs nothing else.
const EXAMINED_PLACES_MAX: usize = 2_000_000;
/// Testing a place against this many edges of a polygon takes about as long as reading it and computing its distance.
const EDGES_PER_PLACE: usize = 64;
/// The memory of a result besides its name. The matches remain while the reply is built.
const RESULT_BYTES: usize = size_of::<Match>() + size_of::<Response>();
/// The same with all details: an array of four, one of two coordinates, and the text of the distance.
const DETAILED_RESULT_BYTES: usize = RESULT_BYTES + 7 * size_of::<Response>();

pub(super) struct Search {
    pub center: Center,
    pub shape: Shape,
    /// The length of the unit of the results' distances.
    pub unit_meters: f64,
    pub order: Order,
    /// The most results.
    pub count: usize,
    /// The search ends at the first `count` matches, instead of finding the first in its order.
    pub takes_any: bool,
    pub details: Details,
    pub destination: Option<Destination>,
}

pub(super) enum Center {
    Point(Point),
    Member(Bytes),
}

#[derive(Clone, Copy)]
pub(super) enum Order {
    Unsorted,
    Nearest,
    Farthest,
}

/// The details that the reply adds to the name of each place.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Details {
    pub has_distance: bool,
    pub has_score: bool,
    pub has_coordinates: bool,
}

pub(super) struct Destination {
    pub key: Bytes,
    pub stores_distances: bool,
}

/// A place in the area. Matches compare by their position in the reply.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Match {
    priority: Score,
    /// Places of the same priority stay in the order in which they were read.
    index: usize,
    /// In the unit of the search.
    distance: Score,
    place: Scored,
}

impl Search {
    /// The results in their order. `places` are those in the cover of the area, and `total` is their number.
    pub fn select(
        &self,
        area: &Area,
        total: usize,
        places: &mut dyn Iterator<Item = Scored>,
        scratch: &mut Scratch,
    ) -> Result<Vec<Match>, Response> {
        let edges = if let Shape::Polygon(vertices) = &self.shape { vertices.len() } else { 0 };
        let examined_max = EXAMINED_PLACES_MAX / (1 + edges / EDGES_PER_PLACE);
        let result_bytes = if self.details == Details::default() { RESULT_BYTES } else { DETAILED_RESULT_BYTES };
        let score = |number: f64| Score::new(number).expect("a distance is a number");

        // The top of the heap is the match to give up for a better one.
        let mut matches = BinaryHeap::new();
        let mut bytes = 0;
        for (index, place) in places.enumerate() {
            // Only a search that may end early is worth beginning among too many places.
            let examined = if self.takes_any { index + 1 } else { total };
            if examined > examined_max {
                return Err(Response::error(format!(
                    "the search would examine more than {examined_max} places: search a smaller area, or use COUNT with ANY"
                )));
            }

            let Some(meters) = area.distance_if_inside(Point::of(place.score)) else { continue };
            let priority = score(match self.order {
                Order::Unsorted => 0.0,
                Order::Nearest => meters,
                Order::Farthest => -meters,
            });
            if matches.len() == self.count {
                if matches.peek().is_some_and(|last: &Match| last.priority <= priority) {
                    continue;
                }
                bytes -= matches.pop().map_or(0, |last| result_bytes + last.place.name.len());
            } else {
                scratch.claim(result_bytes)?;
            }

            bytes += result_bytes + place.name.len();
            if bytes > RESP_RESPONSE_BYTES_MAX {
                return Err(response_too_large("search a smaller area, or ask for fewer places with COUNT"));
            }
            matches.push(Match { priority, index, distance: score(meters / self.unit_meters), place });
            if self.takes_any && matches.len() == self.count {
                break;
            }
        }

        let mut matches = matches.into_vec();
        matches.sort_unstable();
        Ok(matches)
    }
}

impl Details {
    pub fn reply(self, matches: Vec<Match>) -> Response {
        Response::Array(matches.into_iter().map(|found| self.describe(found)).collect())
    }

    fn describe(self, Match { distance, place, .. }: Match) -> Response {
        if self == Details::default() {
            return Response::Bulk(place.name);
        }

        let mut items = Vec::with_capacity(4);
        items.push(Response::Bulk(place.name));
        if self.has_distance {
            items.push(distance_reply(distance.get()));
        }
        if self.has_score {
            items.push(Response::Integer(place.score.get() as i64));
        }
        if self.has_coordinates {
            items.push(coordinates_reply(Point::of(place.score)));
        }
        Response::Array(items)
    }
}

impl Destination {
    pub fn members(&self, matches: Vec<Match>) -> Vec<Scored> {
        let member =
            |found: Match| if self.stores_distances { Scored { score: found.distance, ..found.place } } else { found.place };
        matches.into_iter().map(member).collect()
    }
}

/// Four decimal places. Valkey rounds the scaled number, which `{:.4}` does not.
pub(super) fn distance_reply(distance: f64) -> Response {
    let scaled = (distance * 10_000.0).round_ties_even() as u64;
    Response::Bulk(format!("{}.{:04}", scaled / 10_000, scaled % 10_000).into())
}

pub(super) fn coordinates_reply(point: Point) -> Response {
    let double = |degrees: f64| Response::Double(Score::new(degrees).expect("a coordinate is a number"));
    Response::Array(vec![double(point.longitude), double(point.latitude)])
}
