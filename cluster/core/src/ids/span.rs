//! The shards that a Raft group holds.

use std::fmt;

use super::{GroupId, ShardCount, ShardId};

/// A group with its shards: a range that begins at the shard after which the group is named. The meta group has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    group: GroupId,
    width: u32,
}

impl From<GroupId> for Span {
    /// The meta group, or a group of one shard.
    fn from(group: GroupId) -> Self {
        Self { group, width: 1 }
    }
}

impl Span {
    /// `None`: the range is empty, or reaches beyond the last possible shard.
    pub fn new(first: ShardId, width: u32) -> Option<Self> {
        let fits = (1..=ShardCount::MAX - first.0).contains(&width);
        fits.then_some(Self { group: GroupId::Shard(first), width })
    }

    /// Like [`Self::new`], for any group. The meta group ignores `width`.
    pub fn of(group: GroupId, width: u32) -> Option<Self> {
        match group {
            GroupId::Meta => Some(group.into()),
            GroupId::Shard(first) => Self::new(first, width),
        }
    }

    pub fn group(self) -> GroupId {
        self.group
    }

    /// `None` for the meta group.
    pub fn first(self) -> Option<ShardId> {
        self.shards().next()
    }

    /// The number of its shards; 1 for the meta group.
    pub fn width(self) -> u32 {
        self.width
    }

    pub fn shards(self) -> impl Iterator<Item = ShardId> + Clone {
        self.numbers().map(ShardId)
    }

    pub fn contains(self, shard: ShardId) -> bool {
        self.numbers().contains(&shard.0)
    }

    /// The shard behind the last one. The cluster may have too few shards for it.
    pub fn after(self) -> Option<ShardId> {
        let end = self.numbers().end;
        (end < ShardCount::MAX).then_some(ShardId(end))
    }

    /// The first shard of the upper half. `None`: it cannot be split.
    pub fn middle(self) -> Option<ShardId> {
        self.shards().nth(self.width.div_ceil(2) as usize)
    }

    /// The shards before `at`, and those from it on. `None`: one of the parts would be empty.
    pub fn split(self, at: ShardId) -> Option<(Self, Self)> {
        let width = at.0.checked_sub(self.numbers().start).filter(|width| *width > 0)?;
        let upper = Self::new(at, self.numbers().end.checked_sub(at.0)?)?;
        Some((Self { width, ..self }, upper))
    }

    fn numbers(self) -> std::ops::Range<u32> {
        match self.group {
            GroupId::Meta => 0..0,
            GroupId::Shard(first) => first.0..first.0 + self.width,
        }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.numbers() {
            numbers if numbers.len() > 1 => {
                write!(f, "shards {} to {}", numbers.start, numbers.end - 1)
            }
            _ => self.group.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_splits_only_between_two_of_its_shards() {
        let span = Span::new(ShardId(8), 5).expect("legal");
        let (lower, upper) = span.split(span.middle().expect("five shards")).expect("inside");
        assert_eq!([lower, upper].map(|it| it.to_string()), ["shards 8 to 10", "shards 11 to 12"]);
        assert_eq!([7, 8, 13, 14].map(|at| span.split(ShardId(at))), [None; 4]);
        for whole in [GroupId::Meta, GroupId::Shard(ShardId(3))].map(Span::from) {
            assert_eq!((whole.middle(), whole.split(ShardId(4))), (None, None));
        }
    }

    #[test]
    fn a_span_knows_its_shards_and_the_one_behind_them() {
        let group = GroupId::Shard(ShardId(8));
        let span = Span::of(group, 3).expect("legal");
        assert_eq!((span.group(), span.first(), span.width()), (group, Some(ShardId(8)), 3));
        assert_eq!([7, 8, 10, 11].map(|it| span.contains(ShardId(it))), [false, true, true, false]);
        let after = |width| Span::of(group, width).map(Span::after);
        assert_eq!([4087, 4088, 4089].map(after), [Some(Some(ShardId(4095))), Some(None), None]);
        assert_eq!(
            [GroupId::Meta, group].map(|it| Span::from(it).to_string()),
            ["meta", "shard 8"]
        );
    }
}
