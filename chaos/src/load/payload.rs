//! Generates message bodies for the load generator and the benchmarks.
//!
//! Each device is an outdoor sensor whose values advance by a minute with each body. Its temperature follows NOAA's series for Seattle.
//! That series is smooth, so every value also gets sensor noise. Without noise the bodies would compress unrealistically well.
//! Under load a body has the present time, so the hub takes it as the sample's time and never as late.

use std::io::{self, Write as _};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use drover_core::ids::LogTime;
use rand::distr::Alphanumeric;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// Hourly temperatures of one year, in hundredths of a degree Celsius.
static SEATTLE: LazyLock<Vec<f64>> = LazyLock::new(|| {
    let lines = include_str!("../../../tests/data/seattle-temps.csv").lines();
    let fahrenheit = lines.filter_map(|line| line.split_once(',')?.1.parse::<f64>().ok());
    fahrenheit.map(|degrees| (degrees - 32.0) / 1.8 * 100.0).collect()
});

/// A device overheats by 15 °C about twice a week, so that rules raise alarms.
const FAULT_EVERY_MINUTES: usize = 5_000;
const FAULT_MINUTES: usize = 20;
const FAULT_HEAT: i32 = 1_500;
const MEMBERS: [&str; 4] =
    [r#"{"temperature":"#, r#","humidity":"#, r#","pressure":"#, r#","battery":"#];

/// The content of a body. It is always a JSON object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Payload {
    /// Temperature, humidity, pressure and battery voltage: about 73 bytes.
    Readings,
    /// The readings and a timestamp in milliseconds: about 107 bytes.
    WithTime,
    /// The readings, a timestamp and a random UUID: about 158 bytes.
    #[default]
    WithTimeAndId,
    /// One random string, in a body of this many bytes.
    Random(usize),
}

/// Generates the bodies of one device.
pub(crate) struct Sensor {
    payload: Payload,
    random: SmallRng,
    /// Position in the temperature series.
    minute: usize,
    pressure_pa: i32,
    battery_mv: i32,
    body: Vec<u8>,
}

impl Sensor {
    /// The device's number selects its season. Noise and ids are not seeded, so a device that reconnects repeats no body.
    pub(crate) fn new(payload: Payload, number: usize) -> Self {
        let mut random = SmallRng::from_rng(&mut rand::rng());
        Self {
            payload,
            minute: number * 7_919,
            pressure_pa: random.random_range(99_000..103_000),
            battery_mv: random.random_range(3_300..4_100),
            random,
            body: Vec::new(),
        }
    }

    pub(crate) fn next_body(&mut self) -> &[u8] {
        self.next_body_at(now())
    }

    pub(crate) fn next_body_at(&mut self, time: LogTime) -> &[u8] {
        self.body.clear();
        self.write(time).expect("writing to a vector");
        &self.body
    }

    /// The next readings as fields of CSV, each after a comma.
    pub(crate) fn next_fields(&mut self) -> &[u8] {
        self.body.clear();
        self.write_readings([","; 4]).expect("writing to a vector");
        &self.body
    }

    fn write(&mut self, time: LogTime) -> io::Result<()> {
        if let Payload::Random(bytes) = self.payload {
            let length = bytes.saturating_sub(r#"{"state":""}"#.len());
            self.body.extend(br#"{"state":""#);
            self.body.extend((&mut self.random).sample_iter(Alphanumeric).take(length));
            return self.body.write_all(br#""}"#);
        }
        self.write_readings(MEMBERS)?;
        if self.payload != Payload::Readings {
            write!(self.body, r#","time":"{}""#, rfc_3339(time))?;
        }
        if self.payload == Payload::WithTimeAndId {
            self.body.extend(br#","messageId":""#);
            write_uuid(&mut self.random, &mut self.body)?;
            self.body.push(b'"');
        }
        self.body.write_all(b"}")
    }

    /// Formats integers, which is faster than formatting floats. All values are positive.
    fn write_readings(&mut self, prefixes: [&str; 4]) -> io::Result<()> {
        for (prefix, (value, decimals)) in prefixes.into_iter().zip(self.next_readings()) {
            write!(self.body, "{prefix}{value}")?;
            self.body.insert(self.body.len() - usize::from(decimals), b'.');
        }
        Ok(())
    }

    /// Each reading as its digits, and the number of its decimals.
    fn next_readings(&mut self) -> [(i32, u8); 4] {
        self.minute += 1;
        let [from, to] = [0, 1].map(|next| SEATTLE[(self.minute / 60 + next) % SEATTLE.len()]);
        let air = (from + (to - from) * (self.minute % 60) as f64 / 60.0) as i32;
        let heat = if self.minute % FAULT_EVERY_MINUTES < FAULT_MINUTES { FAULT_HEAT } else { 0 };
        let mut noise = |most: i32| self.random.random_range(-most..=most);
        self.pressure_pa = (self.pressure_pa + noise(3)).clamp(95_000, 105_000);
        [
            (air + heat + noise(20), 2),
            (9_500 - 2 * air + noise(100), 2),
            (self.pressure_pa + noise(12), 2),
            (self.battery_mv + noise(8), 3),
        ]
    }
}

fn write_uuid(random: &mut SmallRng, mut out: impl io::Write) -> io::Result<()> {
    let (first, second, third, fourth, fifth): (u32, u16, u16, u16, u64) = random.random();
    let (third, fourth, fifth) = (third >> 4, (fourth >> 2) | 0x8000, fifth >> 16);
    write!(out, "{first:08x}-{second:04x}-4{third:03x}-{fourth:04x}-{fifth:012x}")
}

#[expect(clippy::disallowed_methods, reason = "a device has a wall clock")]
pub(crate) fn now() -> LogTime {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970");
    LogTime::new(since_1970.as_millis() as u64)
}

pub(crate) fn rfc_3339(time: LogTime) -> humantime::Rfc3339Timestamp {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time.get()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use drover_core::readings::clock::LATE_MS;
    use drover_core::readings::samples::{self, Envelope, TimeSource};
    use serde_json::Value;

    use super::*;

    #[test]
    fn bodies_are_json_with_plausible_values_that_rarely_repeat() {
        for number in [0, 33, 66, 19_999] {
            let mut sensor = Sensor::new(Payload::default(), number);
            let hour: Vec<Value> =
                (0..60).map(|_| serde_json::from_slice(sensor.next_body()).unwrap()).collect();
            for (name, least) in [("temperature", 15), ("humidity", 30), ("messageId", 60)] {
                let values: BTreeSet<_> = hour.iter().map(|body| body[name].to_string()).collect();
                assert!(values.len() >= least, "{name}: {values:?}");
            }
            assert!(
                hour.iter()
                    .all(|body| (2.0..40.0).contains(&body["temperature"].as_f64().unwrap()))
            );
        }
        assert_eq!(Sensor::new(Payload::Random(200), 0).next_body().len(), 200);
    }

    #[test]
    fn the_hub_takes_the_time_of_a_body_and_does_not_find_it_late() {
        let body = Sensor::new(Payload::default(), 0).next_body().to_vec();
        let received = now();
        let samples = samples::of(&body, &Envelope { received, ..Envelope::default() });
        assert_eq!(samples[0].source, TimeSource::Body);
        assert!(received.since_ms(samples[0].time) < LATE_MS);
    }
}
