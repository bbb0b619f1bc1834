use super::area::{Area, Shape, centroid};
use super::arguments::Form;
use super::point::{LATITUDE_MAX, LONGITUDE_MAX, Point};
use super::search::Center;
use crate::ops::redis::execution::scratch::Scratch;
use crate::ops::redis::response::Response;
use crate::vclock::sorted::Scored;
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::iter;

const ORIGIN: Point = Point { longitude: 0.0, latitude: 0.0 };

fn words(command: &str) -> Vec<Bytes> {
    command.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// A point within so many degrees of another. Those that would be beyond a limit are often exactly on it.
fn near(rng: &mut ChaCha8Rng, center: Point, degrees: f64) -> Point {
    let mut longitude = center.longitude + rng.random_range(-degrees..degrees) * [1.0, 12.0][rng.random_range(0..2)];
    if rng.random_bool(0.8) {
        longitude = (longitude + LONGITUDE_MAX).rem_euclid(360.0) - LONGITUDE_MAX;
    }
    let latitude = center.latitude + rng.random_range(-degrees..degrees);
    Point { longitude: longitude.clamp(-LONGITUDE_MAX, LONGITUDE_MAX), latitude: latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX) }
}

#[test]
fn a_point_has_the_score_and_geohash_that_redis_gives_it() {
    let palermo = Point { longitude: 13.361389, latitude: 38.115556 }.score();
    assert_eq!(palermo.to_string(), "3479099956230698");
    assert_eq!(Point::of(palermo).geohash(), b"sqc8b49rny0");
}

#[test]
fn a_cover_contains_each_point_of_its_area_once() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut inside = 0;
    for _ in 0..3_000 {
        let degrees = 10_f64.powf(rng.random_range(-6.0..2.5));
        let longitude = [-LONGITUDE_MAX, 0.0, LONGITUDE_MAX, rng.random_range(-180.0..180.0)][rng.random_range(0..4)];
        let latitude = [-LATITUDE_MAX, 0.0, LATITUDE_MAX, rng.random_range(-85.0..85.0)][rng.random_range(0..4)];
        let mut center = near(&mut rng, Point { longitude, latitude }, degrees);
        let meters = degrees * 111_000.0;
        let shape = match rng.random_range(0..3) {
            0 => Shape::Circle { radius: meters },
            1 => Shape::Box { width: meters * rng.random_range(0.0..3.0), height: meters * rng.random_range(0.0..3.0) },
            _ => {
                let vertices = Vec::from_iter((0..5).map(|_| near(&mut rng, center, degrees)));
                center = centroid(&vertices);
                Shape::Polygon(vertices)
            }
        };

        let area = Area { center, shape: &shape };
        let cover = area.cover();
        for _ in 0..60 {
            let score = near(&mut rng, center, 1.5 * degrees).score();
            if area.distance_if_inside(Point::of(score)).is_some() {
                let ranges = cover.iter().filter(|range| range.contains(&score)).count();
                assert_eq!(ranges, 1, "{:?} in {shape:?} around {center:?}", Point::of(score));
                inside += 1;
            }
        }
    }
    assert!(inside > 20_000, "only {inside} points were inside");
}

#[test]
fn the_cover_of_a_small_circle_is_small() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    for _ in 0..1_000 {
        let center = Point { longitude: rng.random_range(-179.0..179.0), latitude: rng.random_range(-60.0..60.0) };
        let cover = Area { center, shape: &Shape::Circle { radius: 100.0 } }.cover();
        let cells: f64 = cover.iter().map(|range| range.end().get() - range.start().get()).sum();
        let cell_square_meters = 0.6 * center.latitude.to_radians().cos() * 0.28;
        assert!(cells * cell_square_meters < 1_000.0 * 1_000.0, "{cells} cells around {center:?}");
    }
}

/// Searches among `total` copies of one place, and returns the number of results and of places read.
fn select(options: &str, name_bytes: usize, total: usize) -> (Result<usize, Response>, usize) {
    let search = Form::Search.parse(&words(&format!("GEOSEARCH key {options}"))).expect("a valid search");
    let Center::Point(center) = search.center else { panic!("the search names a member") };
    let place = Scored { score: ORIGIN.score(), name: vec![0; name_bytes].into() };
    let mut read = 0;
    let mut places = iter::repeat_n(place, total).inspect(|_| read += 1);
    let results = search
        .select(&Area { center, shape: &search.shape }, total, &mut places, &mut Scratch::unlimited())
        .map(|matches| matches.len());
    (results, read)
}

#[test]
fn a_search_reads_and_keeps_no_more_than_its_limits() {
    let circle = "FROMLONLAT 0 0 BYRADIUS 1 km";
    assert_eq!(select(&format!("{circle} COUNT 3 ANY"), 1, usize::MAX), (Ok(3), 3));
    assert_eq!(select(&format!("{circle} COUNT 3"), 1 << 20, 100), (Ok(3), 100));
    assert!(matches!(select(circle, 1 << 20, 100), (Err(_), 64)));
    assert!(matches!(select(&format!("{circle} COUNT 3"), 1, 2_000_001), (Err(_), 1)));
    assert!(matches!(select(&format!("BYPOLYGON 6400{}", " 1 1".repeat(6_400)), 1, 20_000), (Err(_), 1)));
}

#[test]
fn any_options_are_parsed_or_refused_and_the_last_store_names_the_destination() {
    let vocabulary = words("STORE STOREDIST COUNT ANY ASC WITHDIST FROMMEMBER FROMLONLAT BYRADIUS BYBOX BYPOLYGON 3 3 0 inf m");
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    for _ in 0..20_000 {
        let options = Vec::from_iter((0..rng.random_range(0..9)).filter_map(|_| vocabulary.choose(&mut rng).cloned()));
        for (form, start) in [(Form::Radius { may_store: true }, "GEORADIUS key 0 0 1 m"), (Form::Search, "GEOSEARCH key")] {
            let args = [words(start), options.clone()].concat();
            if let Ok(search) = form.parse(&args)
                && let Some(destination) = search.destination
            {
                let option = &args[form.destination(&args).expect("a destination") - 1];
                assert_eq!(option, if destination.stores_distances { "STOREDIST" } else { "STORE" });
            }
        }
    }

    for (options, index) in [("STORE a STOREDIST b", Some(8)), ("STORE STORE ASC", Some(6)), ("COUNT STORE a", None)] {
        assert_eq!(super::member_radius_destination(&words(&format!("GEORADIUSBYMEMBER key STORE 1 m {options}"))), index);
    }
}
