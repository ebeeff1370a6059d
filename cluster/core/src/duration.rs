//! Durations as documents and conditions write them: `90s`, `5m`, `1h30m`, `7d`.
//!
//! Apply reads them, so their grammar must not change with the version of a library.

const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];

/// Returns the seconds of a duration. It has whole numbers with the units `d`, `h`, `m` and `s`, in this order.
pub fn parse(text: &str) -> Result<u64, String> {
    seconds(text).ok_or_else(|| format!("{text:?} is no length of time: write 90s, 5m, 12h or 7d"))
}

fn seconds(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text, 0_u64);
    for (unit, seconds) in UNITS {
        if let Some((number, later)) = rest.split_once(unit) {
            let number: u64 = number.parse().ok().filter(|_| !number.starts_with('+'))?;
            (rest, total) = (later, total.checked_add(number.checked_mul(seconds)?)?);
        }
    }
    (rest.is_empty() && !text.is_empty()).then_some(total)
}

/// Writes seconds in the largest unit that divides them.
pub fn text(seconds: u64) -> String {
    let fits = |(_, size): &(char, u64)| seconds >= *size && seconds.is_multiple_of(*size);
    let (unit, size) = UNITS.into_iter().find(fits).unwrap_or(('s', 1));
    format!("{}{unit}", seconds / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_duration_is_read_back() {
        assert_eq!([0, 90, 7_200, 172_800].map(text), ["0s", "90s", "2h", "2d"]);
        assert_eq!(parse("1d1h30m5s"), Ok(91_805));
        for seconds in (0..200_000).step_by(20).chain([u64::MAX]) {
            assert_eq!(parse(&text(seconds)), Ok(seconds));
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for wrong in "|30|s|5ms|1.5h|-1s|+1s|1m1h|1s1s|1h30|1 h|999999999999999999d".split('|') {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
