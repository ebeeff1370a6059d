//! The round trips of the factory's trucks. A position depends only on the time, so the live positions continue the history.

use serde_json::{Value, json};

/// Latitude and longitude, in degrees.
pub(super) type Coordinates = [f64; 2];

/// The factory is in Seattle, like its weather mast.
const DEPOT: Coordinates = [47.575, -122.335];
pub(super) const SOUTH: &[Coordinates] = &[
    [47.38, -122.29],
    [47.24, -122.42],
    [47.04, -122.85],
    [46.72, -122.96],
    [46.53, -122.60],
    [46.56, -122.27],
    [46.87, -122.27],
    [47.19, -122.25],
    [47.48, -122.20],
];
pub(super) const NORTH: &[Coordinates] = &[
    [47.82, -122.29],
    [47.98, -122.19],
    [48.42, -122.33],
    [48.51, -122.23],
    [48.53, -121.75],
    [48.25, -121.60],
    [48.20, -122.12],
    [47.86, -121.97],
    [47.67, -122.12],
];
pub(super) const EAST: &[Coordinates] = &[
    [47.54, -122.03],
    [47.42, -121.41],
    [47.19, -120.94],
    [47.33, -120.58],
    [47.59, -120.66],
    [47.78, -120.75],
    [47.75, -121.09],
    [47.71, -121.36],
    [47.86, -121.81],
    [47.76, -122.20],
];
pub(super) const HARBOUR: &[Coordinates] = &[[47.59, -122.34], [47.63, -122.36], [47.61, -122.32]];
/// About 60 km/h.
const DEGREES_PER_HOUR: f64 = 0.54;

/// Where a truck is that leaves the depot, passes these places and returns, again and again.
pub(super) fn position(places: &[Coordinates], at_ms: u64) -> Value {
    let stops = [&[DEPOT][..], places, &[DEPOT]].concat();
    // At this latitude, a degree of longitude is two thirds as long.
    let length =
        |leg: &[Coordinates]| (leg[1][0] - leg[0][0]).hypot((leg[1][1] - leg[0][1]) * 0.67);
    let hours = std::time::Duration::from_millis(at_ms).as_secs_f64() / 3_600.0;
    let mut left = (hours * DEGREES_PER_HOUR) % stops.windows(2).map(length).sum::<f64>();
    let mut here = DEPOT;
    for leg in stops.windows(2) {
        if left < length(leg) {
            here = [0, 1]
                .map(|axis| leg[0][axis] + (leg[1][axis] - leg[0][axis]) * left / length(leg));
            break;
        }
        left -= length(leg);
    }
    let [latitude, longitude] = here.map(|degrees| (degrees * 1e5).round() / 1e5);
    json!({ "latitude": latitude, "longitude": longitude })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truck_keeps_moving_and_never_jumps() {
        let places: Vec<_> = (0..24 * 60).map(|minute| position(EAST, minute * 60_000)).collect();
        for pair in places.windows(2) {
            let moved = |axis: &str| {
                let [one, next] = [0, 1].map(|at| pair[at][axis].as_f64().expect("a number"));
                (next - one).abs()
            };
            assert!((1e-4..0.03).contains(&(moved("latitude") + moved("longitude"))), "{pair:?}");
        }
    }
}
