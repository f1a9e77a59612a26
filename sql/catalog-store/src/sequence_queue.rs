//! Lets concurrent `nextval` calls on a node share one reservation.
//!
//! The call at the head of a sequence's queue reserves a value for every call that waits behind it.
//! A call may use only a reservation that began after the call did. Values therefore still rise in
//! real time across nodes, and `setval` takes effect at once. A call that is cancelled while it
//! waits can leave a gap.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::sequence::Block;
use tokio::sync::OwnedMutexGuard;
use txn::trips::{Meter, Wait};

/// The queues of the sequences with calls in progress.
#[derive(Default)]
pub struct SequenceQueues(Mutex<BTreeMap<(DatabaseId, TableId), Weak<Queue>>>);

#[derive(Default)]
struct Queue {
    calls: Mutex<Calls>,
    /// The round trips of the heads, for which the calls behind them wait too.
    meter: Meter,
    /// The latest reservation. Its lock is granted in order of arrival.
    shared: Arc<tokio::sync::Mutex<Option<Shared>>>,
}

#[derive(Clone, Copy, Default)]
struct Calls {
    last_ticket: u64,
    in_progress: u64,
}

struct Shared {
    values: Block,
    /// The last call that had arrived when the reservation began.
    last_ticket: u64,
}

/// A call's place in a queue.
struct Ticket {
    queue: Arc<Queue>,
    number: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        lock(&self.queue.calls).in_progress -= 1;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SequenceQueues {
    fn ticket(&self, sequence: (DatabaseId, TableId)) -> Ticket {
        let mut queues = lock(&self.0);
        let queue = queues.get(&sequence).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::default();
            queues.retain(|_, queue| queue.strong_count() > 0);
            queues.insert(sequence, Arc::downgrade(&queue));
            queue
        });
        let mut calls = lock(&queue.calls);
        calls.last_ticket += 1;
        calls.in_progress += 1;
        Ticket { queue: queue.clone(), number: calls.last_ticket }
    }

    /// Waits until the caller is at the head of the sequence's queue.
    pub async fn wait(&self, database: DatabaseId, id: TableId) -> Head {
        let ticket = self.ticket((database, id));
        let wait = ticket.queue.meter.wait();
        let shared = ticket.queue.shared.clone().lock_owned().await;
        drop(wait);
        let calls = *lock(&ticket.queue.calls);
        Head { _lead: ticket.queue.meter.lead(), ticket, shared, calls }
    }
}

/// The head of a queue. Dropping it admits the next call.
pub struct Head {
    _lead: Wait,
    /// Dropped before `shared`, so that the next head does not count this call.
    ticket: Ticket,
    shared: OwnedMutexGuard<Option<Shared>>,
    calls: Calls,
}

impl Head {
    /// Takes the value that an earlier head reserved for this call.
    pub fn reserved(&mut self) -> Option<i64> {
        let number = self.ticket.number;
        self.shared.as_mut().filter(|shared| number <= shared.last_ticket)?.values.next()
    }

    /// Returns the number of values to reserve, including this call's.
    pub fn demand(&self) -> u64 {
        self.calls.in_progress
    }

    /// Passes the rest of a reservation to the calls that [`Head::demand`] counted.
    pub fn share(mut self, values: Block) {
        *self.shared = Some(Shared { values, last_ticket: self.calls.last_ticket });
    }
}

#[test]
fn only_calls_that_were_waiting_share_a_reservation() {
    use futures::FutureExt;

    let queues = SequenceQueues::default();
    let call = || Box::pin(queues.wait(DatabaseId::FIRST, TableId(1)));
    let first = call().now_or_never().unwrap();
    let [mut second, mut third, mut cancelled, mut late] = [(); 4].map(|()| call());
    for waiting in [&mut second, &mut third, &mut cancelled] {
        assert!(waiting.now_or_never().is_none());
    }
    assert_eq!(first.demand(), 1);
    first.share(Block::EMPTY);
    let second = second.now_or_never().unwrap();
    assert_eq!(second.demand(), 3);
    assert!((&mut late).now_or_never().is_none());
    drop(cancelled);
    let sequence = sql_catalog::descriptor::sequence::SequenceDescriptor {
        ty: sql_values::types::SqlType::Int8,
        start: 1,
        increment: 1,
        min: 1,
        max: 9,
        cache: 1,
        cycle: false,
        owner: None,
        is_with_data: true,
    };
    second.share(sequence.take("s", sequence.beginning(), 2).unwrap().0);
    assert_eq!(third.now_or_never().unwrap().reserved(), Some(1));
    assert_eq!(late.now_or_never().unwrap().reserved(), None);
}
