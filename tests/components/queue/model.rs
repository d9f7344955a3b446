//! A simple model of a bounded queue.

use std::collections::{BTreeSet, VecDeque};

use crate::queue::subject::{Item, Subject};

/// The waiters for items or for room, and their turns.
#[derive(Debug, Default)]
pub struct Line {
    pub waiting: VecDeque<usize>,
    pub turns: BTreeSet<usize>,
}

impl Line {
    pub fn call(&mut self) {
        self.turns.extend(self.waiting.pop_front());
    }

    /// Removes a waiter, and returns whether it had a turn.
    pub fn leave(&mut self, id: usize) -> bool {
        self.waiting.retain(|waiting| *waiting != id);
        self.turns.remove(&id)
    }
}

/// The expected behaviour of a queue. Items are in the order in which they were put.
#[derive(Debug)]
pub struct Model {
    pub capacity: usize,
    pub items: Vec<Item>,
    pub in_work: usize,
    pub closed: bool,
    pub putters: Line,
    pub getters: Line,
    pub joiners: Line,
}

impl Model {
    pub fn new(capacity: usize) -> Self {
        let (putters, getters, joiners) = (Line::default(), Line::default(), Line::default());
        Self { capacity, items: vec![], in_work: 0, closed: false, putters, getters, joiners }
    }

    pub fn has_room(&self) -> bool {
        self.items.len() + self.putters.turns.len() < self.capacity
    }

    pub fn unclaimed(&self) -> usize {
        self.items.len() - self.getters.turns.len()
    }

    pub fn is_all_done(&self) -> bool {
        self.items.is_empty() && self.in_work == 0
    }

    /// Puts an item of a putter that has room.
    pub fn put(&mut self, item: Item) {
        self.items.push(item);
        self.getters.call();
    }

    /// Takes an item for a getter that has a turn.
    pub fn get<S: Subject>(&mut self) -> Item {
        self.in_work += 1;
        self.putters.call();
        self.items.remove(S::next(&self.items))
    }

    pub fn task_done(&mut self) -> bool {
        if self.in_work == 0 {
            return false;
        }
        self.in_work -= 1;
        if self.is_all_done() {
            let Line { waiting, turns } = &mut self.joiners;
            turns.extend(waiting.drain(..));
        }
        true
    }

    /// Ends all waits and turns, except for joiners.
    pub fn close(&mut self) {
        self.closed = true;
        (self.putters, self.getters) = (Line::default(), Line::default());
    }
}
