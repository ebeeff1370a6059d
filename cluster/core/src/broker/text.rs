//! The strings of MQTT packets: topics, names, properties and reasons (MQTT 5.0, section 1.5.4).
//!
//! A receiver may close its connection for a control character or a noncharacter, and mosquitto does. A retained or
//! unacknowledged message with one would close each later connection too. So the hub neither accepts nor sends them.

use std::borrow::Cow;

const BYTES_MAX: usize = 65_535;

/// A string that every client and broker accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text<'a>(Cow<'a, str>);

impl<'a> Text<'a> {
    /// For input. `None`: it is too long, or has a forbidden character.
    pub fn new(text: &'a str) -> Option<Self> {
        // Without an early exit, the compiler checks many bytes in one instruction.
        let highest =
            text.bytes().fold(0, |highest: u8, byte| highest.max(byte.wrapping_sub(b' ')));
        let is_printable_ascii = highest <= b'~' - b' ';
        let is_legal = is_printable_ascii || !text.contains(is_forbidden);
        (is_legal && text.len() <= BYTES_MAX).then_some(Self(Cow::Borrowed(text)))
    }

    /// For output, which may come from another protocol. Replaces forbidden characters by U+FFFD, and cuts a long text.
    pub fn lossy(text: &'a str) -> Self {
        Self::new(text).unwrap_or_else(|| {
            let mut replaced = text.replace(is_forbidden, "\u{fffd}");
            replaced.truncate(replaced.floor_char_boundary(BYTES_MAX));
            Self(Cow::Owned(replaced))
        })
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub fn into_string(self) -> String {
        self.0.into_owned()
    }
}

fn is_forbidden(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || (0xfdd0..=0xfdef).contains(&code) || code & 0xfffe == 0xfffe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_65_control_characters_and_the_66_noncharacters_are_refused() {
        let is_refused = |it: &char| Text::new(it.encode_utf8(&mut [0; 4])).is_none();
        assert_eq!(('\0'..=char::MAX).filter(is_refused).count(), 65 + 66);
        assert!(
            "\0\n\u{1f}\u{7f}\u{9f}\u{fdd0}\u{fffe}\u{10ffff}".chars().all(|it| is_refused(&it))
        );
    }

    #[test]
    fn any_text_can_be_sent() {
        assert_eq!(Text::lossy("a\0b\u{1ffff}é").into_string(), "a\u{fffd}b\u{fffd}é");
        assert_eq!(Text::lossy("é").as_bytes(), [0xc3, 0xa9]);
        assert_eq!([65_535, 65_536].map(|it| Text::new(&"a".repeat(it)).is_some()), [true, false]);
        for long in ["\n".repeat(30_000), "é".repeat(40_000)] {
            assert!(Text::new(&long).is_none());
            assert!(Text::new(&Text::lossy(&long).into_string()).is_some());
        }
    }
}
