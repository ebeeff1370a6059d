//! Converts DTDL v2 and v3, the models of Azure IoT Plug and Play, into device types.
//!
//! It reads the JSON as it is usually written, without JSON-LD. It stores nothing, and lists what a type cannot express.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::definitions::DeviceType;
use drover_core::json::from_str;
use drover_core::query::Path;
use serde_json::{Map, Number, Value as Json, json};

/// The elements that one conversion visits. References can multiply a small input.
const ELEMENTS_MAX: usize = 20_000;
/// DTDL's limit for `extends` is 10. A cycle ends here, too.
const DEPTH_MAX: usize = 12;
/// DTDL's limit for objects within each other.
const FIELD_DEPTH_MAX: usize = 5;
/// The deepest level of a schema in a type, so that its `enum` is within the nesting of a definition.
const LEVEL_MAX: usize = 9;
const TEXT_CHARACTERS_MAX: usize = 64;
const ID_BYTES_MAX: usize = 128;
const ENUM_VALUES_MAX: usize = 256;
/// The classes, and the types of extensions that do not say what is measured.
const NOT_LABELS: &str = "Telemetry Property Command Field CommandPayload CommandRequest \
    NumberValue StringValue BooleanValue DateValue Initialized Visualized Cloud State Event \
    Historized ValueAnnotation Override";
/// `UNIT=SYMBOL`. Other units keep their names.
const SYMBOLS: &str = "degreeCelsius=°C degreeFahrenheit=°F kelvin=K percent=% volt=V millivolt=mV \
    kilovolt=kV ampere=A milliampere=mA watt=W milliwatt=mW kilowatt=kW megawatt=MW joule=J \
    wattHour=Wh kilowattHour=kWh ohm=Ω hertz=Hz kilohertz=kHz megahertz=MHz pascal=Pa \
    kilopascal=kPa millibar=mbar poundPerSquareInch=psi metre=m centimetre=cm millimetre=mm \
    kilometre=km metrePerSecond=m/s kilometrePerHour=km/h metrePerSecondSquared=m/s² gForce=g \
    second=s millisecond=ms minute=min hour=h gram=g kilogram=kg tonne=t litre=l cubicMetre=m³ \
    litrePerSecond=l/s litrePerHour=l/h lux=lx decibel=dB revolutionPerMinute=rpm degreeOfArc=° \
    newton=N newtonMetre=Nm byte=B kibibyte=KiB mebibyte=MiB gibibyte=GiB \
    degreePerSecond=°/s radianPerSecond=rad/s radian=rad tesla=T lumen=lm inch=in foot=ft \
    milePerHour=mph kilogramPerCubicMetre=kg/m³ inchesOfWater=inH₂O inchesOfMercury=inHg \
    gallon=gal cubicFoot=ft³ cubicInch=in³ millilitrePerMinute=ml/min kibibit=Kibit";

type Members = Map<String, Json>;
/// Interfaces and schemas, by their ids.
type Index<'a> = BTreeMap<&'a str, &'a Json>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converted {
    /// A name for the type. No built-in type and no other result has it.
    pub name: String,
    /// A JSON object.
    pub document: String,
    /// What the type does not express, each in words.
    pub left_out: Vec<String>,
}

/// Each text has an interface or an array of them. Returns a type for each interface that no other one includes.
pub fn convert(texts: &[String]) -> Result<Vec<Converted>, String> {
    let parse = |(number, text): (usize, &String)| {
        from_str::<Json>(text.trim_start_matches('\u{feff}'))
            .map_err(|wrong| format!("file {} is not JSON: {wrong}", number + 1))
    };
    let files = texts.iter().enumerate().map(parse).collect::<Result<Vec<_>, _>>()?;
    let (mut index, mut included) = (Index::new(), BTreeSet::new());
    for file in &files {
        survey(file, &mut index, &mut included);
    }
    let mut taken: BTreeSet<_> = DeviceType::BUILT_IN.map(str::to_owned).into();
    let (mut all, mut budget) = (Vec::new(), ELEMENTS_MAX);
    for interface in files.iter().flat_map(listed).filter(|it| is(it, "Interface")) {
        let id = interface["@id"].as_str();
        let id = id.filter(|id| id.starts_with("dtmi:") && id.len() <= ID_BYTES_MAX);
        let id = id.ok_or("an interface needs an @id such as dtmi:acme:Pump;1")?;
        if !included.insert(id) {
            continue;
        }
        let mut draft = Draft { index: &index, budget, parts: Parts::default() };
        draft.interface(interface, None, 0)?;
        budget = draft.budget;
        all.push(draft.parts.finish(free_name(id, &mut taken), id, interface));
    }
    if all.is_empty() {
        return Err("give an object with \"@type\": \"Interface\" that no other includes".into());
    }
    Ok(all)
}

/// Notes all ids, and those of the interfaces that others include. The parser has limited the depth.
fn survey<'a>(json: &'a Json, index: &mut Index<'a>, included: &mut BTreeSet<&'a str>) {
    if let Some(id) = json["@id"].as_str() {
        index.insert(id, json);
    }
    let component = is(json, "Component").then(|| &json["schema"]);
    let others = listed(&json["extends"]).iter().chain(component);
    included.extend(others.filter_map(|it| it.as_str().or(it["@id"].as_str())));
    let members = json.as_object().into_iter().flat_map(Map::values);
    for inner in members.chain(json.as_array().into_iter().flatten()) {
        survey(inner, index, included);
    }
}

struct Draft<'a> {
    index: &'a Index<'a>,
    /// What is left of [`ELEMENTS_MAX`].
    budget: usize,
    parts: Parts,
}

#[derive(Default)]
struct Parts {
    readings: Members,
    desired: Members,
    commands: Members,
    left_out: BTreeSet<String>,
}

impl<'a> Draft<'a> {
    fn interface(
        &mut self,
        given: &'a Json,
        component: Option<&str>,
        depth: usize,
    ) -> Result<(), String> {
        let interface = self.resolve(given)?;
        if depth > DEPTH_MAX {
            return Err(format!("interfaces extend each other in a cycle, or {DEPTH_MAX} times"));
        }
        if let Some(id) = interface.as_str() {
            self.omit(&short(id), "no file has this interface");
        }
        for parent in listed(&interface["extends"]) {
            self.interface(parent, component, depth + 1)?;
        }
        for content in listed(&interface["contents"]) {
            self.content(content, component, depth)?;
        }
        Ok(())
    }

    fn content(
        &mut self,
        content: &'a Json,
        component: Option<&str>,
        depth: usize,
    ) -> Result<(), String> {
        self.resolve(content)?;
        let name = name_of(content)?;
        let within = |joint| component.map_or(name.to_owned(), |it| format!("{it}{joint}{name}"));
        let path = within('.');
        if is(content, "Telemetry") {
            self.reading(content, &path, None, 0)?;
        } else if is(content, "Property") && content["writable"] == true {
            let schema = self.field(content, &path, if component.is_some() { 4 } else { 2 })?;
            self.parts.desire(component, name, schema);
        } else if is(content, "Property") {
            self.omit(&path, "a type does not describe reported properties");
        } else if is(content, "Command") {
            let mut command = labelled(content);
            command.remove("unit");
            command.insert("method".to_owned(), true.into());
            if content["request"].is_object() {
                command.insert("input".to_owned(), self.field(&content["request"], &path, 3)?);
            }
            if content["response"].is_object() {
                self.omit(&path, "a type does not describe the response");
            }
            self.parts.commands.insert(within('*'), command.into());
        } else if is(content, "Component") && component.is_none() {
            self.interface(&content["schema"], Some(name), depth + 1)?;
        } else {
            self.omit(&path, "a type has no relationships or nested components");
        }
        Ok(())
    }

    /// The fields of an object become readings of their own. `outer_unit` is the object's, for fields that have none.
    fn reading(
        &mut self,
        element: &'a Json,
        path: &str,
        outer_unit: Option<&Json>,
        depth: usize,
    ) -> Result<(), String> {
        let schema = self.resolve(&element["schema"])?;
        let mut shown = labelled(element);
        if let Some(unit) = outer_unit {
            shown.entry("unit").or_insert_with(|| unit.clone());
        }
        if is(schema, "Object") && depth < FIELD_DEPTH_MAX {
            for field in listed(&schema["fields"]) {
                let inner = format!("{path}.{}", name_of(field)?);
                self.reading(field, &inner, shown.get("unit"), depth + 1)?;
            }
        } else if *schema == "vector" || *schema == "geopoint" {
            shown.remove("label");
            for field in if *schema == "vector" { ["x", "y", "z"] } else { ["lat", "lon", "alt"] } {
                self.parts.show(&format!("{path}.{field}"), shown.clone());
            }
        } else if is(schema, "Enum") || primitive(schema).is_some_and(|it| it != "object") {
            self.parts.show(path, shown);
        } else {
            self.omit(path, "only simple values and objects of them get labels and units");
        }
        Ok(())
    }

    /// The schema of a property, a field or a request, with its label and unit. `level`: its depth in the type.
    fn field(&mut self, element: &'a Json, path: &str, level: usize) -> Result<Json, String> {
        let mut schema = self.schema(&element["schema"], path, level)?;
        let limits = limits(element, schema.get("type").and_then(Json::as_str));
        schema.extend(limits);
        schema.extend(labelled(element));
        Ok(schema.into())
    }

    fn schema(&mut self, given: &'a Json, path: &str, level: usize) -> Result<Members, String> {
        let schema = self.resolve(given)?;
        let typed = |name: &str| Members::from_iter([("type".to_owned(), name.into())]);
        let with = |name: &str, key: &str, value: Json| {
            typed(name).into_iter().chain([(key.to_owned(), value)]).collect::<Members>()
        };
        Ok(if let Some(name) = primitive(schema) {
            typed(name)
        } else if is(schema, "Enum") {
            let name = if schema["valueSchema"] == "integer" { "integer" } else { "string" };
            let values = self.values(schema, path)?;
            if values.is_empty() { typed(name) } else { with(name, "enum", values.into()) }
        } else if is(schema, "Object") && level + 2 <= LEVEL_MAX {
            let mut fields = Members::new();
            for field in listed(&schema["fields"]) {
                let name = name_of(field)?;
                let inner = self.field(field, &format!("{path}.{name}"), level + 2)?;
                fields.insert(name.to_owned(), inner);
            }
            with("object", "properties", fields.into())
        } else if is(schema, "Array") && level < LEVEL_MAX {
            with("array", "items", self.schema(&schema["elementSchema"], path, level + 1)?.into())
        } else if is(schema, "Map") || is(schema, "Object") {
            self.omit(path, "the members of a map or of a deeply nested object are not checked");
            typed("object")
        } else {
            self.omit(path, "its schema is unknown or too deep, so any value passes");
            Members::new()
        })
    }

    /// The values of an enum. Empty if a type cannot hold them.
    fn values(&mut self, schema: &'a Json, path: &str) -> Result<Vec<Json>, String> {
        let mut values = Vec::new();
        for choice in listed(&schema["enumValues"]) {
            let value = &self.resolve(choice)?["enumValue"];
            let fits = value.is_i64() || value.as_str().is_some_and(|it| it.len() <= ID_BYTES_MAX);
            if !fits || values.len() == ENUM_VALUES_MAX {
                self.omit(path, "its enum is too large or invalid, so it is not checked");
                return Ok(Vec::new());
            }
            if value.is_i64() {
                self.omit(path, "an enum has no names for its numbers");
            }
            values.push(value.clone());
        }
        Ok(values)
    }

    /// Follows a reference if a file has its target, and counts the visit.
    fn resolve(&mut self, given: &'a Json) -> Result<&'a Json, String> {
        let too_many = || format!("the models have over {ELEMENTS_MAX} elements: give fewer files");
        self.budget = self.budget.checked_sub(1).ok_or_else(too_many)?;
        let id = given.as_str().filter(|id| id.len() <= ID_BYTES_MAX * 16);
        Ok(id.and_then(|id| self.index.get(id).copied()).unwrap_or(given))
    }

    fn omit(&mut self, path: &str, reason: &str) {
        self.parts.left_out.insert(format!("{}: {reason}", short(path)));
    }
}

impl Parts {
    fn show(&mut self, path: &str, reading: Members) {
        // A keyword of the query language needs brackets.
        let bracketed = |_| format!("[[{}]]", path.replace('.', "]].[["));
        let name = Path::parse(path).map_or_else(bracketed, |_| path.to_owned());
        self.readings.insert(name, reading.into());
    }

    fn desire(&mut self, component: Option<&str>, name: &str, schema: Json) {
        let Some(component) = component else {
            self.desired.insert(name.to_owned(), schema);
            return;
        };
        let parent = self.desired.entry(component).or_insert_with(|| json!({ "type": "object" }));
        // Devices recognise a component by this marker. The console sends it if the type has it.
        parent["properties"]["__t"] = json!({ "type": "string", "enum": ["c"] });
        parent["properties"][name] = schema;
    }

    fn finish(self, name: String, id: &str, interface: &Json) -> Converted {
        let mut document = json!({ "modelIds": [id] });
        if let Some(description) = localized(&interface["displayName"]) {
            document["description"] = description.into();
        }
        let Self { mut readings, desired, commands, left_out } = self;
        remove_shared_labels(&mut readings);
        for (key, part) in [("readings", readings), ("desired", desired), ("commands", commands)] {
            if !part.is_empty() {
                document[key] = part.into();
            }
        }
        Converted { name, document: document.to_string(), left_out: left_out.into_iter().collect() }
    }
}

/// Two components of one interface have the same labels. Only their names tell such readings apart.
fn remove_shared_labels(readings: &mut Members) {
    let mut uses = BTreeMap::<String, usize>::new();
    for label in readings.values().filter_map(|it| it["label"].as_str()) {
        *uses.entry(label.to_owned()).or_default() += 1;
    }
    for reading in readings.values_mut().filter_map(Json::as_object_mut) {
        let label = reading.get("label").and_then(Json::as_str);
        if label.is_some_and(|label| uses[label] > 1) {
            reading.remove("label");
        }
    }
}

/// `thermostat` for `dtmi:com:example:Thermostat;1`, with a number if that is taken.
fn free_name(id: &str, taken: &mut BTreeSet<String>) -> String {
    let last = id.rsplit(':').next().unwrap_or_default().chars();
    let stem: String = last.take_while(|it| *it != ';').take(48).collect();
    let stem = stem.to_ascii_lowercase();
    let name = if taken.contains(&stem) {
        format!("{stem}-{}", taken.len() + 1 - DeviceType::BUILT_IN.len())
    } else {
        stem
    };
    taken.insert(name.clone());
    name
}

/// DTDL writes a list of one without brackets.
fn listed(json: &Json) -> &[Json] {
    match json.as_array() {
        Some(items) => items,
        None if json.is_null() => &[],
        None => std::slice::from_ref(json),
    }
}

/// An element has a class, and at most a few semantic types.
fn types_of(element: &Json) -> impl Iterator<Item = &str> {
    listed(&element["@type"]).iter().take(8).filter_map(Json::as_str)
}

fn is(element: &Json, class: &str) -> bool {
    types_of(element).any(|it| it == class)
}

fn name_of(element: &Json) -> Result<&str, String> {
    let name = element["name"].as_str().unwrap_or_default();
    let is_legal = name.len() <= TEXT_CHARACTERS_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    let problem = || format!("the name {:?} needs 1 to 64 letters, digits or _", short(name));
    is_legal.then_some(name).ok_or_else(problem)
}

/// The type in JSON Schema of a schema that DTDL defines.
fn primitive(schema: &Json) -> Option<&'static str> {
    match schema.as_str()? {
        "boolean" => Some("boolean"),
        "integer" | "long" | "short" | "byte" | "unsignedInteger" | "unsignedLong"
        | "unsignedShort" | "unsignedByte" => Some("integer"),
        "double" | "float" => Some("number"),
        "string" | "date" | "dateTime" | "time" | "duration" | "uuid" | "bytes" => Some("string"),
        "point" | "multiPoint" | "lineString" | "multiLineString" | "polygon" | "multiPolygon"
        | "geopoint" | "vector" => Some("object"),
        _ => None,
    }
}

/// The limits that IoT Central adds to DTDL, if they suit the type. It writes a number with or without quotes.
fn limits(element: &Json, type_name: Option<&str>) -> Members {
    let number = |key: &str| {
        let quoted = element[key].as_str().and_then(|text| text.parse::<Number>().ok());
        quoted.or_else(|| element[key].as_number().cloned())
    };
    let all = match type_name {
        Some("integer" | "number") => {
            vec![("minimum", number("minValue")), ("maximum", number("maxValue"))]
        }
        Some("string") => vec![("maxLength", number("maxLength"))],
        _ => Vec::new(),
    };
    let given = all.into_iter();
    given.filter_map(|(key, limit)| Some((key.to_owned(), Json::Number(limit?)))).collect()
}

/// The label and the unit of an element. A semantic type, such as `Temperature`, stands in for a missing label.
fn labelled(element: &Json) -> Members {
    let is_label = |name: &&str| !NOT_LABELS.split_whitespace().any(|it| it == *name);
    let semantic = || types_of(element).find(is_label);
    let label = localized(&element["displayName"]).or_else(|| semantic().map(short));
    let unit = element["unit"].as_str().map(|unit| {
        let mut symbols = SYMBOLS.split_whitespace().filter_map(|pair| pair.split_once('='));
        short(symbols.find(|(name, _)| *name == unit).map_or(unit, |(_, symbol)| symbol))
    });
    let unit = unit.or_else(|| localized(&element["displayUnit"]));
    let all = [("label", label), ("unit", unit)].into_iter();
    all.filter_map(|(key, text)| Some((key.to_owned(), Json::String(text?)))).collect()
}

/// A text, its English form, or its first one.
fn localized(text: &Json) -> Option<String> {
    let best = || text.as_object()?.iter().min_by_key(|it| !it.0.starts_with("en"))?.1.as_str();
    text.as_str().or_else(best).map(short)
}

fn short(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use drover_core::definitions::{Content, Kind};
    use drover_core::json::parse_object;

    use super::*;

    fn interface(name: &str, extends: Json, contents: Json) -> String {
        let id = format!("dtmi:acme:{name};1");
        json!({ "@id": id, "@type": "Interface", "extends": extends, "contents": contents })
            .to_string()
    }

    #[test]
    fn components_and_parents_become_one_valid_type() {
        let mode = json!({"@type": "Enum", "valueSchema": "string",
            "enumValues": [{"name": "eco", "enumValue": "eco"}]});
        let heater = json!([
            {"@type": ["Telemetry", "Temperature"], "name": "t", "schema": "double",
             "unit": "degreeCelsius"},
            {"@type": "Property", "name": "mode", "writable": true, "schema": mode},
            {"@type": "Command", "name": "boost", "request": {"name": "s", "schema": "long"}}]);
        let base = json!([{"@type": "Property", "name": "serial", "schema": "string"},
            {"@type": "Telemetry", "name": "tilt",
             "schema": {"@type": "Object", "fields": [{"name": "x", "schema": "float"}]}}]);
        let oven = json!([{"@type": "Component", "name": "top", "schema": "dtmi:acme:Heater;1"}]);
        let files = [
            interface("Heater", Json::Null, heater),
            interface("Base", Json::Null, base),
            interface("Oven", json!(["dtmi:acme:Base;1", "dtmi:acme:Gone;1"]), oven),
        ];
        let [oven] = &convert(&files).expect("it is valid")[..] else { panic!("one type") };
        let expected = json!({"modelIds": ["dtmi:acme:Oven;1"],
            "readings": {"tilt.x": {}, "top.t": {"label": "Temperature", "unit": "°C"}},
            "desired": {"top": {"type": "object",
                "properties": {"__t": {"type": "string", "enum": ["c"]},
                    "mode": {"type": "string", "enum": ["eco"]}}}},
            "commands": {"top*boost": {"method": true, "input": {"type": "integer"}}}});
        assert_eq!(from_str::<Json>(&oven.document).expect("JSON"), expected);
        assert_eq!((oven.name.as_str(), oven.left_out.len()), ("oven", 2));
        let document = parse_object(oven.document.as_bytes()).expect("JSON");
        assert!(Content::read(Kind::DeviceType, document).is_ok());
    }

    /// The valid type of the last file.
    fn type_of(files: &[String]) -> Json {
        let converted = convert(files).expect("it is valid").pop().expect("a type");
        let document = parse_object(converted.document.as_bytes()).expect("JSON");
        assert!(Content::read(Kind::DeviceType, document).is_ok());
        from_str(&converted.document).expect("JSON")
    }

    #[test]
    fn the_limits_units_and_vectors_of_iot_central_are_kept() {
        let contents = json!([
            {"@type": ["Property", "NumberValue"], "name": "speed", "writable": true,
             "schema": "integer", "minValue": 10, "maxValue": "600", "displayUnit": {"en": "rpm"}},
            {"@type": "Command", "name": "greet", "request":
                {"@type": "CommandPayload", "name": "text", "schema": "string", "maxLength": 8}},
            {"@type": ["Telemetry", "AccelerationVector"], "name": "a", "schema": "vector",
             "unit": "gForce"},
            {"@type": "Telemetry", "name": "spin", "unit": "degreePerSecond",
             "schema": {"@type": "Object", "fields": [{"name": "x", "schema": "short"}]}}]);
        let expected = json!({"modelIds": ["dtmi:acme:Pump;1"],
            "readings": {"a.x": {"unit": "g"}, "a.y": {"unit": "g"}, "a.z": {"unit": "g"},
                "spin.x": {"unit": "°/s"}},
            "desired": {"speed": {"type": "integer", "minimum": 10, "maximum": 600, "unit": "rpm"}},
            "commands": {"greet": {"method": true, "input": {"type": "string", "maxLength": 8}}}});
        assert_eq!(type_of(&[interface("Pump", Json::Null, contents)]), expected);
    }

    #[test]
    fn labels_are_english_and_tell_readings_apart() {
        let probe = json!({"@type": ["Telemetry", "Temperature"], "name": "t", "schema": "double"});
        let oven = json!([
            {"@type": "Component", "name": "front", "schema": "dtmi:acme:Probe;1"},
            {"@type": "Component", "name": "rear", "schema": "dtmi:acme:Probe;1"},
            {"@type": "Telemetry", "name": "door", "schema": "boolean",
             "displayName": {"de": "Tür", "en-US": "Door"}}]);
        let files = [interface("Probe", Json::Null, probe), interface("Oven", Json::Null, oven)];
        let expected = json!({"front.t": {}, "rear.t": {}, "door": {"label": "Door"}});
        assert_eq!(type_of(&files)["readings"], expected);
    }

    #[test]
    fn cycles_end() {
        let of = |name, parent: &str| interface(name, parent.into(), Json::Null);
        let cycle = [of("A", "dtmi:acme:B;1"), of("B", "dtmi:acme:B;1")];
        assert!(convert(&cycle).expect_err("a cycle").contains("cycle"));

        let field = |name: &str| json!({"name": name, "schema": "dtmi:acme:S;1"});
        let fields = ["a", "b", "c", "d", "e", "f", "g", "h"].map(field);
        let schema = json!({"@id": "dtmi:acme:S;1", "@type": "Object", "fields": fields});
        let contents = json!({"@type": "Telemetry", "name": "t", "schema": schema});
        let bomb = [interface("A", Json::Null, contents)];
        assert!(convert(&bomb).expect_err("too many").contains("elements"));
    }
}
