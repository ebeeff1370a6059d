//! Tests of shapes: borders, holes, the date line, poles and known distances.

use proptest::prelude::*;

use super::*;

/// Each corner is a longitude and a latitude. The rings are closed here.
fn polygon(rings: &[&[[i32; 2]]]) -> Result<Shape, String> {
    let closed = |ring: &&[[i32; 2]]| -> Vec<Point> {
        ring.iter().chain(ring.first()).map(|&[x, y]| at(x.into(), y.into())).collect()
    };
    let rings: Vec<_> = rings.iter().map(closed).collect();
    let polygon = Polygon::new(&rings[0], &rings[1..])?;
    polygon.check()?;
    Ok(Shape::Polygon(polygon))
}

fn at(longitude: f64, latitude: f64) -> Point {
    Point { latitude, longitude }
}

const SQUARE: &[[i32; 2]] = &[[10, 10], [20, 10], [20, 20], [10, 20]];
const HOLE: &[[i32; 2]] = &[[12, 12], [18, 12], [18, 18], [12, 18]];

#[test]
fn the_border_is_inside_and_a_hole_is_outside() {
    let shape = polygon(&[SQUARE, HOLE]).unwrap();
    for (x, y) in [(11.0, 12.0), (10.0, 10.0), (20.0, 15.0), (15.0, 20.0), (12.0, 15.0)] {
        assert!(shape.contains(at(x, y)), "{x} {y}");
    }
    for (x, y) in [(15.0, 15.0), (9.0, 10.0), (20.000_001, 15.0), (15.0, 21.0)] {
        assert!(!shape.contains(at(x, y)), "{x} {y}");
    }
}

#[test]
fn a_polygon_across_the_date_line_takes_the_shorter_way() {
    let outline = [[170, -20], [-170, -20], [-170, -10], [170, -10]];
    let shape = polygon(&[&outline, &[[-175, -14], [-172, -14], [-172, -11]]]).unwrap();
    for x in [175.0, 180.0, -180.0, -171.0] {
        assert!(shape.contains(at(x, -15.0)), "{x}");
    }
    for (x, y) in [(1.0, -15.0), (169.0, -15.0), (-169.0, -15.0), (-173.0, -13.5)] {
        assert!(!shape.contains(at(x, y)), "{x} {y}");
    }
    let east = at(-169.0, -15.0);
    assert!((shape.distance_m(east) - distance_m(east, at(-170.0, -15.0))).abs() < 1.0);
}

#[test]
fn a_polygon_without_a_clear_inside_is_refused() {
    let wrong = |rings: &[&[[i32; 2]]], problem: &str| {
        let found = polygon(rings).expect_err(problem);
        assert!(found.contains(problem), "{found}");
    };
    wrong(&[&[[10, 10], [20, 20], [20, 10], [10, 20]]], "crosses");
    wrong(&[&[[10, 10], [15, 10], [20, 10]]], "crosses");
    wrong(&[&[[10, 10], [10, 10], [20, 10]]], "three different corners");
    wrong(&[&[[0, 80], [120, 80], [-120, 80]]], "around a pole");
    wrong(&[&[[0, 10], [180, 10], [90, 20]]], "180 degrees");
    wrong(&[SQUARE, &[[15, 15], [25, 15], [15, 18]]], "crosses");
    wrong(&[HOLE, SQUARE], "each hole");
    wrong(&[SQUARE, HOLE, &[[14, 14], [15, 14], [15, 15]]], "each hole");
}

#[test]
fn distances_are_those_of_the_ellipsoid() {
    // A degree of the equator, and the meridian from there to a pole.
    assert!((distance_m(at(179.5, 0.0), at(-179.5, 0.0)) - 111_319.491).abs() < 0.01);
    assert!((distance_m(at(7.0, 0.0), at(7.0, 90.0)) - 10_001_965.729).abs() < 0.01);
    let circle = Shape::Circle { centre: at(0.0, 90.0), radius_m: 200_000.0 };
    assert!(circle.contains(at(-135.0, 89.0)) && !circle.contains(at(45.0, 88.0)));
    assert!(circle.distance_m(at(-135.0, 89.0)) < f64::EPSILON);
}

proptest! {
    #[test]
    fn a_diamond_contains_the_same_points_at_each_longitude(
        centre in -180..180_i32, x in -12..=12_i32, y in -12..=12_i32,
    ) {
        let east = |by: i32| (centre + by + 540) % 360 - 180;
        let ring = [[east(-10), 30], [east(0), 20], [east(10), 30], [east(0), 40]];
        let (shape, point) = (polygon(&[&ring]).unwrap(), at(east(x).into(), (30 + y).into()));
        prop_assert_eq!(shape.contains(point), x.abs() + y.abs() <= 10);
        prop_assert_eq!(shape.contains(point), shape.distance_m(point) < 1.0);
    }
}
