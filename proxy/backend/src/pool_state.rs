//! Accounting for one shard's pool: lent slots, waiters and idle connections. Pure and synchronous;
//! the pool carries out these decisions and makes none itself.
//!
//! Invariants, checked by property tests: `idle + lent <= limit`, except for slots lent under an
//! overflow permit (a lent slot is a connection in use or being opened); no request waits while a
//! slot is free; waiters of equal rank are served in arrival order; cancelled ones are skipped.

use crate::class::{ConnClass, ConnRequest, QueuePriority, WorkerId};
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Limits of one shard's pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolLimits {
    /// Maximum number of connections, in use or idle.
    pub connections_max: usize,
    /// Maximum number of waiters.
    pub waiters_max: usize,
    /// How long a connection may stay idle before it is closed.
    pub idle_timeout: Duration,
    /// The age at which a connection is closed, once it is idle.
    pub lifetime_max: Duration,
}

/// Identifies a waiter; the smallest ticket is served first. A pool never reuses a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ticket {
    holds_nothing: bool,
    number: u64,
}

/// When and where a connection was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionOrigin {
    pub(crate) opened_at: Instant,
    /// The pool's generation when the connection was opened.
    pub(crate) generation: u64,
    /// The thread that opened the connection.
    pub worker: WorkerId,
}

/// An idle connection in the pool.
#[derive(Debug)]
pub(crate) struct IdleConnection<C> {
    /// The pooled connection.
    pub connection: C,
    pub(crate) origin: ConnectionOrigin,
    idle_since: Instant,
}

/// The idle connections of one thread, by class.
pub(crate) type IdleLists<C> = [Vec<IdleConnection<C>>; ConnClass::COUNT];

/// The result of [`PoolState::checkout`].
#[derive(Debug)]
pub(crate) enum Checkout<C> {
    /// Use this connection.
    Reuse(IdleConnection<C>),
    /// Open a connection; its slot is already counted.
    Open,
    /// Close this idle connection of another class and open a new one; its slot is counted.
    Replace(IdleConnection<C>),
    /// Wait for a [`Grant`] for this ticket.
    Wait(Ticket),
    /// The wait queue is full.
    QueueFull,
}

/// What a waiter is given.
#[derive(Debug)]
pub(crate) enum Grant<C> {
    /// Use this connection.
    Connection(IdleConnection<C>),
    /// Open a connection; its slot is already counted.
    Open,
}

/// What to do after a connection or slot was returned.
#[derive(Debug)]
pub(crate) struct ReturnAction<C> {
    /// The waiter to wake, and what it receives.
    pub(crate) grant: Option<(Ticket, Grant<C>)>,
    /// The connection to close.
    pub(crate) close: Option<C>,
}

/// The accounting of one pool; `C` is the connection type.
#[derive(Debug)]
pub(crate) struct PoolState<C> {
    limits: PoolLimits,
    /// Indexed by thread.
    idle: Vec<IdleLists<C>>,
    idle_count: usize,
    lent: usize,
    /// Sorted by ticket.
    waiters: VecDeque<(Ticket, ConnClass)>,
    next_ticket: u64,
    generation: u64,
}

impl<C> PoolState<C> {
    /// Creates an empty pool for `workers` threads.
    pub(crate) fn new(limits: PoolLimits, workers: usize) -> Self {
        PoolState {
            limits,
            idle: (0..workers.max(1)).map(|_| std::array::from_fn(|_| Vec::new())).collect(),
            idle_count: 0,
            lent: 0,
            waiters: VecDeque::new(),
            next_ticket: 1,
            generation: 0,
        }
    }

    pub(crate) fn limits(&self) -> PoolLimits {
        self.limits
    }

    /// Changes the limits. Idle connections beyond them are closed and lent ones when they return;
    /// new slots go to the waiters.
    pub(crate) fn set_limits(&mut self, limits: PoolLimits) -> Vec<ReturnAction<C>> {
        self.limits = limits;
        let mut actions = Vec::new();
        while self.idle_count + self.lent > limits.connections_max
            && let Some(idle) = self.take_oldest_idle()
        {
            actions.push(ReturnAction { grant: None, close: Some(idle.connection) });
        }
        while self.lent < limits.connections_max
            && let Some((ticket, _)) = self.waiters.pop_front()
        {
            self.lent += 1;
            actions.push(ReturnAction { grant: Some((ticket, Grant::Open)), close: None });
        }
        actions
    }

    /// The number of idle connections.
    pub(crate) fn idle(&self) -> usize {
        self.idle_count
    }

    /// The number of connections in use or being opened.
    pub(crate) fn lent(&self) -> usize {
        self.lent
    }

    /// The number of waiters.
    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// The current generation. Connections of an earlier one are closed when returned.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Lends an idle connection of this thread, if there is one and the queue is empty.
    pub(crate) fn checkout_idle(&mut self, wanted: ConnRequest) -> Option<IdleConnection<C>> {
        if !self.waiters.is_empty() {
            return None;
        }
        let idle = self.take_idle(wanted)?;
        self.lent += 1;
        Some(idle)
    }

    /// Handles a connection request. Prefers the thread's most recently used idle connection, and
    /// takes another thread's only if no more may be opened. Connections past their lifetime are
    /// left to [`PoolState::expire`].
    pub(crate) fn checkout(&mut self, wanted: ConnRequest) -> Checkout<C> {
        if let Some(idle) = self.checkout_idle(wanted) {
            return Checkout::Reuse(idle);
        }
        if self.waiters.is_empty() {
            if self.idle_count + self.lent < self.limits.connections_max {
                self.lent += 1;
                return Checkout::Open;
            }
            if let Some(idle) = self.take_foreign(wanted) {
                self.lent += 1;
                return Checkout::Reuse(idle);
            }
            if let Some(idle) = self.take_oldest_idle() {
                self.lent += 1;
                return Checkout::Replace(idle);
            }
        }
        if wanted.rank == QueuePriority::Pass {
            self.lent += 1;
            return Checkout::Open;
        }
        if self.waiters.len() >= self.limits.waiters_max {
            return Checkout::QueueFull;
        }
        let ticket =
            Ticket { holds_nothing: wanted.rank == QueuePriority::Usual, number: self.next_ticket };
        self.next_ticket += 1;
        let place = self.waiters.partition_point(|(before, _)| *before < ticket);
        self.waiters.insert(place, (ticket, wanted.class));
        Checkout::Wait(ticket)
    }

    /// Takes back a reusable connection; `class` is its current class.
    pub(crate) fn give_back(
        &mut self,
        now: Instant,
        connection: C,
        class: ConnClass,
        origin: ConnectionOrigin,
    ) -> ReturnAction<C> {
        debug_assert!(self.lent > 0, "a connection came back that was not lent");
        if self.lent > self.limits.connections_max {
            return ReturnAction { close: Some(connection), ..self.place_freed() };
        }
        let stale = origin.generation != self.generation
            || now.saturating_duration_since(origin.opened_at) >= self.limits.lifetime_max;
        let mut idle = Some(IdleConnection { connection, origin, idle_since: now });
        let mut close = None;
        let fits = match self.waiters.front() {
            Some((_, wanted)) => !stale && class.serves(*wanted),
            None => !stale,
        };
        if !fits {
            close = idle.take().map(|idle| idle.connection);
        }
        if let Some((ticket, _)) = self.waiters.pop_front() {
            let grant = idle.map_or(Grant::Open, Grant::Connection);
            return ReturnAction { grant: Some((ticket, grant)), close };
        }
        self.lent -= 1;
        if let Some(idle) = idle {
            self.idle_count += 1;
            self.lists(origin.worker)[class.index()].push(idle);
        }
        ReturnAction { grant: None, close }
    }

    /// Frees a slot whose connection was closed or could not be opened.
    pub(crate) fn place_freed(&mut self) -> ReturnAction<C> {
        debug_assert!(self.lent > 0, "a place was freed that was not lent");
        let is_within = self.lent <= self.limits.connections_max;
        let next = self.waiters.pop_front_if(|_| is_within);
        let grant = next.map(|(ticket, _)| (ticket, Grant::Open));
        if grant.is_none() {
            self.lent -= 1;
        }
        ReturnAction { grant, close: None }
    }

    /// Removes a waiter. Returns false if it was already granted something, which it must return.
    pub(crate) fn cancel(&mut self, ticket: Ticket) -> bool {
        match self.waiters.binary_search_by_key(&ticket, |(waiting, _)| *waiting) {
            Ok(position) => self.waiters.remove(position).is_some(),
            Err(_) => false,
        }
    }

    /// Removes and returns all waiters, which must be notified that the shard is down.
    pub(crate) fn dismiss_waiters(&mut self) -> Vec<Ticket> {
        self.waiters.drain(..).map(|(ticket, _)| ticket).collect()
    }

    /// Starts a new generation and returns all idle connections, to be closed. Lent connections are
    /// closed when they are returned.
    pub(crate) fn retire_all(&mut self) -> Vec<C> {
        self.generation += 1;
        self.idle_count = 0;
        let lists = self.idle.iter_mut().flatten();
        lists.flat_map(|list| list.drain(..)).map(|idle| idle.connection).collect()
    }

    /// Removes and returns the idle connections past their idle timeout or lifetime, to be closed.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<C> {
        let limits = self.limits;
        let is_old = |idle: &IdleConnection<C>| {
            now.saturating_duration_since(idle.idle_since) >= limits.idle_timeout
                || now.saturating_duration_since(idle.origin.opened_at) >= limits.lifetime_max
        };
        let mut expired = Vec::new();
        for list in self.idle.iter_mut().flatten() {
            let old = list.extract_if(.., |idle| is_old(idle));
            expired.extend(old.map(|idle| idle.connection));
        }
        self.idle_count -= expired.len();
        expired
    }

    /// A thread's idle lists; those of the first thread if `worker` is out of range.
    fn lists(&mut self, worker: WorkerId) -> &mut IdleLists<C> {
        let place = usize::from(worker.0);
        let place = if place < self.idle.len() { place } else { 0 };
        &mut self.idle[place]
    }

    fn take_idle(&mut self, wanted: ConnRequest) -> Option<IdleConnection<C>> {
        for candidate in wanted.class.served_by() {
            if let Some(idle) = self.lists(wanted.worker)[candidate.index()].pop() {
                self.idle_count -= 1;
                return Some(idle);
            }
        }
        None
    }

    /// Takes the most recently used suitable idle connection of any thread.
    fn take_foreign(&mut self, wanted: ConnRequest) -> Option<IdleConnection<C>> {
        let places = wanted.class.served_by().flat_map(|class| {
            let newest =
                move |lists: &IdleLists<C>| lists[class.index()].last().map(|idle| idle.idle_since);
            let found = self.idle.iter().enumerate();
            found.filter_map(move |(place, lists)| Some((newest(lists)?, place, class)))
        });
        let (_, place, class) = places.max_by_key(|(since, ..)| *since)?;
        let idle = self.idle[place][class.index()].pop()?;
        self.idle_count -= 1;
        Some(idle)
    }

    /// Takes the longest-idle connection of any class.
    fn take_oldest_idle(&mut self) -> Option<IdleConnection<C>> {
        let list = self
            .idle
            .iter_mut()
            .flatten()
            .filter(|list| !list.is_empty())
            .min_by_key(|list| list[0].idle_since)?;
        self.idle_count -= 1;
        Some(list.remove(0))
    }
}

#[cfg(test)]
mod tests;
