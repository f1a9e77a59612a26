//! `pg_publication`, and the catalogs and the view that list what publications contain.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::publication::{Action, Publication};
use sql_catalog::function::EvalContext;
use sql_catalog::published::{PublishedTable, publications, tables_of};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::{Builder, column_text, letter, text, user_objects};

pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for publication in &publications(ctx.catalog)? {
        match rows.table.name.as_str() {
            "pg_publication" => own(rows, publication),
            "pg_publication_namespace" => schemas(rows, publication),
            "pg_publication_rel" => entries(rows, publication, ctx)?,
            _ => tables(rows, publication, ctx)?,
        }
    }
    Ok(())
}

fn own(rows: &mut Builder<'_>, publication: &Publication) {
    let has = |action| Datum::Bool(publication.actions.has(action));
    rows.add(&[
        ("oid", Datum::Oid(publication.oid)),
        ("pubname", text(publication.name.as_str())),
        ("pubowner", Datum::Oid(publication.owner)),
        ("puballtables", Datum::Bool(publication.all_tables)),
        ("pubinsert", has(Action::Insert)),
        ("pubupdate", has(Action::Update)),
        ("pubdelete", has(Action::Delete)),
        ("pubtruncate", has(Action::Truncate)),
        ("pubviaroot", Datum::Bool(publication.via_root)),
        ("pubgencols", letter('n')),
    ]);
}

fn schemas(rows: &mut Builder<'_>, publication: &Publication) {
    for schema in &publication.schemas {
        let Some(oid) = rows.schemas.get(&schema.name).copied() else { continue };
        rows.add(&[
            ("oid", Datum::Oid(schema.oid)),
            ("pnpubid", Datum::Oid(publication.oid)),
            ("pnnspid", Datum::Oid(oid)),
        ]);
    }
}

fn entries(
    rows: &mut Builder<'_>,
    publication: &Publication,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    for table in user_objects(ctx)?.iter().filter_map(Descriptor::relation) {
        let Some(entry) = table.entry_for(publication) else { continue };
        let numbers = entry.columns.iter().map(|id| Datum::Int2(id.0.cast_signed()));
        let columns = (!entry.columns.is_empty()).then(|| Datum::Array(numbers.collect()));
        rows.add(&[
            ("oid", Datum::Oid(entry.oid)),
            ("prpubid", Datum::Oid(publication.oid)),
            ("prrelid", Datum::Oid(table.id.0)),
            ("prqual", entry.filter.as_deref().map_or(Datum::Null, text)),
            ("prattrs", columns.unwrap_or(Datum::Null)),
        ]);
    }
    Ok(())
}

fn tables(
    rows: &mut Builder<'_>,
    publication: &Publication,
    ctx: &EvalContext<'_>,
) -> SqlResult<()> {
    let listed = tables_of(ctx.catalog, std::slice::from_ref(publication))?;
    for PublishedTable { table, columns, filter } in listed {
        // As in PostgreSQL 15, this includes generated columns, which are never sent.
        let all = || table.columns.iter().filter(|it| !it.hidden).map(|it| it.id).collect();
        let names = columns.unwrap_or_else(all).into_iter().map(|id| column_text(&table, id));
        let filter = filter.map(|filter| ctx.catalog.shown_over(&(&table).into(), &filter, false));
        rows.add(&[
            ("pubname", text(publication.name.as_str())),
            ("schemaname", text(table.schema.as_str())),
            ("tablename", text(table.name.as_str())),
            ("attnames", Datum::Array(names.collect())),
            ("rowfilter", filter.transpose()?.map_or(Datum::Null, text)),
        ]);
    }
    Ok(())
}
