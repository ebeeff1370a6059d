//! The entries by which a persistent session recognises a repeated message.
//!
//! A batch may be committed in parts. Each mark goes with its own message, so no failure can store one without the other.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

/// The changes of a session's entries that belong to one batch of messages.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// They come before all messages of the batch.
    pub removed: Vec<Box<str>>,
    /// By the place of their message in the batch.
    pub added: BTreeMap<usize, Box<str>>,
}

impl Marks {
    /// The entries to commit with the messages at these places. The part that begins at 0 also removes.
    ///
    /// A message that is not accepted gets no mark, or its repetition would count as accepted. `is_accepted` takes a place in
    /// the part.
    pub fn entries(
        &self,
        part: Range<usize>,
        is_accepted: impl Fn(usize) -> bool,
    ) -> Vec<(Box<str>, Option<Bytes>)> {
        let first = part.start;
        let removed = self.removed.iter().filter(|_| first == 0).map(|name| (name.clone(), None));
        let added = self.added.range(part).filter(|(place, _)| is_accepted(**place - first));
        removed.chain(added.map(|(_, name)| (name.clone(), Some(Bytes::new())))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_has_the_marks_of_its_accepted_messages_and_the_first_also_removes() {
        let added = [(0, "a"), (2, "c"), (3, "d")].map(|(place, name)| (place, name.into()));
        let marks = Marks { removed: vec!["a".into()], added: added.into() };
        let entries = |part: Range<usize>, refused: usize| -> String {
            let entries = marks.entries(part, |place| place != refused).into_iter();
            let texts =
                entries.map(|(name, it)| [if it.is_some() { "+" } else { "-" }, &name].concat());
            texts.collect()
        };
        assert_eq!(entries(0..4, 9), "-a+a+c+d");
        assert_eq!(
            [0..0, 0..2, 2..2, 2..4].map(|part| entries(part, 9)),
            ["-a", "-a+a", "", "+c+d"]
        );
        assert_eq!(entries(2..4, 0), "+d");
    }
}
