//! Statements that change many rows of a table in use, beside small writes to the same rows.
//!
//! The table has *lots*, whose rows alternate. One client inserts, updates and deletes a whole lot at
//! a time, and so knows what it must contain. Lot 0 is never deleted.
//!
//! - BULK-LOAD-CHANGES-1. A statement changes all rows of its lot or none, as its outcome says.
//! - BULK-LOAD-CHANGES-2. An insert fails with 23505 if and only if its lot exists.
//! - BULK-LOAD-CHANGES-3. A large update loses no small one.
//! - BULK-LOAD-CHANGES-4. The indexes equal the table.

use std::cell::Cell;

use anyhow::{Result, ensure};
use kv::env::Rng;

use super::Scenario;
use crate::sql_client::{AttemptError, MinIsolation};

const LOT_ROWS: i64 = 24;
/// A lot is given up after an unknown outcome, and there are no more than this.
const LOTS: i64 = 1_000;

/// A statement on a whole lot.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Insert,
    Copy,
    Update,
    Delete,
}

fn insert(lot: i64) -> String {
    let id = format!("n * {LOTS} + {lot}");
    format!(
        "INSERT INTO shelf SELECT {id}, {lot}, -({id}), 0, 0 FROM generate_series(1, {LOT_ROWS}) n"
    )
}

fn update(lot: i64) -> String {
    format!("UPDATE shelf SET turn = turn + 1 WHERE lot = {lot}")
}

impl Scenario {
    pub(super) async fn create_shelf(&self) -> Result<()> {
        let columns = "id INT PRIMARY KEY, lot INT, code INT UNIQUE, turn INT, hits INT";
        for text in [
            &format!("CREATE TABLE IF NOT EXISTS shelf ({columns})"),
            "CREATE INDEX IF NOT EXISTS shelf_turn ON shelf (turn, code)",
            &format!("{} ON CONFLICT DO NOTHING", insert(0)),
        ] {
            self.retry_until_ok(text).await?;
        }
        Ok(())
    }

    /// Changes lots until the faults end, and checks the table.
    pub(super) async fn change_lots(&self) -> Result<()> {
        let (acknowledged, unknown) = (Cell::new(0), Cell::new(0));
        let small = async {
            while !self.is_healed.get() {
                let id = (1 + self.rng.below(LOT_ROWS as u64) as i64) * LOTS;
                match self.query(&format!("UPDATE shelf SET hits = hits + 1 WHERE id = {id}")).await
                {
                    Ok(_) => acknowledged.set(acknowledged.get() + 1),
                    Err(AttemptError::Unknown(_)) => unknown.set(unknown.get() + 1),
                    Err(_) => {}
                }
                self.pause(1_000).await;
            }
            Ok(())
        };
        futures::try_join!(Box::pin(self.change_own_lot()), small)?;
        let hits = self.retry_until_ok("SELECT sum(hits)::bigint FROM shelf").await?;
        let expected = acknowledged.get()..=acknowledged.get() + unknown.get();
        let is_right = hits[0][0].is_some_and(|hits| expected.contains(&hits));
        ensure!(is_right, "the shelf has {hits:?} hits after {expected:?} small updates");
        self.check_indexes("shelf").await.map(drop)
    }

    async fn change_own_lot(&self) -> Result<()> {
        // The lot, and its turn if it exists.
        let (mut lot, mut turn) = (1, None);
        while !self.is_healed.get() && lot < LOTS {
            let change = match turn {
                None => *self.rng.pick(&[Change::Insert, Change::Copy]),
                Some(_) => {
                    *self.rng.pick(&[Change::Insert, Change::Copy, Change::Update, Change::Delete])
                }
            };
            let inserts = matches!(change, Change::Insert | Change::Copy);
            match self.change_lot(lot, change).await {
                Ok(()) => {
                    ensure!(
                        !inserts || turn.is_none(),
                        "{change:?} repeated the keys of lot {lot}"
                    );
                    turn = match change {
                        Change::Insert | Change::Copy => Some(0),
                        Change::Update => turn.map(|turn| turn + 1),
                        Change::Delete => None,
                    };
                }
                Err(AttemptError::Fail(why)) if why.starts_with("23505") => {
                    ensure!(inserts && turn.is_some(), "{change:?} found a false duplicate: {why}");
                }
                // The statement may still be running.
                Err(AttemptError::Unknown(_)) => (lot, turn) = (lot + 1, None),
                Err(_) => {}
            }
            let lots = "SELECT lot::bigint, count(*), turn::bigint FROM shelf GROUP BY lot, turn";
            if let Ok(lots) = self.query(lots).await {
                let is_whole = lots.iter().all(|row| row[1] == Some(LOT_ROWS));
                let found = lots.iter().find(|row| row[0] == Some(lot)).and_then(|row| row[2]);
                ensure!(
                    is_whole && found == turn,
                    "lot {lot} has turn {turn:?}, but the shelf {lots:?}"
                );
            }
            self.pause(500).await;
        }
        Ok(())
    }

    async fn change_lot(&self, lot: i64, change: Change) -> Result<(), AttemptError> {
        self.attempt(async |link| {
            let in_block = self.rng.percent(50);
            if in_block {
                link.begin_at(
                    *self.rng.pick(&[MinIsolation::ReadCommitted, MinIsolation::RepeatableRead]),
                )
                .await?;
                if self.rng.percent(30) {
                    for text in ["SAVEPOINT s", &update(lot), "ROLLBACK TO SAVEPOINT s"] {
                        link.run(text, &[]).await?;
                    }
                }
            }
            // Outside a block, this takes no locks, and only its commit can notice a small update.
            if in_block || self.rng.percent(50) {
                link.run(&update(0), &[]).await?;
            }
            let text = match change {
                Change::Insert => insert(lot),
                Change::Copy => "COPY shelf FROM STDIN".to_owned(),
                Change::Update => update(lot),
                Change::Delete => format!("DELETE FROM shelf WHERE lot = {lot}"),
            };
            if change == Change::Copy {
                let ids = (1..=LOT_ROWS).map(|n| n * LOTS + lot);
                link.copy(&text, ids.map(|id| format!("{id}\t{lot}\t{}\t0\t0\n", -id)).collect())
                    .await?;
            } else {
                link.run(&text, &[]).await?;
            }
            if in_block {
                link.commit().await?;
            }
            Ok(())
        })
        .await
    }
}
