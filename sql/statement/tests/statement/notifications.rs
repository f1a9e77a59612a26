//! A transaction's notification actions, and a node's delivery log.

use std::sync::Arc;

use sql_statement::notify::log::{Log, MAX_LOG_BYTES};
use sql_statement::notify::{Notification, NotifyActions};
use sql_values::memory::Memory;
use txn::Timestamp;

#[test]
fn duplicates_are_dropped_until_a_rollback_removes_the_original() {
    let memory = Memory::new(1 << 20);
    let mut notes = NotifyActions::default();
    let notify = |notes: &mut NotifyActions, text: &str| {
        notes.notify(&memory, "c".into(), text.into()).expect("short enough");
    };
    notify(&mut notes, "one");
    let place = notes.len();
    notify(&mut notes, "two");
    notify(&mut notes, "one");
    let texts = |notes: &NotifyActions| {
        notes.notifications().map(|message| message.1.clone()).collect::<Vec<_>>()
    };
    assert_eq!(texts(&notes), ["one", "two"]);
    notes.truncate(place);
    notify(&mut notes, "one");
    notify(&mut notes, "two");
    assert_eq!(texts(&notes), ["one", "two"]);
    assert!(notes.bytes() > 0);
    notes.truncate(0);
    assert!(notes.is_empty() && notes.bytes() == 0);
}

#[test]
fn bounds_are_those_of_postgresql() {
    let of = |channel: usize, payload: usize| {
        NotifyActions::default()
            .notify(&Memory::new(1 << 20), "c".repeat(channel), "p".repeat(payload))
            .map_err(|error| error.message)
    };
    assert_eq!(of(0, 0), Err("channel name cannot be empty".into()));
    assert_eq!(of(64, 8_000), Err("channel name too long".into()));
    assert_eq!(of(63, 8_000), Err("payload string too long".into()));
    assert_eq!(of(63, 7_999), Ok(()));
}

fn at(number: u64) -> Timestamp {
    Timestamp::from_raw(number)
}

fn message(ms: u64, channel: &str, payload: String) -> (Timestamp, Notification) {
    (at(ms), Notification { pid: 1, channel: channel.into(), payload })
}

fn delivered(log: &mut Log, id: u64) -> Vec<String> {
    std::iter::from_fn(|| log.next(id)).map(|received| received.payload).collect()
}

#[test]
fn listeners_receive_later_notifications_and_delivered_ones_are_freed() {
    let mut log = Log::default();
    let [a, b] = [(); 2].map(|()| log.enter(1, Arc::default()));
    log.listen(a, "x", at(5));
    log.listen(b, "x", at(7));
    log.listen(b, "y", at(1));
    let received = [(6, "x"), (8, "y"), (9, "x"), (9, "z")];
    let received = received.map(|(ms, channel)| message(ms, channel, format!("{channel}{ms}")));
    log.receive(received.into_iter(), at(10));
    assert_eq!(delivered(&mut log, a), ["x6", "x9"]);
    assert_eq!(log.counts().0, 2, "y8 and x9, for b");
    log.unlisten(b, "x");
    assert_eq!(delivered(&mut log, b), ["y8"]);
    assert_eq!((log.counts().0, log.queue_usage()), (0, 0.0));
    assert!(log.is_resolved(a, at(10)) && !log.is_resolved(a, at(11)));
    log.leave(a);
    log.leave(b);
    assert!(log.is_empty() && log.counts().1 == 0);
}

#[test]
fn only_a_listener_that_falls_too_far_behind_is_evicted() {
    let mut log = Log::default();
    let [slow, quick, other] = [(); 3].map(|()| log.enter(1, Arc::default()));
    log.listen(slow, "x", at(1));
    log.listen(quick, "x", at(1));
    log.listen(other, "y", at(1));
    let count = MAX_LOG_BYTES / (1 << 20) + 2;
    for ms in 0..count {
        let received = message(2 + ms as u64, "x", "x".repeat(1 << 20));
        log.receive([received].into_iter(), at(2));
        assert_eq!(delivered(&mut log, quick).len(), 1);
    }
    assert!(!log.has(slow) && log.has(quick) && log.has(other));
    assert!(log.is_resolved(slow, at(1_000)) && log.next(slow).is_none());
    assert_eq!(log.queue_usage(), 0.0);
}
