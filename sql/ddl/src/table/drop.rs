//! DROP TABLE and TRUNCATE.

use sql_catalog::descriptor::ObjectKind;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog_store::links;
use sql_catalog_store::store::commit_mark::{Step, Truncation};
use sql_catalog_store::store::schema_notes::SchemaNote;
use sql_parse::{Drop, DropSequence, DropTable, Truncate};
use sql_rows::notes;
use sql_statement::context::editor::{DataEditor, QueryEditor, WithQuery, WithRows};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult};

use super::propagate::check_only;
use super::sequence;
use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::checks::foreign_key::referring_tables;
use crate::errors::{not_supported, notice};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{lookup, rows};

impl Run<WithRows> for DropTable {
    const NAME: &str = "DROP TABLE";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        drop_relations(cx, &self.0, ObjectKind::Table).await
    }
}

impl Run<WithQuery> for Truncate {
    const NAME: &str = "TRUNCATE TABLE";

    async fn run(&self, cx: &mut QueryEditor<'_>) -> SqlResult<Done> {
        truncate(cx, self).await
    }
}

/// Drops the named relations, which must be of `kind`.
pub(crate) async fn drop_relations(
    cx: &mut DataEditor<'_>,
    drop: &Drop,
    kind: ObjectKind,
) -> SqlResult<Done> {
    let mut notices = Vec::new();
    let mut dropped = Vec::new();
    let noun = kind.keyword().to_lowercase();
    for name in &drop.names {
        let found = cx.find_table(name).await?;
        match found.filter(|found| found.object_kind() == kind) {
            // A superuser may drop a temporary table that another session has left behind.
            Some(found) if found.is_temporary() && cx.current_role.bound.is_none() => {
                dropped.push(ObjectAddress::Object(found.into()));
            }
            Some(_) if kind == ObjectKind::Table => {
                dropped.push(ObjectAddress::Object(cx.stored_table(name).await?.into()));
            }
            Some(found) => dropped.push(ObjectAddress::Object(found.into())),
            None => {
                lookup::check_kind(cx, name, kind).await?;
                let text = format!("{noun} \"{}\" does not exist", name.name);
                if !drop.if_exists {
                    return Err(SqlError { message: text, ..undefined(name) });
                }
                notices.push(notice(format!("{text}, skipping")));
            }
        }
    }
    notices.extend(cx.drop_all(dropped, drop.cascade).await?);
    Ok((format!("DROP {}", kind.keyword()), notices))
}

/// Runs TRUNCATE, by span or as a deletion of all rows.
async fn truncate(cx: &mut QueryEditor<'_>, truncate: &Truncate) -> SqlResult<Done> {
    let mut tables: Vec<Table> = Vec::new();
    for (name, only) in &truncate.tables {
        if cx.find_table(name).await?.is_none() {
            let checked = lookup::check_kind(cx, name, ObjectKind::Table).await;
            checked.map_err(|error| SqlError { hint: None, ..error })?;
        }
        let table = cx.stored_table(name).await?;
        cx.current_role.check_may(&table, Privileges::TRUNCATE, &[])?;
        check_only(&table, *only)?;
        let below = if *only { Vec::new() } else { Catalog::of(cx).tables_below(table.id).await? };
        let mut all = vec![table];
        for id in below {
            // A partition that is being detached no longer holds rows of its parent.
            if all.iter().any(|above| above.family.present().any(|child| child.table == id)) {
                let child = Catalog::of(cx).table_by_id(id).await?;
                // A parent also hides the temporary children of other sessions.
                let own = cx.session.settings.present().temporary.as_deref();
                all.extend(child.filter(|it| {
                    !it.is_temporary() || it.family.is_partition || own == Some(&*it.schema)
                }));
            }
        }
        for table in all {
            if !tables.iter().any(|known| known.id == table.id) {
                tables.push(table);
            }
        }
    }
    let mut notices = Vec::new();
    let referring = Catalog::of(cx).check(|objects| Ok(referring_tables(objects, &tables))).await?;
    if truncate.cascade {
        let cascades =
            |table: &Table| notice(format!("truncate cascades to table \"{}\"", table.name));
        notices.extend(referring.iter().map(cascades));
        for table in &referring {
            cx.current_role.check_may(table, Privileges::TRUNCATE, &[])?;
        }
        tables.extend(referring);
    } else if let Some(other) = referring.first() {
        let refers = |table: &&Table| other.foreign_keys.iter().any(|key| key.target == table.id);
        let table = tables.iter().find(refers).map_or("", |table| table.name.as_str());
        let text = "cannot truncate a table referenced in a foreign key constraint";
        let other = &other.name;
        return Err(not_supported(text)
            .detail(format!("Table \"{other}\" references \"{table}\"."))
            .hint(format!(
                "Truncate table \"{other}\" at the same time, or use TRUNCATE ... CASCADE."
            )));
    }
    for table in &tables {
        cx.check_unused("TRUNCATE", table).await?;
        cx.fire_statement(table, Event::Truncate, Timing::Before).await?;
    }
    let truncation = Truncation {
        cascade: truncate.cascade,
        restart_identity: truncate.restart_identity,
        ..Truncation::of(tables.iter().map(|table| table.id))
    };
    let txn = &mut cx.open.txn;
    if txn.writes().last_change > 0 || tables.iter().any(|table| notes::is_recorded(txn, table)) {
        let ids = tables.iter().map(|table| table.id).collect();
        SchemaNote::Truncated(truncation, ids).put(txn, cx.open.catalog.database())?;
    }
    for table in &tables {
        // A load in a trigger may have given the table other index IDs.
        let current = Catalog::of(cx).table_by_id(table.id).await?;
        let table = current.as_ref().unwrap_or(table);
        cx.open.catalog.mark_commit(&mut cx.open.txn, table, Step::Truncate(truncation)).await?;
        if !Box::pin(super::truncate::by_span(cx, table)).await? {
            rows::clear_table(cx, table).await?;
        }
        if truncate.restart_identity {
            for (_, sequence) in links::owned(&mut cx.open.txn, table.place()).await? {
                sequence::restart_sequence(cx, sequence).await?;
            }
        }
    }
    for table in &tables {
        cx.fire_statement(table, Event::Truncate, Timing::After).await?;
    }
    Ok(("TRUNCATE TABLE".into(), notices))
}

impl Run<WithRows> for DropSequence {
    const NAME: &str = "DROP SEQUENCE";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        drop_relations(cx, &self.0, ObjectKind::Sequence).await
    }
}
