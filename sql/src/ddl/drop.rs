//! DROP TABLE and TRUNCATE.

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::descriptor::{Object, ObjectKind};
use sql_parse::{Drop, DropTable, Name, Truncate};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::depend::Thing;
use super::parts::check_only;
use super::{Done, Run, Table, notice};
use crate::catalog::links;
use crate::work::{Work, undefined};

impl Run for DropTable {
    const NAME: &str = "DROP TABLE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.drop_relations(&self.0, ObjectKind::Table).await
    }
}

impl Run for Truncate {
    const NAME: &str = "TRUNCATE TABLE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.truncate(self).await
    }
}

impl Work<'_> {
    /// Drops the named relations, which must be of `kind`.
    pub(super) async fn drop_relations(
        &mut self,
        drop: &Drop,
        kind: ObjectKind,
    ) -> SqlResult<Done> {
        let mut notices = Vec::new();
        let mut doomed = Vec::new();
        let noun = kind.keyword().to_lowercase();
        for name in &drop.names {
            let found = self.find_table(name).await?;
            match found.filter(|found| found.object_kind() == kind) {
                Some(_) if kind == ObjectKind::Table => {
                    doomed.push(Thing::Relation(self.stored_table(name).await?));
                }
                Some(found) => doomed.push(Thing::Relation(found)),
                None => {
                    self.check_kind(name, kind).await?;
                    let text = format!("{noun} \"{}\" does not exist", name.name);
                    if !drop.if_exists {
                        return Err(SqlError { message: text, ..undefined(name) });
                    }
                    notices.push(notice(format!("{text}, skipping")));
                }
            }
        }
        notices.extend(self.drop_all(doomed, drop.cascade).await?);
        Ok((format!("DROP {}", kind.keyword()), notices))
    }

    /// Runs TRUNCATE as a deletion of all rows. The descriptors do not change.
    async fn truncate(&mut self, truncate: &Truncate) -> SqlResult<Done> {
        let mut tables: Vec<Table> = Vec::new();
        for (name, only) in &truncate.tables {
            if self.find_table(name).await?.is_none() {
                let checked = self.check_kind(name, ObjectKind::Table).await;
                checked.map_err(|error| SqlError { hint: None, ..error })?;
            }
            let table = self.stored_table(name).await?;
            self.check_may(&table, Privileges::TRUNCATE, &[])?;
            check_only(&table, *only)?;
            let below = if *only { Vec::new() } else { self.tables_below(table.id).await? };
            let mut all = vec![table];
            for id in below {
                all.extend(self.open.catalog.table_by_id(&mut self.open.txn, id).await?);
            }
            for table in all {
                if !tables.iter().any(|known| known.id == table.id) {
                    tables.push(table);
                }
            }
        }
        let mut notices = Vec::new();
        let referring = self.referring_tables(&tables).await?;
        if truncate.cascade {
            let told =
                |table: &Table| notice(format!("truncate cascades to table \"{}\"", table.name));
            notices.extend(referring.iter().map(told));
            for table in &referring {
                self.check_may(table, Privileges::TRUNCATE, &[])?;
            }
            tables.extend(referring);
        } else if let Some(other) = referring.first() {
            let refers =
                |table: &&Table| other.foreign_keys.iter().any(|key| key.target == table.id);
            let table = tables.iter().find(refers).map_or("", |table| table.name.as_str());
            let text = "cannot truncate a table referenced in a foreign key constraint";
            let other = &other.name;
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
                .detail(format!("Table \"{other}\" references \"{table}\"."))
                .hint(format!(
                    "Truncate table \"{other}\" at the same time, or use TRUNCATE ... CASCADE."
                )));
        }
        for table in &tables {
            self.fire_statement(table, Event::Truncate, Timing::Before).await?;
        }
        for table in &tables {
            self.clear_table(table).await?;
            if truncate.restart_identity {
                for (_, sequence) in links::owned(&mut self.open.txn, table.place()).await? {
                    self.restart_sequence(sequence).await?;
                }
            }
        }
        for table in &tables {
            self.fire_statement(table, Event::Truncate, Timing::After).await?;
        }
        Ok(("TRUNCATE TABLE".into(), notices))
    }

    /// Fails with 42809 if the named object has another kind.
    pub(super) async fn check_kind(&mut self, name: &Name, wanted: ObjectKind) -> SqlResult<()> {
        let Some(Object { kind, .. }) = self.find_object(name).await? else { return Ok(()) };
        if kind == wanted {
            return Ok(());
        }
        let text = format!("\"{}\" is not {}", name.name, wanted.noun());
        let hint = format!("Use DROP {} to remove {}.", kind.keyword(), kind.noun());
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).hint(hint))
    }
}
