//! A small factory: which devices it has, what they measure, and what they do when they are told to.

use std::ops::RangeInclusive;
use std::time::Duration;

use drover_base::clock;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::firmware::{Flash, INITIAL, OLD};
use super::readings;
use super::signals::{
    BOILER, CAPPER, COLD_ROOM, CURTAIN, FLOW_METER, GAS, LABELLER, MAST, METER, OIL_PUMP, OIL_TANK,
    PUMP, SCALE, Signal, TANK, TANKER, TRANSMITTER, TRUCK, rounded, sawtooth,
};
use super::station::{Oil, Role, USUAL_SETPOINT};
use super::trips::{self, Coordinates, EAST, HARBOUR, NORTH, SOUTH};

pub(super) const STATION: &str = "Pumping station";
const INTERVAL_S: u64 = 5;
/// A cold room warms up by this part of the distance to the outside in a second, and cools down as fast.
const WARMING: f64 = 0.004;
const OUTSIDE: f64 = 21.0;
const COOLANT: f64 = -5.25;
/// In °C, on each side of a cold room's setpoint.
const BAND: f64 = 2.0;
/// The compressor that stops runs for so long.
const TRIPS_AFTER: Duration = Duration::from_secs(40);

/// A device of the factory.
#[derive(Debug)]
pub struct Part {
    pub id: &'static str,
    pub name: &'static str,
    pub area: &'static str,
    model: &'static str,
    /// The main reading of its type.
    main: Option<&'static str>,
    /// The version that it begins with.
    firmware: &'static str,
    signals: &'static [Signal],
    habit: Habit,
    /// The value that it keeps its first signal at, until the desired property `setpoint` gives another.
    setpoint: Option<f64>,
    /// The places of its round trip, if it is a truck.
    trip: Option<&'static [Coordinates]>,
    /// How long it stays connected, and then away. `None`: it stays.
    pub(super) away: Option<(Duration, Duration)>,
}

/// What makes a device special.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Habit {
    Plain,
    /// The desired property `running` starts and stops it.
    Pumps,
    /// Replays a year of recorded temperatures, an hour in each reading.
    Recorded,
    /// Its temperature follows a compressor that commands switch: `{"compressor": "off"}`.
    Cooled,
    /// The same, but the compressor stops from time to time, until a command switches it on.
    Trips,
    /// Its sensor shows a little more with every hour.
    Drifts,
    /// Writes the time into each sample, because it keeps measuring while it is away.
    Travels,
    /// Measures or moves the oil of the pumping station.
    Station(Role),
}

impl Part {
    /// The name of its `device-type` definition.
    pub fn device_type(&self) -> String {
        self.model.to_lowercase().replace(' ', "-")
    }

    /// The desired properties that it is registered with.
    pub fn desired(&self) -> Value {
        self.controls(true, self.setpoint)
    }

    fn has_motor(&self) -> bool {
        matches!(self.habit, Habit::Pumps | Habit::Station(Role::Pump))
    }

    /// The limits and the unit of its setpoint. Its type declares them, so the hub refuses other values.
    fn limits(&self) -> (RangeInclusive<f64>, &'static str) {
        match self.habit {
            Habit::Station(_) => (10.0..=600.0, "m³/h"),
            Habit::Pumps => (10.0..=60.0, "m³/h"),
            Habit::Cooled | Habit::Trips | Habit::Travels => (0.0..=10.0, "°C"),
            Habit::Plain | Habit::Recorded | Habit::Drifts => (0.0..=0.0, ""),
        }
    }

    /// The properties that dashboards set, as far as it has them.
    fn controls(&self, is_running: bool, setpoint: Option<f64>) -> Value {
        let running = self.has_motor().then(|| ("running", json!(is_running)));
        running.into_iter().chain(setpoint.map(|setpoint| ("setpoint", json!(setpoint)))).collect()
    }

    /// The document of its device type.
    pub(super) fn type_document(&self) -> Value {
        let readings = self.signals.iter().map(|signal| (signal.name, signal.meaning()));
        let mut document = json!({ "readings": readings.collect::<Value>() });
        if let Some(main) = self.main {
            document["main"] = json!(main);
        }
        if matches!(self.habit, Habit::Cooled | Habit::Trips) {
            document["readings"]["door"] =
                json!({ "states": { "true": "Open", "false": "Closed" } });
        }
        if self.has_motor() {
            document["desired"]["running"] = json!({ "type": "boolean" });
        }
        if self.setpoint.is_some() {
            let (limits, unit) = self.limits();
            document["desired"]["setpoint"] = json!({
                "type": "number", "minimum": limits.start(), "maximum": limits.end(), "unit": unit,
            });
        }
        if let Habit::Station(role) = self.habit {
            role.describe(&mut document);
        }
        document
    }
}

const fn part(
    id: &'static str,
    name: &'static str,
    area: &'static str,
    model: &'static str,
    signals: &'static [Signal],
) -> Part {
    let (firmware, habit) = (INITIAL, Habit::Plain);
    Part {
        id,
        name,
        area,
        model,
        main: None,
        firmware,
        signals,
        habit,
        setpoint: None,
        trip: None,
        away: None,
    }
}

const fn pump(id: &'static str, name: &'static str, area: &'static str) -> Part {
    Part { habit: Habit::Pumps, setpoint: Some(42.0), ..part(id, name, area, "P-200 pump", PUMP) }
}

const fn tank(id: &'static str, name: &'static str) -> Part {
    part(id, name, "Tank farm", "level radar", TANK)
}

const fn cold_room(id: &'static str, name: &'static str) -> Part {
    Part {
        habit: Habit::Cooled,
        setpoint: Some(4.0),
        ..part(id, name, "Cold store", "cold room controller", COLD_ROOM)
    }
}

const fn truck(id: &'static str, name: &'static str, trip: &'static [Coordinates]) -> Part {
    Part {
        habit: Habit::Travels,
        main: Some("temperature"),
        setpoint: Some(3.5),
        trip: Some(trip),
        ..part(id, name, "Dock", "truck unit", TRUCK)
    }
}

const fn oil(role: Role, [id, name, model]: [&'static str; 3], signals: &'static [Signal]) -> Part {
    Part { habit: Habit::Station(role), ..part(id, name, STATION, model, signals) }
}

/// Its first device is the thermometer. The ids say what a device is, so that they can be found by a part of them.
pub const DEVICES: &[Part] = &[
    Part {
        habit: Habit::Recorded,
        ..part("thermometer-1", "Weather mast", "Utilities", "replayed thermometer", MAST)
    },
    cold_room("cold-room-1", "Cold room 1, dairy"),
    cold_room("cold-room-2", "Cold room 2, fruit"),
    Part { habit: Habit::Trips, ..cold_room("cold-room-3", "Cold room 3, fish") },
    cold_room("cold-room-4", "Cold room 4, meat"),
    cold_room("cold-room-5", "Cold room 5, herbs"),
    cold_room("cold-room-6", "Cold room 6, returns"),
    tank("tank-11", "Tank 11, water"),
    tank("tank-12", "Tank 12, water"),
    tank("tank-13", "Tank 13, brine"),
    tank("tank-14", "Tank 14, brine"),
    tank("tank-15", "Tank 15, juice"),
    tank("tank-16", "Tank 16, juice"),
    Part { habit: Habit::Drifts, ..tank("tank-17", "Tank 17, syrup") },
    tank("tank-18", "Tank 18, syrup"),
    pump("pump-21", "Transfer pump 21", "Tank farm"),
    pump("pump-22", "Transfer pump 22", "Tank farm"),
    pump("pump-23", "Transfer pump 23", "Tank farm"),
    pump("pump-31", "Filler pump 31", "Filling"),
    pump("pump-32", "Filler pump 32", "Filling"),
    Part { firmware: OLD, ..pump("pump-33", "Filler pump 33", "Filling") },
    pump("pump-34", "Filler pump 34", "Filling"),
    part("labeller-1", "Labeller 1", "Filling", "labeller", LABELLER),
    part("labeller-2", "Labeller 2", "Filling", "labeller", LABELLER),
    part("capper-1", "Capper 1", "Filling", "capper", CAPPER),
    part("capper-2", "Capper 2", "Filling", "capper", CAPPER),
    part("boiler-1", "Steam boiler 1", "Utilities", "boiler", BOILER),
    part("boiler-2", "Steam boiler 2", "Utilities", "boiler", BOILER),
    part("meter-1", "Power, cold store", "Utilities", "power meter", METER),
    part("meter-2", "Power, filling", "Utilities", "power meter", METER),
    part("meter-3", "Power, tank farm", "Utilities", "power meter", METER),
    Part {
        firmware: OLD,
        ..part("gas-1", "Gas detector, boilers", "Utilities", "gas detector", GAS)
    },
    part("gas-2", "Gas detector, basement", "Utilities", "gas detector", GAS),
    part("scale-1", "Truck scale", "Dock", "scale", SCALE),
    part("air-curtain-1", "Air curtain, dock 1", "Dock", "air curtain", CURTAIN),
    part("air-curtain-2", "Air curtain, dock 2", "Dock", "air curtain", CURTAIN),
    oil(Role::Tank, ["oil-tank", "Oil tank", "oil tank gauge"], OIL_TANK),
    Part {
        setpoint: Some(USUAL_SETPOINT),
        ..oil(Role::Pump, ["oil-pump", "Oil pump", "oil pump"], OIL_PUMP)
    },
    oil(Role::Transmitter, ["oil-pressure", "Oil pressure", "pressure transmitter"], TRANSMITTER),
    oil(Role::Inflow, ["oil-inflow", "Oil inflow", "flow meter"], FLOW_METER),
    oil(Role::Outflow, ["oil-outflow", "Oil outflow", "flow meter"], FLOW_METER),
    part("oil-power-1", "Power, oil pump", STATION, "power meter", METER),
    part("oil-power-2", "Power, oil heating", STATION, "power meter", METER),
    Part {
        habit: Habit::Travels,
        main: Some("volume"),
        trip: Some(HARBOUR),
        ..part("oil-tanker", "Oil tanker", STATION, "tanker", TANKER)
    },
    Part {
        away: Some((Duration::from_mins(4), Duration::from_secs(90))),
        ..truck("truck-7", "Refrigerated truck 7", SOUTH)
    },
    truck("truck-8", "Refrigerated truck 8", NORTH),
    truck("truck-9", "Refrigerated truck 9", EAST),
];

/// The state of a device while the factory runs.
pub(super) struct Machine {
    pub(super) part: &'static Part,
    pub(super) interval_s: u64,
    pub(super) flash: Flash,
    /// The samples that it has measured while it was away.
    pub(super) backlog: Vec<Value>,
    pub(super) oil: Oil,
    /// Moves the swings of equal devices apart.
    phase: f64,
    begun: Instant,
    measured: Instant,
    is_running: bool,
    setpoint: Option<f64>,
    /// Of a cold room.
    temperature: f64,
    /// Commands switch the compressor on and off; while it is on, it runs and rests by itself.
    is_on: bool,
    switched: Instant,
    is_cooling: bool,
    recorded: usize,
}

impl Machine {
    #[expect(clippy::cast_precision_loss, reason = "there are few devices")]
    pub(super) fn new(part: &'static Part, number: usize) -> Self {
        let interval_s = if part.habit == Habit::Recorded { 1 } else { INTERVAL_S };
        let (phase, now) = (number as f64 * 0.37, Instant::now());
        let temperature = 4.0 + phase.sin();
        Self {
            part,
            interval_s,
            flash: Flash::new(part.firmware),
            backlog: Vec::new(),
            oil: Oil::new(),
            phase,
            begun: now,
            measured: now,
            is_running: true,
            setpoint: part.setpoint,
            temperature,
            is_on: true,
            switched: now,
            is_cooling: true,
            recorded: 0,
        }
    }

    /// The readings of this moment. The device type has their units.
    pub(super) fn measure(&mut self) -> Value {
        match self.part.habit {
            Habit::Recorded => return self.replay(),
            Habit::Cooled | Habit::Trips => return self.cool(),
            Habit::Station(role) => return self.oil.measure(role),
            Habit::Plain | Habit::Pumps | Habit::Drifts | Habit::Travels => {}
        }
        let now_ms = clock::unix_ms();
        let mut values = self.swing(self.begun.elapsed().as_secs_f64(), now_ms);
        if self.part.habit == Habit::Travels {
            values["ts"] = json!(now_ms);
        }
        values
    }

    /// The readings of a device that only follows its signals, `age_s` after the demo began.
    fn swing(&self, age_s: f64, at_ms: u64) -> Value {
        let drift = if self.part.habit == Habit::Drifts { age_s / 1_800.0 } else { 0.0 };
        let readings = self.part.signals.iter().enumerate().map(|(place, signal)| {
            let shift = drift.max(0.0) + if place == 0 { self.shift() } else { 0.0 };
            let live = if self.is_running { signal.live(age_s, self.phase) + shift } else { 0.0 };
            (signal.name, rounded(signal.total(at_ms).unwrap_or(live)))
        });
        readings.chain(self.position(at_ms)).collect()
    }

    /// How far people have moved its setpoint.
    fn shift(&self) -> f64 {
        self.setpoint.zip(self.part.setpoint).map_or(0.0, |(now, usual)| now - usual)
    }

    fn position(&self, at_ms: u64) -> Option<(&'static str, Value)> {
        Some(("trip", trips::position(self.part.trip?, at_ms)))
    }

    /// The readings of a new machine, this long before it began. They lead up to its first live ones.
    pub(super) fn shortly_before(&self, age_s: u32, at_ms: u64) -> Value {
        let seconds = f64::from(age_s);
        match self.part.habit {
            Habit::Recorded => {
                let all = &*readings::ALL;
                json!({ "temperature": all[all.len() - 1 - age_s as usize % all.len()].fahrenheit })
            }
            Habit::Cooled | Habit::Trips => {
                let usual = self.setpoint.unwrap_or_default();
                let limits = [usual - BAND, usual + BAND];
                let rates = [OUTSIDE - usual, usual - COOLANT].map(|distance| distance * WARMING);
                // The room begins on its way down.
                let left_s = (self.temperature - limits[0]) / rates[1];
                let (temperature, _) = sawtooth(-left_s - seconds, limits, rates);
                self.room(temperature, "on")
            }
            Habit::Station(role) => with_pressure(role.before(seconds)),
            Habit::Plain | Habit::Pumps | Habit::Drifts | Habit::Travels => {
                self.swing(-seconds, at_ms)
            }
        }
    }

    /// The readings of a time that only the charts of days and weeks show.
    pub(super) fn long_before(&self, at_ms: u64) -> Value {
        // The compressor that stops has done so for an hour every few days.
        let is_warm = self.part.habit == Habit::Trips && (at_ms / 3_600_000).is_multiple_of(67);
        let warming = if is_warm { 5.0 } else { 0.0 };
        let value = |signal: &Signal| {
            signal.total(at_ms).unwrap_or_else(|| signal.past(at_ms, self.phase) + warming)
        };
        let readings = self.part.signals.iter().map(|it| (it.name, rounded(value(it))));
        with_pressure(readings.chain(self.position(at_ms)).collect())
    }

    /// Keeps measuring for this long without a connection.
    pub(super) async fn stay_away(&mut self, length: Duration) {
        let (back, every) = (Instant::now() + length, Duration::from_secs(self.interval_s));
        while Instant::now() < back {
            let sample = self.measure();
            self.backlog.push(sample);
            sleep_until(back.min(Instant::now() + every)).await;
        }
    }

    fn replay(&mut self) -> Value {
        let reading = readings::ALL[self.recorded % readings::ALL.len()];
        self.recorded += 1;
        json!({ "temperature": reading.fahrenheit, "recorded": reading.recorded })
    }

    /// The compressor keeps the room within [`BAND`] of its setpoint, unless a command has switched it off.
    fn cool(&mut self) -> Value {
        let seconds = self.measured.elapsed().as_secs_f64();
        self.measured = Instant::now();
        if self.part.habit == Habit::Trips && self.switched.elapsed() > TRIPS_AFTER {
            self.is_on = false;
        }
        let excess = self.temperature - self.setpoint.unwrap_or_default();
        if excess.abs() > BAND {
            self.is_cooling = excess > 0.0;
        }
        let target = if self.is_on && self.is_cooling { COOLANT } else { OUTSIDE };
        self.temperature += (target - self.temperature) * (WARMING * seconds).min(1.0);
        let compressor = if self.is_on { "on" } else { "off" };
        self.room(self.temperature, compressor)
    }

    /// The readings of a cold room. The room whose compressor stops has its door open while it is warm.
    fn room(&self, temperature: f64, compressor: &str) -> Value {
        let is_warm = temperature > self.setpoint.unwrap_or_default() + BAND / 2.0;
        let door = self.part.habit == Habit::Trips && is_warm;
        json!({ "temperature": rounded(temperature), "compressor": compressor, "door": door })
    }

    /// Takes a desired interval between a second and an hour, and a setpoint within its limits. It ignores other values.
    pub(super) fn set(&mut self, desired: &Value) {
        let wanted =
            desired["intervalSeconds"].as_u64().filter(|wanted| (1..=3_600).contains(wanted));
        self.interval_s = wanted.unwrap_or(self.interval_s);
        if self.part.has_motor() {
            self.is_running = desired["running"].as_bool().unwrap_or(self.is_running);
        }
        let pumps_oil = self.part.habit == Habit::Station(Role::Pump);
        let (limits, _) = self.part.limits();
        let wanted = desired["setpoint"].as_f64().filter(|wanted| limits.contains(wanted));
        self.setpoint = self.setpoint.map(|present| wanted.unwrap_or(present));
        if pumps_oil {
            self.oil.pump(self.setpoint.filter(|_| self.is_running).unwrap_or_default());
        }
    }

    /// Its reported properties, except for the firmware.
    pub(super) fn settings(&self) -> Value {
        let mut settings = self.part.controls(self.is_running, self.setpoint);
        settings["model"] = json!(self.part.model);
        settings["intervalSeconds"] = json!(self.interval_s);
        settings
    }

    pub(super) fn obey(&mut self, command: &Value) {
        if let Some(compressor) = command["compressor"].as_str() {
            self.is_on = compressor == "on";
            self.switched = Instant::now();
        }
    }

    /// The status and the answer of a method.
    pub(super) fn call(&self, method: &str) -> (u16, Value) {
        match method {
            "self-test" => (200, json!({ "passed": true, "model": self.part.model })),
            _ => {
                (404, json!({ "problem": format!("there is no method {method}: call self-test") }))
            }
        }
    }
}

/// Adds the result of the transmitter's formula, because an import runs no formulas.
fn with_pressure(mut values: Value) -> Value {
    if let Some(ma) = values["ma"].as_f64() {
        values["pressure"] = rounded((ma - 4.0) / 16.0 * 10.0);
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(id: &str) -> Machine {
        Machine::new(DEVICES.iter().find(|part| part.id == id).expect("it is there"), 0)
    }

    #[test]
    fn only_a_sensible_interval_is_taken() {
        let mut pump = machine("pump-21");
        pump.set(&json!({ "intervalSeconds": 9 }));
        for patch in [
            json!({ "intervalSeconds": 0 }),
            json!({ "intervalSeconds": "5" }),
            json!({}),
            json!(null),
        ] {
            pump.set(&patch);
            assert_eq!(pump.interval_s, 9, "{patch}");
        }
    }

    #[test]
    fn a_pump_follows_its_switch_and_its_setpoint_and_reports_them() {
        let mut pump = machine("pump-31");
        pump.set(&json!({ "setpoint": 20 }));
        assert!((14.0..=26.0).contains(&pump.measure()["flow"].as_f64().expect("a number")));
        pump.set(&json!({ "running": false, "setpoint": 999 }));
        let (settings, flow) = (pump.settings(), pump.measure()["flow"].clone());
        let expected = [json!(false), json!(20.0), json!(0.0)];
        assert_eq!([&settings["running"], &settings["setpoint"], &flow], expected.each_ref());
    }

    #[tokio::test(start_paused = true)]
    async fn a_cold_room_warms_up_when_its_compressor_is_switched_off() {
        let mut room = machine("cold-room-1");
        let mut after = async |command: Value| {
            room.obey(&command);
            tokio::time::advance(Duration::from_mins(2)).await;
            room.measure()["temperature"].as_f64().expect("a number")
        };
        let begun = after(json!({ "compressor": "on" })).await;
        let warm = after(json!({ "compressor": "off" })).await;
        assert!(warm > begun + 3.0, "{begun} {warm}");
        assert!(after(json!({ "compressor": "on" })).await < warm - 3.0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_truck_keeps_measuring_while_it_is_away() {
        let mut truck = machine("truck-7");
        truck.stay_away(Duration::from_secs(90)).await;
        assert_eq!(truck.backlog.len(), 18);
        assert!(truck.backlog.iter().all(|it| it["ts"].is_u64() && it["temperature"].is_number()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_past_of_each_device_ends_where_its_live_readings_begin() {
        for (number, part) in DEVICES.iter().enumerate() {
            let mut machine = Machine::new(part, number);
            let past = machine.shortly_before(0, clock::unix_ms());
            let live = machine.measure();
            for signal in part.signals {
                let [past, live] =
                    [&past, &live].map(|values| values[signal.name].as_f64().expect("a number"));
                assert!((past - live).abs() < 0.5, "{} {}: {past}, {live}", part.id, signal.name);
            }
        }
    }

    #[test]
    fn every_device_has_an_id_of_its_own() {
        let ids: std::collections::BTreeSet<_> = DEVICES.iter().map(|part| part.id).collect();
        assert_eq!(ids.len(), DEVICES.len());
    }
}
