//! Exclusive claims on keys, guarded by a search or a constraint.

use super::link::{Link, MinIsolation};
use super::outcome::AttemptError;
use super::statement::Param;
use crate::client::{Answer, Guard, Side};

/// SQLSTATEs for an already claimed key.
const TAKEN: [&str; 2] = ["23503", "23505"];

/// Takes a key, or fails. Each attempt's row has a number of its own.
pub(super) async fn claim(
    link: &mut Link,
    key: u64,
    side: Side,
    guard: Guard,
) -> Result<Answer, AttemptError> {
    let key = Param::key(key);
    let (text, params) = match (guard, side) {
        (Guard::Search, _) => return search(link, key, side).await,
        (Guard::Unique, Side::A) => {
            ("INSERT INTO seat (id, k) VALUES ($2, $1)", vec![key, row(link)])
        }
        (Guard::Unique, Side::B) => (
            "INSERT INTO seat (id, k) VALUES ($2, $1) ON CONFLICT (k) DO NOTHING",
            vec![key, row(link)],
        ),
        (Guard::ForeignKey, Side::A) => ("UPDATE parent SET k = NULL WHERE k = $1", vec![key]),
        (Guard::ForeignKey, Side::B) => ("INSERT INTO child (k) VALUES ($1)", vec![key]),
    };
    link.expect(&TAKEN);
    if guard == Guard::ForeignKey {
        // The parent row outlives its key, so this insert cannot restore the key.
        link.run("INSERT INTO parent (id, k) VALUES ($1, $1) ON CONFLICT DO NOTHING", &[key])
            .await?;
    }
    let in_block = link.roll(2) == 0;
    if in_block {
        link.begin_at(MinIsolation::ReadCommitted).await?;
    }
    if link.run(text, &params).await?.count == 0 {
        return Err(AttemptError::Fail("taken".into()));
    }
    if in_block {
        link.commit().await?;
    }
    Ok(Answer::Done)
}

fn row(link: &Link) -> Param {
    Param::key(link.fresh_id())
}

/// Inserts a row for the key if neither table has one that counts.
async fn search(link: &mut Link, key: Param, side: Side) -> Result<Answer, AttemptError> {
    link.begin().await?;
    for text in [
        "SELECT id FROM claim_a WHERE k = $1 AND v % 3 = 0",
        "SELECT id FROM claim_b WHERE k = $1 AND v % 3 = 0",
    ] {
        if !link.run(text, &[key]).await?.rows.is_empty() {
            return Err(AttemptError::Fail("taken".into()));
        }
    }
    let insert = match side {
        Side::A => "INSERT INTO claim_a (id, k, v) VALUES ($2, $1, 30)",
        Side::B => "INSERT INTO claim_b (id, k, v) VALUES ($2, $1, 30)",
    };
    link.run(insert, &[key, row(link)]).await?;
    link.commit().await?;
    Ok(Answer::Done)
}
