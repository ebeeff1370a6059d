//! The state that features keep in a node's memory. It is found by its type, so this layer names no feature.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct States(Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl States {
    pub(super) fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = self.0.lock();
        let state = states.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
        Arc::clone(state).downcast().expect("a value is stored under its own type")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_one_value_of_each_type() {
        let (node, other) = (States::default(), States::default());
        *node.get::<Mutex<u8>>().lock() = 7;
        assert_eq!(*node.get::<Mutex<u16>>().lock(), 0);
        assert_eq!(*other.get::<Mutex<u8>>().lock(), 0);
        assert_eq!(*node.get::<Mutex<u8>>().lock(), 7);
    }
}
