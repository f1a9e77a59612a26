//! Transactional registers in two tables, for even and odd keys. Lookups use the key, an index or a
//! scan.

use super::link::Link;
use super::outcome::AttemptError;
use super::statement::Param;
use crate::client::Answer;

/// Reads a register's value, if any.
pub(super) async fn get(link: &mut Link, key: u64) -> Result<Vec<i64>, AttemptError> {
    let condition = match link.roll(16) {
        0 => "k + twin = 2 * $1",
        1..3 => "k BETWEEN $1 AND $1",
        3..8 => "twin = $1",
        _ => "k = $1",
    };
    let text = format!("SELECT v FROM cell_{} WHERE {condition}", key % 2);
    let rows = link.run(&text, &[Param::key(key)]).await?.rows;
    if rows.len() > 1 {
        link.report_violation(format!("register {key} has {} rows", rows.len()));
    }
    Ok(rows.into_iter().flatten().flatten().collect())
}

/// Sets a register.
pub(super) async fn put(link: &mut Link, key: u64, value: i64) -> Result<(), AttemptError> {
    let (table, params) = (key % 2, [Param::key(key), Param::Big(value)]);
    let update = format!("UPDATE cell_{table} SET v = $2 WHERE twin = $1");
    if link.roll(3) > 0 || link.run(&update, &params).await?.count == 0 {
        let upsert = format!(
            "INSERT INTO cell_{table} (k, twin, v) VALUES ($1, $1, $2) \
             ON CONFLICT (k) DO UPDATE SET v = excluded.v"
        );
        link.run(&upsert, &params).await?;
    }
    Ok(())
}

/// Creates even-keyed registers by COPY, in an implicit or explicit transaction.
pub(super) async fn copy(link: &mut Link, keys: &[u64]) -> Result<Answer, AttemptError> {
    let in_block = link.roll(2) == 0;
    if in_block {
        link.begin().await?;
    }
    let rows: String = keys.iter().map(|key| format!("{key}\t{key}\t1\n")).collect();
    let count = link.copy("COPY cell_0 (k, twin, v) FROM STDIN", rows).await?.count;
    if count != keys.len() as u64 {
        link.report_violation(format!("a COPY of {} rows has written {count}", keys.len()));
    }
    if in_block {
        link.commit().await?;
    }
    Ok(Answer::Done)
}
