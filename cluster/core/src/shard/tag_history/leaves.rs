//! Nested tags as a flat map, so that `info.site` has a history apart from `info.seen`.

use std::collections::BTreeMap;

use crate::document::{Object, Value};

/// An object with a longer path counts as one value. Each of its members would repeat the path.
const PATH_BYTES_MAX: usize = 64;

pub(super) type Path = Vec<String>;

pub(super) fn leaves(tags: &Object) -> BTreeMap<Path, Value> {
    let (mut all, mut open) = (BTreeMap::new(), vec![(Path::new(), tags)]);
    while let Some((above, object)) = open.pop() {
        for (key, value) in object {
            let path = [above.as_slice(), std::slice::from_ref(key)].concat();
            if let Value::Object(members) = value
                && !members.is_empty()
                && path.iter().map(String::len).sum::<usize>() <= PATH_BYTES_MAX
            {
                open.push((path, members));
            } else {
                all.insert(path, value.clone());
            }
        }
    }
    all
}

/// The reverse of [`leaves`].
pub(super) fn tree(leaves: BTreeMap<Path, Value>) -> Object {
    let mut tags = Object::new();
    for (path, value) in leaves {
        let nest = |value, key| Value::Object(Object::from([(key, value)]));
        if let Value::Object(branch) = path.into_iter().rev().fold(value, nest) {
            fill(&mut tags, &branch);
        }
    }
    tags
}

/// The tags with those of `others` that they lack.
pub(super) fn filled(mut tags: Object, others: &Object) -> Object {
    fill(&mut tags, others);
    tags
}

fn fill(tags: &mut Object, others: &Object) {
    for (key, other) in others {
        if !tags.contains_key(key) {
            tags.insert(key.clone(), other.clone());
        } else if let (Some(Value::Object(own)), Value::Object(other)) = (tags.get_mut(key), other)
        {
            fill(own, other);
        }
    }
}
