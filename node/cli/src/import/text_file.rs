//! Reads CSV and JSON lines for an import. A broken line is reported, and the others are imported.

use std::borrow::Cow;
use std::io::BufRead;

use drover_core::document::{Object, Value};
use drover_core::json::{parse_object, render_object, render_value};

use super::batches::{Batches, Row};
use super::csv::Parser;
use super::lines::Lines;
use super::table::{Cell, NAME, Options, Place, Table, VALUE, find, object};
use super::times::Times;

const SEPARATORS: [u8; 3] = *b",;\t";

enum Format {
    Csv(Table, Parser),
    Json(Options, Times),
}

pub(super) fn read(
    source: impl BufRead,
    options: Options,
    batches: &mut Batches,
) -> Result<(), String> {
    let (mut options, mut format, mut lines) = (Some(options), None, Lines::new(source));
    while let Some((number, line)) = lines.take()? {
        let Ok(line) = &line else {
            batches.end_line(number, line.map(drop));
            continue;
        };
        if let Some(options) = options.take()
            && let Format::Csv(..) = format.insert(recognize(line, &mut lines, options)?)
        {
            continue;
        }
        let outcome = match &mut format {
            Some(Format::Csv(table, parser)) => {
                let (fields, count) = parser.record(line, &mut lines)?;
                lines.skip(count);
                fields.map_err(str::to_owned).and_then(|fields| {
                    let cells: Vec<_> = fields.into_iter().map(Cell::Untyped).collect();
                    table.add(number, &cells, batches)
                })
            }
            Some(Format::Json(options, times)) => add_json(number, line, options, times, batches),
            None => Ok(()),
        };
        batches.end_line(number, outcome);
    }
    format.map(drop).ok_or_else(|| "it is empty".to_owned())
}

fn recognize(
    first: &str,
    lines: &mut Lines<impl BufRead>,
    options: Options,
) -> Result<Format, String> {
    if first.contains('\0') {
        return Err("it is neither Parquet nor text in UTF-8: unpack or convert it".to_owned());
    }
    if first.trim_start().starts_with('{') {
        let times = Times::new(options.zone.clone());
        return Ok(Format::Json(options, times));
    }
    let mut widths = Vec::new();
    for separator in SEPARATORS {
        let (names, _) = Parser::new(separator).record(first, lines)?;
        widths.push((separator, names.map_or(0, |names| names.len())));
    }
    let (separator, width) = widths.into_iter().max_by_key(|it| it.1).expect("three separators");
    let mut parser = Parser::new(separator);
    parser.width = Some(width);
    let (names, count) = parser.record(first, lines)?;
    lines.skip(count);
    let names = names.map_err(|problem| format!("its header is broken: {problem}"))?;
    let names: Vec<_> = names.into_iter().map(Cow::into_owned).collect();
    let mut table = Table::new(&names, None, options)?;
    table.has_decimal_comma = separator != b',';
    Ok(Format::Csv(table, parser))
}

fn add_json(
    number: u64,
    line: &str,
    options: &Options,
    times: &mut Times,
    batches: &mut Batches,
) -> Result<(), String> {
    let mut members = parse_object(line.as_bytes()).map_err(|_| "it is not a JSON object")?;
    let own = take(&mut members, &options.device_names());
    let device = match (own.as_ref(), &options.device) {
        (Some(_), Some(_)) => return Err("it names its device: remove --device".to_owned()),
        (Some(Value::Text(id)), None) | (None, Some(id)) => Cow::Borrowed(id.as_str()),
        (Some(Value::Integer(id)), None) => id.to_string().into(),
        (Some(_) | None, None) => return Err("it names no device: give --device".to_owned()),
    };
    let time = take(&mut members, &options.time_names()).unwrap_or(Value::Null);
    let name = key(&members, &NAME).and_then(|key| members[key].as_text());
    let (values, name) = match (name, key(&members, &VALUE), members.get("values")) {
        (Some(name), Some(value), _) => {
            let (place, value) = (Place::of(name), render_value(&members[value]));
            (object([(&place, value.into())].into_iter()), name)
        }
        (_, _, Some(Value::Object(values))) if members.len() == 1 => (render_object(values), ""),
        _ => (render_object(&members), ""),
    };
    let time = times.of_value(&time, (&device, name))?;
    batches.add(number, Row { device: &device, time, values, is_single: !name.is_empty() })
}

fn key<'a>(members: &'a Object, names: &[&str]) -> Option<&'a String> {
    let keys: Vec<_> = members.keys().collect();
    find(&keys, names).map(|place| keys[place])
}

fn take(members: &mut Object, names: &[&str]) -> Option<Value> {
    let key = key(members, names)?.clone();
    members.remove(&key)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering::Relaxed;

    use super::super::batches::Counts;
    use super::*;

    /// The samples of a file as `device seconds values`, and the number of broken lines.
    fn imported(text: &str) -> (Vec<String>, u64) {
        let ((sender, mut lane), counts) =
            (tokio::sync::mpsc::channel(8), Arc::<Counts>::default());
        let mut batches = Batches::new(vec![sender], Arc::clone(&counts));
        let options = Options { device: None, zone: None, time_column: None, device_column: None };
        read(text.replace('@', "170000000").as_bytes(), options, &mut batches).expect(text);
        batches.finish();
        let mut lines = Vec::new();
        while let Ok(batch) = lane.try_recv() {
            for sample in batch.request().samples {
                lines.push(format!(
                    "{} {} {}",
                    batch.device,
                    sample.time_ms / 1_000 % 10,
                    sample.values
                ));
            }
        }
        (lines, counts.broken.load(Relaxed))
    }

    #[test]
    fn a_broken_line_of_a_wide_table_loses_no_other() {
        let (samples, broken) = imported(
            "\u{feff}Time;Device;\"Tank; Level\";air.t;cells[1];state\r\n\
             @1;a;21,50;4;5;\"says \"\"hi\"\"\"\r\n@2;a;\"1;2;3;4\n@3;a;1\nnoon;a;1;2;3;4\n\n\
             @4; a ;NaN;;;TRUE\n@5;a/m;.5;;;007",
        );
        let first =
            r#"a 1 {"Tank; Level":21.50,"state":"says \"hi\"","air":{"t":4},"cells":[null,5]}"#;
        let last = r#"a/m 5 {"Tank; Level":0.5,"state":"007"}"#;
        assert_eq!(samples, [first, r#"a 4 {"state":true}"#, last]);
        assert_eq!(broken, 3);
        let (samples, _) = imported("ts,device,power,power.max,fault\n@1,a,1,2,none");
        assert_eq!(samples, [r#"a 1 {"power":1,"power.max":2,"fault":"none"}"#]);
    }

    #[test]
    fn a_quoted_field_may_contain_a_line_break() {
        let csv = "\"long\nnote\";ts;device;name;value\nx;@1;a;t;\"door\nopen\"\nx;@2;a;t;1,5";
        let expected = [r#"a 1 {"t":"door\nopen"}"#, r#"a 2 {"t":1.5}"#];
        assert_eq!(imported(csv), (expected.map(str::to_owned).into(), 0));
    }

    #[test]
    fn lines_with_one_reading_are_joined_unless_a_key_would_be_repeated() {
        let expected =
            [r#"a 1 {"t":1,"air":{"h":"wet"}}"#, r#"a 1 {"air":{"p":3}}"#, r#"a 2 {"t":4}"#];
        let csv = "device,ts,name,value,text\na,@1,t,1,\na,@1,air.h,,wet\na,@1,air.p,3,\na,@2,t,4,";
        assert_eq!(imported(csv), (expected.map(str::to_owned).into(), 0));
        let json = r#"{"deviceId":"a","time":@1,"name":"t","value":1}
            {"deviceId":"a","time":"@1","name":"air.h","value":"wet"}
            {"deviceId":"a","time":
            {"device":"a","ts":@1,"air":{"p":3}}
            {"device":"a","ts":@2000,"values":{"t":4}}"#;
        assert_eq!(imported(json), (expected.map(str::to_owned).into(), 1));
    }
}
