//! Threads in any order.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{LockResult, PoisonError};
use std::time::Duration;

use shuttle::rand::{RngCore, thread_rng};
use shuttle::scheduler::RandomScheduler;

/// At one lock of so many the thread is stopped, for so many moments: all that others are about is done then. What takes many steps in
/// between two of one thread would else never happen.
const STOPPED: u32 = 64;
const MOMENTS: usize = 300;
/// One stop of so many is so many times as long: others begin and end whole transactions meanwhile, although they are stopped too.
const LONGER: u32 = 8;

thread_local! {
    /// The threads of a test are pieces of this one, of which one runs at a time.
    static IS_DIVIDED: Cell<bool> = const { Cell::new(false) };
    /// Locks that are held. While there is one nobody else goes on: so none is ever waited for.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// Runs a body so many times, each time with another order among the threads that it starts by [`shuttle`].
pub(crate) fn in_orders(orders: usize, body: impl Fn() + Send + Sync + 'static) {
    struct Divided;
    impl Drop for Divided {
        fn drop(&mut self) {
            IS_DIVIDED.set(false);
        }
    }
    let scheduler = RandomScheduler::new_from_seed(1, orders);
    shuttle::Runner::new(scheduler, shuttle::Config::new()).run(move || {
        IS_DIVIDED.set(true);
        let _divided = Divided;
        body();
    });
}

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(std::sync::Mutex<T>);

#[derive(Debug)]
pub(crate) struct MutexGuard<'l, T>(std::sync::MutexGuard<'l, T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Mutex(std::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        if IS_DIVIDED.get() && HELD.get() == 0 {
            let moments = match thread_rng().next_u32() % (STOPPED * LONGER) {
                0 => MOMENTS * LONGER as usize,
                1..LONGER => MOMENTS,
                _ => 1,
            };
            // Each is nothing but a place where others may go on.
            (0..moments).for_each(|_| shuttle::thread::sleep(Duration::ZERO));
        }
        HELD.set(HELD.get() + 1);
        let held = self.0.lock();
        held.map(MutexGuard).map_err(|held| PoisonError::new(MutexGuard(held.into_inner())))
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        HELD.set(HELD.get() - 1);
    }
}
