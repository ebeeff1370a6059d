//! A record that the shell reads when a change first needs it, and writes only after it has changed.

use std::ops::Deref;

/// Reads as an `Option`, which is `None` if the record does not exist or is not loaded. Every way to change the record marks it,
/// so that no operation can forget to have it written.
#[derive(Debug, Clone)]
pub struct Lazy<T> {
    value: Option<T>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unloaded,
    Stored,
    Changed,
}

impl<T> Lazy<T> {
    /// A record as it is in the store.
    pub fn stored(value: Option<T>) -> Self {
        Self { value, state: State::Stored }
    }

    /// Calls `read` unless the record is in memory.
    pub fn load<E>(&mut self, read: impl FnOnce() -> Result<Option<T>, E>) -> Result<(), E> {
        if self.state == State::Unloaded {
            *self = Self::stored(read()?);
        }
        Ok(())
    }

    pub(crate) fn as_mut(&mut self) -> Option<&mut T> {
        let value = self.value.as_mut()?;
        self.state = State::Changed;
        Some(value)
    }

    /// `None` deletes the record.
    pub fn set(&mut self, value: Option<T>) {
        *self = Self { value, state: State::Changed };
    }

    /// Returns whether the record has changed. Then the caller must write it, or delete it if it is `None`.
    pub fn take_changed(&mut self) -> bool {
        let is_changed = self.state == State::Changed;
        if is_changed {
            self.state = State::Stored;
        }
        is_changed
    }

    /// The record, if it has changed and exists.
    pub fn into_changed(self) -> Option<T> {
        self.value.filter(|_| self.state == State::Changed)
    }
}

impl<T> Default for Lazy<T> {
    fn default() -> Self {
        Self { value: None, state: State::Unloaded }
    }
}

impl<T> Deref for Lazy<T> {
    type Target = Option<T>;

    fn deref(&self) -> &Option<T> {
        &self.value
    }
}

impl<T: PartialEq> PartialEq for Lazy<T> {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

#[cfg(test)]
impl<T: Default> Lazy<T> {
    /// Loads an empty record, for tests that have no store.
    pub(crate) fn load_default(&mut self) {
        let Ok(()) = self.load(|| Ok::<_, std::convert::Infallible>(Some(T::default())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_once_and_written_once_after_each_change() {
        let mut record = Lazy::default();
        for stored in [1, 2] {
            assert_eq!(record.load(|| Ok::<_, ()>(Some(stored))), Ok(()));
        }
        assert_eq!((record.take_changed(), record.clone().into_changed()), (false, None));
        *record.as_mut().expect("it is loaded") += 10;
        assert_eq!(record.clone().into_changed(), Some(11));
        assert_eq!([10, 11].map(|value| record == Lazy::stored(Some(value))), [false, true]);
        assert_eq!([record.take_changed(), record.take_changed()], [true, false]);
    }
}
