//! Finds the position of a device among named values, in the forms that trackers send.
//!
//! | form | example | sent by |
//! |---|---|---|
//! | two names that differ only in their ends | `lat` and `lon`, `gps_1.latitude` and `gps_1.longitude` | `OwnTracks`, Traccar, LoRaWAN decoders |
//! | a `GeoJSON` point (RFC 7946) | `location.coordinates[1]` and `location.coordinates[0]` | FIWARE |
//! | one text | `latlng` with `"54.68,25.27"` | Teltonika |
//!
//! Other items of arrays do not count: in an uplink they are the positions of the gateways that received it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use minicbor::{Decode, Encode};

use super::visit;
use crate::document::Value;
use crate::query::number_of;

/// The ends of a latitude's name, each with the ends that its longitude may have. Case does not count.
const PAIRS: [(&str, &[&str]); 3] = [
    ("latitude", &["longitude"]),
    ("lat", &["lon", "lng", "long"]),
    ("coordinates[1]", &["coordinates[0]"]),
];
/// The ends of names whose text has both numbers.
const BOTH: [&str; 7] =
    ["latlng", "latlon", "latlong", "location", "position", "gps", "coordinates"];
/// Limit of the values of one document that are searched.
const SEARCHED_MAX: usize = 1_000;

/// A place in degrees of WGS 84.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Point {
    #[n(0)]
    pub latitude: f64,
    #[n(1)]
    pub longitude: f64,
}

/// The names of the two values of a position. They are equal if one text has both.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Coordinates {
    #[n(0)]
    pub latitude: String,
    #[n(1)]
    pub longitude: String,
}

impl Point {
    /// Takes numbers, texts with numbers, or twice the same text `"latitude,longitude"`.
    ///
    /// `None` if a value is out of range, and for 0, 0, which receivers send while they have no fix.
    pub fn of(latitude: &Value, longitude: &Value) -> Option<Self> {
        let degrees = |text: &str| text.trim().parse::<f64>().ok();
        let number = |value: &Value| value.as_text().map_or_else(|| number_of(value), degrees);
        let both = latitude.as_text().filter(|_| latitude == longitude);
        let (latitude, longitude) = match both.and_then(|text| text.split_once(',')) {
            Some((latitude, longitude)) => (degrees(latitude)?, degrees(longitude)?),
            None => (number(latitude)?, number(longitude)?),
        };
        Self::checked(latitude, longitude)
    }

    /// `None` if a number is out of range, and for 0, 0.
    pub fn checked(latitude: f64, longitude: f64) -> Option<Self> {
        let is_fix = latitude != 0.0 || longitude != 0.0;
        (is_fix && latitude.abs() <= 90.0 && longitude.abs() <= 180.0)
            .then_some(Self { latitude, longitude })
    }
}

/// Whether this is a usual name of a latitude or a longitude.
pub fn is_coordinate(name: &str) -> bool {
    let mut ends = PAIRS.iter().flat_map(|(latitude, others)| others.iter().chain([latitude]));
    ends.any(|end| stem(name, end).is_some())
}

/// Searches for positions: under the given names, or else under the usual ones.
#[derive(Debug, Clone, Copy)]
pub struct Search<'a>(pub Option<&'a Coordinates>);

impl Search<'_> {
    /// Whether a value of this name may be a part of a position.
    pub fn wants(self, name: &str) -> bool {
        if let Some(given) = self.0 {
            return name == given.latitude || name == given.longitude;
        }
        is_coordinate(name) || BOTH.iter().any(|end| stem(name, end).is_some())
    }

    /// The position in a document, such as a sample or the tags of a twin.
    pub fn in_document(self, document: &Value) -> Option<(Point, Coordinates)> {
        let (mut values, mut searched) = (BTreeMap::new(), 0);
        visit(document, &mut |name, value| {
            if self.wants(name) {
                values.insert(name.to_owned(), value.clone());
            }
            searched += 1;
            if searched < SEARCHED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        self.among(&values)
    }

    /// The valid position with the shortest names, among values of one time.
    pub fn among(self, values: &BTreeMap<String, Value>) -> Option<(Point, Coordinates)> {
        let found = |latitude: &String, longitude: &String| {
            let point = Point::of(values.get(latitude)?, values.get(longitude)?)?;
            Some((point, Coordinates { latitude: latitude.clone(), longitude: longitude.clone() }))
        };
        if let Some(given) = self.0 {
            return found(&given.latitude, &given.longitude);
        }
        let by_lower_case: BTreeMap<_, _> =
            values.keys().map(|name| (name.to_ascii_lowercase(), name)).collect();
        let in_pair = |(lower, name): (&String, &&String)| {
            let (stem, ends) =
                PAIRS.iter().find_map(|(end, others)| Some((stem(lower, end)?, *others)))?;
            ends.iter().find_map(|end| found(name, by_lower_case.get(&format!("{stem}{end}"))?))
        };
        let has_both = |(name, value): &(&String, &Value)| {
            value.as_text().is_some_and(|text| text.contains(','))
                && BOTH.iter().any(|end| stem(name, end).is_some())
        };
        let in_texts = values.iter().filter(has_both).filter_map(|(name, _)| found(name, name));
        let all = by_lower_case.iter().filter_map(in_pair).chain(in_texts);
        all.min_by_key(|(_, names)| names.latitude.len())
    }
}

/// The part of a name before this end. `None` if it has another end, or leads through an array.
fn stem<'a>(name: &'a str, end: &str) -> Option<&'a str> {
    let (stem, rest) = name.split_at_checked(name.len().checked_sub(end.len())?)?;
    let is_item = |part: &str| part.starts_with(|first: char| first.is_ascii_digit());
    let is_in_array = || stem.replace("[[", "").split('[').skip(1).any(is_item);
    (rest.eq_ignore_ascii_case(end) && !is_in_array()).then_some(stem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    fn found(body: &str, given: Option<&Coordinates>) -> Option<String> {
        let body = Value::Object(json::parse_object(body.as_bytes()).expect(body));
        let (Point { latitude, longitude }, names) = Search(given).in_document(&body)?;
        Some(format!("{latitude} {longitude} {} {}", names.latitude, names.longitude))
    }

    #[test]
    fn positions_are_found_as_trackers_send_them() {
        for (body, names) in [
            (r#"{"_type":"location","lat":47.5,"lon":-8,"batt":90}"#, "lat lon"),
            (r#"{"Lat":"47.5","Lng":" -8"}"#, "Lat Lng"),
            (r#"{"gps_1":{"latitude":47.5,"longitude":-8}}"#, "gps_1.latitude gps_1.longitude"),
            (r#"{"gpsLat":47.5,"gpsLong":-8,"home":{"lat":1,"lon":2}}"#, "gpsLat gpsLong"),
            (r#"{"lat":0,"lon":0,"cell":{"lat":47.5,"lon":-8}}"#, "cell.lat cell.lon"),
            (r#"{"type":"Point","coordinates":[-8,47.5,400]}"#, "coordinates[1] coordinates[0]"),
            (r#"{"state":{"latlng":"47.500000,-8.000000"}}"#, "state.latlng state.latlng"),
        ] {
            assert_eq!(found(body, None), Some(format!("47.5 -8 {names}")), "{body}");
        }
        let given = Coordinates { latitude: "y".to_owned(), longitude: "x".to_owned() };
        assert_eq!(found(r#"{"y":1,"x":2,"lat":3,"lon":4}"#, Some(&given)).unwrap(), "1 2 y x");
        assert_eq!(found(r#"{"lat":3,"lon":4}"#, Some(&given)), None);
    }

    #[test]
    fn bad_positions_are_skipped() {
        for body in [
            r#"{"lat":0,"lon":0.0}"#,
            r#"{"lat":91,"lon":8}"#,
            r#"{"lat":47,"lon":-180.5}"#,
            r#"{"lat":"NaN","lon":"inf"}"#,
            r#"{"lat":true,"lon":true}"#,
            r#"{"lat":null,"lon":8}"#,
            r#"{"lat":"47,8"}"#,
            r#"{"lat":47,"a":{"lon":8}}"#,
            r#"{"position":42,"gps":"42","location":"Hall 3, north"}"#,
            r#"{"rx_metadata":[{"location":{"latitude":47,"longitude":8}}]}"#,
        ] {
            assert_eq!(found(body, None), None, "{body}");
        }
    }

    #[test]
    fn the_equator_the_prime_meridian_and_the_poles_are_positions() {
        for (latitude, longitude) in [(0.0, 8.0), (47.0, 0.0), (-90.0, 180.0)] {
            assert_eq!(Point::checked(latitude, longitude), Some(Point { latitude, longitude }));
        }
    }

    #[test]
    fn a_search_takes_only_its_names_from_the_first_1000_values() {
        let given = Coordinates { latitude: "y".to_owned(), longitude: "x".to_owned() };
        let wanted = |search: Search<'_>| ["x", "y", "lat"].map(|name| search.wants(name));
        assert_eq!(wanted(Search(Some(&given))), [true, true, false]);
        assert_eq!(wanted(Search(None)), [false, false, true]);
        for (others, is_found) in [(998, true), (999, false)] {
            let values = vec![0; others];
            let arrays: Vec<_> = values.chunks(100).collect();
            let body = format!(r#"{{"a":{arrays:?},"lat":1,"lon":2}}"#);
            assert_eq!(found(&body, None).is_some(), is_found);
        }
    }
}
