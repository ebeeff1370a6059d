//! Numbers in documents that do not fit 64 bits, kept digit by digit: fractions, exponents, integers of twenty digits.

/// A number as its writer wrote it. A double would answer `0.1234567890123456789` with other digits, and `21.50` with
/// fewer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Decimal(Box<str>);

impl Decimal {
    /// `None`: the text is not a JSON number.
    pub fn new(text: &str) -> Option<Self> {
        is_number(text).then(|| Self(text.into()))
    }

    /// The shortest text that a reader turns into the same double. `None`: it is not finite.
    pub fn of(number: f64) -> Option<Self> {
        Self::new(&number.to_string())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it has neither a fraction nor an exponent. `-0` does not count: as an integer it would lose its sign.
    pub fn is_integer(&self) -> bool {
        &*self.0 != "-0" && !self.0.contains(['.', 'e', 'E'])
    }

    /// Whether it is in the range of a double, which most JSON readers use.
    pub fn is_within_doubles(&self) -> bool {
        self.0.parse().is_ok_and(f64::is_finite)
    }
}

/// The grammar of RFC 8259, section 6.
fn is_number(text: &str) -> bool {
    let text = text.strip_prefix('-').unwrap_or(text);
    let (number, exponent) = split(text, &['e', 'E']);
    let (whole, fraction) = split(number, &['.']);
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_exponent = |text: &str| is_digits(text.strip_prefix(['+', '-']).unwrap_or(text));
    is_digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && fraction.is_none_or(is_digits)
        && exponent.is_none_or(is_exponent)
}

fn split<'a>(text: &'a str, at: &[char]) -> (&'a str, Option<&'a str>) {
    text.split_once(at).map_or((text, None), |(before, after)| (before, Some(after)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_is_what_json_calls_a_number() {
        for text in ["0", "-0", "21.50", "-1e5", "1E+400", "0.0e-0", "99999999999999999999"] {
            assert_eq!(Decimal::new(text).expect(text).as_str(), text);
        }
        for text in ["", "-", "+1", "01", "1.", ".5", "1e", "1e+", "NaN", "inf", "1 ", "1_0", "٣"]
        {
            assert_eq!(Decimal::new(text), None, "{text}");
        }
    }

    #[test]
    fn every_digit_of_an_integer_counts() {
        let is_integer = |text| Decimal::new(text).expect("a number").is_integer();
        assert!(is_integer("99999999999999999999"));
        assert!(!is_integer("1e20") && !is_integer("1.0") && !is_integer("-0"));
    }

    #[test]
    fn only_finite_numbers_are_doubles() {
        assert_eq!([0.1, f64::NAN].map(Decimal::of), [Decimal::new("0.1"), None]);
        let is_within = |text| Decimal::new(text).expect("a number").is_within_doubles();
        assert_eq!(["1e308", "1e309"].map(is_within), [true, false]);
    }
}
