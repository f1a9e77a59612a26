//! A task table from which each worker takes the first unlocked row.

use super::link::{Link, MinIsolation};
use super::outcome::AttemptError;
use super::statement::Param;
use crate::client::Answer;

const FIRST: &str = "SELECT v FROM job ORDER BY v LIMIT 1 FOR UPDATE SKIP LOCKED";

/// Adds a task.
pub(super) async fn enqueue(link: &mut Link, element: i64) -> Result<Answer, AttemptError> {
    link.run("INSERT INTO job (v) VALUES ($1)", &[Param::Big(element)]).await?;
    Ok(Answer::Done)
}

/// Removes a task, in one statement or in a transaction that locks it first.
pub(super) async fn dequeue(link: &mut Link) -> Result<Answer, AttemptError> {
    if link.roll(2) == 0 {
        let text = format!("DELETE FROM job WHERE v = ({FIRST}) RETURNING v");
        return Ok(Answer::Register(link.run(&text, &[]).await?.value()));
    }
    link.begin_at(MinIsolation::ReadCommitted).await?;
    let task = link.run(FIRST, &[]).await?.value();
    if let Some(task) = task {
        link.run("DELETE FROM job WHERE v = $1", &[Param::Big(task)]).await?;
    }
    link.commit().await?;
    Ok(Answer::Register(task))
}

/// Reads the remaining tasks.
pub(super) async fn read(link: &mut Link) -> Result<Answer, AttemptError> {
    let rows = link.run("SELECT v FROM job", &[]).await?.rows;
    Ok(Answer::Elements(rows.into_iter().flatten().flatten().collect()))
}
