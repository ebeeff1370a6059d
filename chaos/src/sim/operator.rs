//! The operator of a simulated cluster: nodes join, are drained, are lost for good, are removed and are replaced.
//!
//! The plan has the orders. This file decides which one is due, and records the state of each machine. Requests to the cluster go
//! through one of its nodes (`workload/administration.rs`); `faults` switches machines off and on. An order is repeated until it
//! is known to be carried out.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use rand::Rng;
use rand::rngs::StdRng;

use super::history::History;
use super::orders::Order;
use super::plan::{Plan, stream};

/// The longest pause between two orders.
const PAUSE_MS_MAX: u64 = 3_000;
/// A node that has not answered an order by then is taken for lost. Longer than the deadline of a request.
const TAKEN_MS: u64 = 5_000;

/// The operator of a run. Cheap to clone.
#[derive(Clone)]
pub(super) struct Operator {
    inner: Rc<RefCell<Inner>>,
}

struct Inner {
    history: History,
    orders: VecDeque<Order>,
    draw: StdRng,
    due_ms: u64,
    /// The machine that carries out the first order, and the time until which no other gets it.
    taken: Option<(u32, u64)>,
    members: BTreeSet<u32>,
    drained: BTreeSet<u32>,
    lost: BTreeSet<u32>,
    removed_nodes: BTreeSet<u32>,
    is_halted: bool,
}

impl Operator {
    pub(super) fn new(plan: &Plan, history: History) -> Self {
        let inner = Inner {
            history,
            orders: plan.orders.iter().copied().collect(),
            draw: stream(plan.seed, "operator", 0),
            due_ms: 0,
            taken: None,
            members: (1..=plan.nodes).collect(),
            drained: BTreeSet::new(),
            lost: BTreeSet::new(),
            removed_nodes: BTreeSet::new(),
            is_halted: false,
        };
        Self { inner: Rc::new(RefCell::new(inner)) }
    }

    fn inner(&self) -> RefMut<'_, Inner> {
        self.inner.borrow_mut()
    }

    /// Schedules the first order.
    pub(super) fn begin(&self, now_ms: u64) {
        self.inner().pause(now_ms);
    }

    /// The order that is due, for this machine to carry out. No other machine gets it meanwhile.
    pub(super) fn take(&self, machine: u32, now_ms: u64) -> Option<Order> {
        let mut inner = self.inner();
        let order = inner.orders.front().copied().filter(|order| !order.is_outside())?;
        let is_taken = inner.taken.is_some_and(|(_, until_ms)| now_ms < until_ms);
        if is_taken || now_ms < inner.due_ms || inner.removed_nodes.contains(&machine) {
            return None;
        }
        inner.taken = Some((machine, now_ms + TAKEN_MS));
        Some(order)
    }

    /// Records the result of an order that a machine has taken.
    pub(super) fn answer(&self, machine: u32, order: Order, is_done: bool, now_ms: u64) {
        let mut inner = self.inner();
        let has_it = inner.taken.is_some_and(|(taker, _)| taker == machine);
        if !has_it || inner.orders.front() != Some(&order) {
            return;
        }
        inner.taken = None;
        if is_done {
            inner.orders.pop_front();
            inner.note_done(order);
            inner.pause(now_ms);
        }
    }

    /// The order that is due, if it switches a machine on or off. It counts as carried out.
    pub(super) fn take_outside(&self, now_ms: u64) -> Option<Order> {
        let mut inner = self.inner();
        let order = inner.orders.front().copied().filter(|order| order.is_outside())?;
        if now_ms < inner.due_ms {
            return None;
        }
        inner.orders.pop_front();
        inner.note_done(order);
        inner.pause(now_ms);
        Some(order)
    }

    /// Drops all orders except those that finish something half done.
    pub(super) fn wind_up(&self) {
        let mut inner = self.inner();
        let under_way = inner.taken.and(inner.orders.front().copied());
        let is_drained = |inner: &Inner, machine: u32| {
            inner.drained.contains(&machine) || under_way == Some(Order::Drain(machine))
        };
        let was_halted =
            inner.is_halted || matches!(under_way, Some(Order::PauseMoves | Order::CancelMoves));
        let left = std::mem::take(&mut inner.orders).into_iter();
        let kept = left.filter(|order| match *order {
            Order::Return(machine) => is_drained(&inner, machine),
            Order::Remove(machine) | Order::Revive(machine) => {
                is_drained(&inner, machine)
                    || inner.lost.contains(&machine)
                    || inner.removed_nodes.contains(&machine)
            }
            Order::ResumeMoves => was_halted,
            Order::Join { .. }
            | Order::Drain(_)
            | Order::Lose(_)
            | Order::Empty(_)
            | Order::PauseMoves
            | Order::CancelMoves => under_way == Some(*order),
        });
        let kept = kept.collect();
        inner.orders = kept;
    }

    /// Whether all orders are carried out.
    pub(super) fn is_done(&self) -> bool {
        self.inner().orders.is_empty()
    }

    /// Whether the machine is switched off by the operator.
    pub(super) fn is_lost(&self, machine: u32) -> bool {
        self.inner().lost.contains(&machine)
    }

    /// Whether the machine is a former member.
    pub(super) fn is_removed_node(&self, machine: u32) -> bool {
        self.inner().removed_nodes.contains(&machine)
    }

    /// The machines of all members, running or not.
    pub(super) fn members(&self) -> BTreeSet<u32> {
        self.inner().members.clone()
    }

    /// All machines that are not switched off by the operator, including those of former members.
    pub(super) fn powered(&self) -> Vec<u32> {
        let inner = self.inner();
        inner
            .members
            .union(&inner.removed_nodes)
            .filter(|it| !inner.lost.contains(it))
            .copied()
            .collect()
    }
}

impl Inner {
    fn pause(&mut self, now_ms: u64) {
        self.due_ms = now_ms + self.draw.random_range(0..PAUSE_MS_MAX);
    }

    fn note_done(&mut self, order: Order) {
        self.history.note(format_args!("the operator: {order:?}"));
        let mut history = self.history.lock();
        let operator = &mut history.counts.operator;
        match order {
            Order::Join { machine, replaces } => {
                operator.nodes_joined += 1;
                operator.nodes_replaced += u64::from(replaces.is_some());
                self.members.insert(machine);
            }
            Order::Drain(machine) => {
                operator.nodes_drained += 1;
                self.drained.insert(machine);
            }
            Order::Return(machine) => {
                operator.nodes_returned += 1;
                self.drained.remove(&machine);
            }
            Order::Lose(machine) => {
                operator.machines_lost += 1;
                self.lost.insert(machine);
            }
            Order::Empty(_) => operator.disks_emptied += 1,
            Order::Remove(machine) => {
                operator.nodes_removed += 1;
                self.members.remove(&machine);
                self.drained.remove(&machine);
                self.removed_nodes.insert(machine);
            }
            Order::Revive(machine) => {
                operator.machines_revived += 1;
                self.lost.remove(&machine);
            }
            Order::PauseMoves | Order::CancelMoves => {
                operator.moves_halted += 1;
                self.is_halted = true;
            }
            Order::ResumeMoves => self.is_halted = false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operator(orders: &[Order]) -> Operator {
        let plan = Plan { orders: orders.to_vec(), nodes: 3, ..Plan::new(1) };
        Operator::new(&plan, History::new())
    }

    #[test]
    fn an_order_is_with_one_node_at_a_time_until_that_has_had_its_time() {
        let operator = operator(&[Order::Drain(2), Order::Lose(3)]);
        assert_eq!(operator.take(1, 10), Some(Order::Drain(2)));
        assert_eq!(operator.take(2, 10 + TAKEN_MS - 1), None);
        assert_eq!(operator.take_outside(10), None, "it is not its turn");
        assert_eq!(operator.take(2, 10 + TAKEN_MS), Some(Order::Drain(2)));
        operator.answer(1, Order::Drain(2), true, 6_000);
        assert!(operator.take(3, 6_000).is_none(), "another one has it by now");
        operator.answer(2, Order::Drain(2), true, 6_000);
        assert_eq!(operator.take_outside(6_000 + PAUSE_MS_MAX), Some(Order::Lose(3)));
        assert_eq!(operator.powered(), [1, 2]);
        assert!(operator.is_done());
    }

    #[test]
    fn what_is_half_done_at_the_end_is_finished_and_nothing_else_is_begun() {
        let all = [Order::Drain(2), Order::Return(2), Order::Lose(1), Order::Remove(1)];
        let operator = operator(&all);
        operator.take(1, 10);
        operator.wind_up();
        assert_eq!(operator.take(1, 10 + TAKEN_MS), Some(Order::Drain(2)), "it was under way");
        operator.answer(1, Order::Drain(2), true, 0);
        assert_eq!(operator.take(1, PAUSE_MS_MAX), Some(Order::Return(2)));
        operator.answer(1, Order::Return(2), true, 0);
        assert!(operator.is_done(), "nobody is lost any more");
    }
}
