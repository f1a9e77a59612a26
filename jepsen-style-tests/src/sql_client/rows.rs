//! Workloads of a statement or two: locks, sets, counters and sequences.

use std::time::Duration;

use tokio::time::Instant;

use super::link::Link;
use super::outcome::AttemptError;
use super::statement::Param;
use crate::client::Answer;

/// Locks a row, waits, and commits.
pub(super) async fn hold(
    link: &mut Link,
    lock: u64,
    pause: Duration,
) -> Result<Answer, AttemptError> {
    link.begin().await?;
    let text = match link.roll(3) {
        0 => "SELECT v FROM lockable WHERE id IN ($1) FOR UPDATE",
        1 => "SELECT v FROM lockable WHERE id >= $1 ORDER BY id LIMIT 1 FOR UPDATE",
        _ => "SELECT v FROM lockable WHERE id = $1 FOR UPDATE",
    };
    let found = link.run(text, &[Param::key(lock)]).await?;
    let locked = Instant::now();
    if found.rows.len() != 1 {
        link.report_violation(format!("lock {lock} has {} rows", found.rows.len()));
    }
    tokio::time::sleep(pause).await;
    let committing = Instant::now();
    link.commit().await?;
    Ok(Answer::Held(locked.elapsed(), committing.elapsed()))
}

/// Holds an advisory lock, then releases it by commit or by an unlock call that confirms ownership.
pub(super) async fn hold_advisory(
    link: &mut Link,
    lock: u64,
    pause: Duration,
) -> Result<Answer, AttemptError> {
    let (param, is_of_session) = ([Param::key(lock)], link.roll(2) == 0);
    // A session is terminated if it lost its locks while its node was unreachable.
    link.expect(&["57P01"]);
    let work = async {
        if is_of_session {
            link.run("SELECT 1 FROM pg_advisory_lock($1)", &param).await?;
        } else {
            link.begin().await?;
            link.run("SELECT 1 FROM pg_advisory_xact_lock($1)", &param).await?;
        }
        let locked = Instant::now();
        tokio::time::sleep(pause).await;
        let ending = Instant::now();
        if !is_of_session {
            link.commit().await?;
        } else if link.run("SELECT pg_advisory_unlock($1)::int", &param).await?.value() != Some(1) {
            return Err(AttemptError::Fail("the lock was lost".into()));
        }
        Ok(Answer::Held(locked.elapsed(), ending.elapsed()))
    };
    let held = work.await;
    if held.is_err() && is_of_session {
        // Disconnect, since the session may still hold the lock.
        link.cut();
    }
    held
}

/// Writes a row that others lock.
pub(super) async fn store(link: &mut Link, lock: u64) -> Result<Answer, AttemptError> {
    let text = match link.roll(2) {
        0 => "UPDATE lockable SET v = v + 1 WHERE id = $1",
        _ => "INSERT INTO lockable (id, v) VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET v = 1",
    };
    let count = link.run(text, &[Param::key(lock)]).await?.count;
    if count != 1 {
        link.report_violation(format!("lock {lock} has {count} rows"));
    }
    Ok(Answer::Done)
}

/// Adds an element to a set.
pub(super) async fn add(link: &mut Link, set: u64, element: i64) -> Result<Answer, AttemptError> {
    let params = [Param::key(set), Param::Big(element)];
    let insert = "INSERT INTO element (s, v) VALUES ($1, $2)";
    if link.roll(3) > 0 {
        link.run(insert, &params).await?;
        return Ok(Answer::Done);
    }
    link.begin().await?;
    link.run(insert, &params).await?;
    link.commit().await?;
    Ok(Answer::Done)
}

/// Reads a whole set.
pub(super) async fn read_set(link: &mut Link, set: u64) -> Result<Answer, AttemptError> {
    let text = match link.roll(3) {
        0 => "SELECT v FROM element WHERE s = $1 ORDER BY v DESC",
        1 => "SELECT v FROM element WHERE s = $1 AND v >= 0",
        _ => "SELECT v FROM element WHERE s = $1",
    };
    let rows = link.run(text, &[Param::key(set)]).await?.rows;
    Ok(Answer::Elements(rows.into_iter().flatten().flatten().collect()))
}

/// Adds one to a counter.
pub(super) async fn increment(link: &mut Link, counter: u64) -> Result<Answer, AttemptError> {
    let params = [Param::key(counter)];
    let update = "UPDATE counter SET v = v + 1 WHERE id = $1 RETURNING v";
    let value = if link.roll(2) == 0 {
        link.run(update, &params).await?.value()
    } else {
        link.begin().await?;
        let old = link.run("SELECT v FROM counter WHERE id = $1", &params).await?.value();
        let write = "UPDATE counter SET v = $2 WHERE id = $1 RETURNING v";
        let params = [params[0], Param::Big(old.unwrap_or(0) + 1)];
        let value = link.run(write, &params).await?.value();
        link.commit().await?;
        value
    };
    value.map(Answer::Counted).ok_or_else(|| {
        link.report_violation(format!("counter {counter} has no row"));
        AttemptError::Fail("no row".into())
    })
}

/// Takes a number from a sequence, with a row or by itself.
pub(super) async fn generate(link: &mut Link) -> Result<Answer, AttemptError> {
    let text = match link.roll(2) {
        0 => "INSERT INTO numbered DEFAULT VALUES RETURNING id",
        _ => "SELECT nextval('numbered_id_seq')",
    };
    link.run(text, &[]).await?.value().map(Answer::Counted).ok_or_else(|| {
        link.report_violation(format!("{text} gives no number"));
        AttemptError::Fail("no number".into())
    })
}
