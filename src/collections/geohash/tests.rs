//! Compares points with the results of redis-server 7.0.15.

use super::*;
use proptest::prelude::*;

fn point(longitude: f64, latitude: f64) -> Point {
    Point::new(longitude, latitude).unwrap()
}

#[test]
fn scores_are_those_of_redis() {
    let palermo = point(13.361389, 38.115556);
    assert_eq!(palermo.score(), 3_479_099_956_230_698.0);
    let kept = Point::of_score(palermo.score());
    assert_eq!(kept, point(13.361_389_338_970_184, 38.115_556_395_496_3));
    assert_eq!(&kept.letters(), b"sqc8b49rny0");
    let catania = Point::of_score(point(15.087269, 37.502669).score());
    assert_eq!(format!("{:.4}", kept.distance(catania)), "166274.1516");
}

#[test]
fn scores_too_large_for_a_geohash_are_the_first_place() {
    for score in [2f64.powi(64), 1e20, f64::INFINITY] {
        assert_eq!(Point::of_score(score), Point::of_score(0.0));
    }
    assert_ne!(Point::of_score(2f64.powi(63)), Point::of_score(0.0));
}

#[test]
fn the_ends_of_the_world() {
    assert_eq!(Point::new(180.1, 0.0), None);
    assert_eq!(Point::new(0.0, -85.1), None);
    assert_eq!(Point::new(f64::NAN, 0.0), None);
    for (longitude, latitude) in [(180.0, LATITUDES.1), (-180.0, LATITUDES.0)] {
        let corner = point(longitude, latitude);
        assert!(corner.distance(Point::of_score(corner.score())) < 1.0);
    }
    assert!(point(0.0, 0.0).distance(point(180.0, 0.0)) > 2e7);
}

proptest! {
    /// Every score is a valid point, and every shape has ranges.
    #[test]
    fn any_score_is_a_place(score: f64, other: f64, width in 0.0..1e8f64, height in 0.0..1e8f64) {
        let (here, there) = (Point::of_score(score), Point::of_score(other));
        prop_assert!(Point::new(here.longitude, here.latitude).is_some());
        for shape in [Shape::Circle { radius: width }, Shape::Box { width, height }] {
            prop_assert!(!here.ranges(shape).is_empty());
            prop_assert!(here.distance_within(shape, there).is_none_or(|distance| distance >= 0.0));
        }
    }

    #[test]
    fn places_near_by_are_found(
        longitude in -170.0..170.0f64,
        latitude in -60.0..60.0f64,
        (east, north) in (-1.0..1.0f64, -1.0..1.0f64),
        scale in 0.0001..5.0f64,
    ) {
        let here = point(longitude, latitude);
        let there = Point::of_score(point(longitude + east * scale, latitude + north * scale).score());
        let radius = here.distance(there);
        let ranges = here.ranges(Shape::Circle { radius });
        prop_assert!(ranges.iter().any(|(from, to)| (*from..*to).contains(&there.score())));
    }
}
