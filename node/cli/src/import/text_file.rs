//! Reads CSV and JSON lines for an import. Each line stands alone, so that a stray quote costs only its own line.

use std::borrow::Cow;
use std::io::{BufRead, Read as _};

use drover_core::document::{Object, Value};
use drover_core::json::{parse_object, render_object, render_value};

use super::batches::{Batches, Row};
use super::table::{Cell, NAME, Options, Place, Table, VALUE, find, object};
use super::times::Times;

const LINE_BYTES_MAX: u64 = 1024 * 1024;
const SEPARATORS: [char; 3] = [',', ';', '\t'];

enum Format {
    Csv(Table, char),
    Json(Options, Times),
}

pub(super) fn read(
    mut source: impl BufRead,
    options: Options,
    batches: &mut Batches,
) -> Result<(), String> {
    let (mut options, mut format, mut bytes) = (Some(options), None, Vec::new());
    for number in 1.. {
        bytes.clear();
        let read = source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes);
        match read.map_err(|error| error.to_string())? as u64 {
            0 => break,
            LINE_BYTES_MAX if !bytes.ends_with(b"\n") => {
                source.skip_until(b'\n').map_err(|error| error.to_string())?;
                batches.end_line(number, Err(format!("it has more than {LINE_BYTES_MAX} bytes")));
                continue;
            }
            _ if bytes.trim_ascii().is_empty() => continue,
            _ => {}
        }
        // Spreadsheets on Windows write Latin-1.
        let latin = |_| Cow::Owned(bytes.iter().copied().map(char::from).collect());
        let line = str::from_utf8(&bytes).map_or_else(latin, Cow::Borrowed);
        let line = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if let Some(options) = options.take()
            && let Format::Csv(..) = format.insert(recognize(line, options)?)
        {
            continue;
        }
        let outcome = match &mut format {
            Some(Format::Csv(table, separator)) => {
                cells(line, *separator).and_then(|cells| table.add(number, &cells, batches))
            }
            Some(Format::Json(options, times)) => add_json(number, line, options, times, batches),
            None => Ok(()),
        };
        batches.end_line(number, outcome);
    }
    format.map(drop).ok_or_else(|| "it is empty".to_owned())
}

fn recognize(first: &str, options: Options) -> Result<Format, String> {
    if first.contains('\0') {
        return Err("it is neither Parquet nor text in UTF-8: unpack or convert it".to_owned());
    }
    if first.trim_start().starts_with('{') {
        let times = Times::new(options.zone.clone());
        return Ok(Format::Json(options, times));
    }
    let fields = |separator: &char| cells(first, *separator).map_or(0, |cells| cells.len());
    let separator = SEPARATORS.into_iter().max_by_key(fields).unwrap_or(',');
    let names = fields_of(first, separator)
        .map_err(|problem| format!("its header is broken: {problem}"))?;
    let names: Vec<_> = names.into_iter().map(Cow::into_owned).collect();
    let mut table = Table::new(&names, None, options)?;
    table.has_decimal_comma = separator != ',';
    Ok(Format::Csv(table, separator))
}

fn cells(line: &str, separator: char) -> Result<Vec<Cell<'_>>, String> {
    Ok(fields_of(line, separator)?.into_iter().map(Cell::Untyped).collect())
}

/// Splits a line as RFC 4180 says, and drops the spaces around each field.
fn fields_of(mut line: &str, separator: char) -> Result<Vec<Cow<'_, str>>, String> {
    let mut fields = Vec::with_capacity(8);
    loop {
        let mut field = Cow::Borrowed("");
        line = line.trim_start_matches(' ');
        let is_quoted = line.starts_with('"');
        while let Some(inner) = line.strip_prefix('"') {
            let (part, rest) = inner.split_once('"').ok_or("a quote is not closed")?;
            field.to_mut().extend([part, if rest.starts_with('"') { "\"" } else { "" }]);
            line = rest;
        }
        let (plain, rest) =
            line.split_once(separator).map_or((line, None), |(it, rest)| (it, Some(rest)));
        match plain.trim_end_matches(' ') {
            "" => {}
            _ if is_quoted => return Err("a field continues after its quotes".to_owned()),
            plain => field = plain.into(),
        }
        fields.push(field);
        let Some(rest) = rest else { return Ok(fields) };
        line = rest;
    }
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
