//! CBOR (RFC 8949). It is transcoded to JSON in one pass: integer keys become text, and byte strings base64.

use std::borrow::Cow;
use std::convert::Infallible;
use std::error::Error;

use drover_core::document::Value;
use minicbor::data::Type;
use minicbor::{Decoder, Encoder};

use super::output::Output;

/// `[exponent, mantissa]`, which SenML allows for numbers. Other tags do not change their value.
const DECIMAL_FRACTION: u64 = 4;

type Transcoded<T = ()> = Result<T, Box<dyn Error>>;

pub(super) fn decode(payload: &[u8]) -> Result<Vec<u8>, String> {
    let (mut input, mut out) = (Decoder::new(payload), Output::for_payload(payload));
    value(&mut input, &mut out, 0).map_err(|error| format!("cannot decode CBOR: {error}"))?;
    if input.position() < payload.len() {
        return Err("cannot decode CBOR: there are bytes after the value".to_owned());
    }
    Ok(out.finish())
}

fn value(input: &mut Decoder<'_>, out: &mut Output, depth: usize) -> Transcoded {
    out.check(depth)?;
    match input.datatype()? {
        Type::Bool => out.scalar(&input.bool()?),
        Type::Null | Type::Undefined | Type::Simple => {
            input.skip()?;
            out.scalar(&());
        }
        Type::U8 | Type::U16 | Type::U32 | Type::U64 => out.scalar(&input.u64()?),
        Type::I8 | Type::I16 | Type::I32 | Type::I64 => out.scalar(&input.i64()?),
        Type::Int => out.scalar(&i128::from(input.int()?)),
        Type::F16 => out.scalar(&half(input)?),
        Type::F32 => out.scalar(&input.f32()?),
        Type::F64 => out.scalar(&input.f64()?),
        Type::Bytes | Type::BytesIndef => {
            out.bytes(&input.bytes_iter()?.collect::<Result<Vec<_>, _>>()?.concat());
        }
        Type::String | Type::StringIndef => out.scalar(&*text(input)?),
        Type::Array | Type::ArrayIndef => {
            let mut left = input.array()?;
            out.mark(b'[');
            while has_more(input, &mut left)? {
                value(input, out, depth + 1)?;
                out.mark(b',');
            }
            out.close(b']');
        }
        Type::Map | Type::MapIndef => {
            let mut left = input.map()?;
            out.mark(b'{');
            while has_more(input, &mut left)? {
                out.scalar(&*key(input)?);
                out.mark(b':');
                value(input, out, depth + 1)?;
                out.mark(b',');
            }
            out.close(b'}');
        }
        Type::Tag if input.tag()?.as_u64() == DECIMAL_FRACTION => {
            let (exponent, mantissa): (i32, i64) = input.decode()?;
            out.scalar(&format!("{mantissa}e{exponent}").parse::<f64>()?);
        }
        // The guard above has read the tag.
        Type::Tag => value(input, out, depth + 1)?,
        Type::Break | Type::Unknown(_) => {
            return Err(format!("byte {} begins no value", input.position()).into());
        }
    }
    Ok(())
}

/// Whether another item follows. `left` is `None` if a break ends them.
fn has_more(input: &mut Decoder<'_>, left: &mut Option<u64>) -> Transcoded<bool> {
    match left {
        Some(0) => return Ok(false),
        Some(left) => *left -= 1,
        None if input.datatype()? == Type::Break => {
            input.set_position(input.position() + 1);
            return Ok(false);
        }
        None => {}
    }
    Ok(true)
}

fn text<'a>(input: &mut Decoder<'a>) -> Transcoded<Cow<'a, str>> {
    if input.datatype()? == Type::String {
        return Ok(input.str()?.into());
    }
    Ok(input.str_iter()?.collect::<Result<String, _>>()?.into())
}

fn key<'a>(input: &mut Decoder<'a>) -> Transcoded<Cow<'a, str>> {
    if matches!(input.datatype()?, Type::String | Type::StringIndef) {
        return text(input);
    }
    Ok(input.int().map_err(|_| "a key is neither text nor an integer")?.to_string().into())
}

fn half(input: &mut Decoder<'_>) -> Transcoded<f32> {
    let start = input.position() + 1;
    let bytes = input.input().get(start..).and_then(<[u8]>::first_chunk);
    let bits = u16::from_be_bytes(*bytes.ok_or("it ends inside a number")?);
    input.set_position(start + 2);
    let (exponent, fraction) = (i32::from((bits >> 10) & 0x1f), f32::from(bits & 0x3ff));
    let size = match exponent {
        0 => fraction * 2_f32.powi(-24),
        31 => f32::NAN,
        _ => (fraction + 1024.0) * 2_f32.powi(exponent - 25),
    };
    Ok(if bits >> 15 == 0 { size } else { -size })
}

pub(super) fn encode(value: &Value) -> Vec<u8> {
    let mut out = Encoder::new(Vec::new());
    write(value, &mut out).expect("memory does not fail");
    out.into_writer()
}

/// Keys that are integers in text become integers again.
fn write(
    value: &Value,
    out: &mut Encoder<Vec<u8>>,
) -> Result<(), minicbor::encode::Error<Infallible>> {
    match value {
        Value::Null => out.null()?.ok(),
        Value::Bool(flag) => out.bool(*flag)?.ok(),
        Value::Integer(number) => out.i64(*number)?.ok(),
        Value::Decimal(number) => out.f64(number.as_str().parse().unwrap_or(f64::NAN))?.ok(),
        Value::Text(text) => out.str(text)?.ok(),
        Value::Array(items) => {
            out.array(items.len() as u64)?;
            items.iter().try_for_each(|item| write(item, out))
        }
        Value::Object(members) => {
            out.map(members.len() as u64)?;
            members.iter().try_for_each(|(key, member)| {
                match key.parse().ok().filter(|number: &i64| number.to_string() == *key) {
                    Some(number) => out.i64(number)?,
                    None => out.str(key)?,
                };
                write(member, out)
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_core::json::{is_json, parse_value};

    use super::*;

    fn json(hex: &str) -> Result<String, String> {
        let decoded = decode(&hex::decode(hex).expect("hex"))?;
        Ok(String::from_utf8(decoded).expect("JSON is text"))
    }

    /// Most are examples of RFC 8949, appendix A.
    #[test]
    fn every_kind_of_value_becomes_json() {
        for (hex, expected) in [
            ("a26161016162820203", r#"{"a":1,"b":[2,3]}"#),
            ("a2010220a0", r#"{"1":2,"-1":{}}"#),
            ("bf61610161629f0203ffff", r#"{"a":1,"b":[2,3]}"#),
            ("83f93e00f9c400f97c00", "[1.5,-4.0,null]"),
            ("fa41a8cccd", "21.1"),
            ("3bffffffffffffffff", "-18446744073709551616"),
            ("5f42010243030405ff", r#""AQIDBAU=""#),
            ("7f657374726561646d696e67ff", r#""streaming""#),
            ("c11a514b67b0", "1363896240"),
            ("c48221196ab3", "273.15"),
            ("84f4f6f780", "[false,null,null,[]]"),
        ] {
            assert_eq!(json(hex).as_deref(), Ok(expected), "{hex}");
        }
        let value = parse_value(br#"{"1":[true,null,-2],"on":"x"}"#).expect("JSON");
        assert_eq!(hex::encode(encode(&value)), "a20183f5f621626f6e6178");
    }

    #[test]
    fn deep_long_and_cut_input_is_an_error() {
        for (hex, problem) in [
            ("81".repeat(100_000), "nested deeper"),
            ("c1".repeat(100_000), "nested deeper"),
            (format!("9f{}", "f4".repeat(100_000)), "larger than"),
            ("9bffffffffffffffff01".to_owned(), "end of input"),
            ("f93e".to_owned(), "inside a number"),
            ("a18001".to_owned(), "a key"),
            ("0102".to_owned(), "after the value"),
        ] {
            let error = json(&hex).expect_err(problem);
            assert!(error.contains(problem), "{error}");
        }
        for input in (0..=u16::MAX).map(u16::to_be_bytes) {
            assert!(decode(&input).ok().is_none_or(|text| is_json(&text)), "{input:?}");
        }
    }
}
