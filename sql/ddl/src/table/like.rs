//! CREATE TABLE (LIKE …).

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::family::Family;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::sequence::{SequenceDescriptor, relations_in};
use sql_catalog::descriptor::{
    ColumnDescriptor, Deferral, Identity, IndexDescriptor, TableDescriptor, TableId,
};
use sql_catalog::system::{KEY_COMMENT, check_oid};
use sql_catalog_store::comments::{self, Place};
use sql_parse::{
    ColumnSpec, ConstraintKind, ConstraintSpec, CreateTable, Ddl, DeferrableInitial, Generated,
    Like, LikePart, SequenceOption, Statement,
};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_statement::context::roles::authority::denied_for;
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult};

use super::counterpart::is_like;
use super::index;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::{column_name, plain_constraint, plain_spec};

/// A source relation and its LIKE clause.
pub(super) type LikeSource<'l> = (Table, &'l Like);

fn options_of(sequence: &SequenceDescriptor) -> Vec<SequenceOption> {
    vec![
        SequenceOption::As(sequence.ty),
        SequenceOption::Increment(sequence.increment),
        SequenceOption::Min(Some(sequence.min)),
        SequenceOption::Max(Some(sequence.max)),
        SequenceOption::Start(sequence.start),
        SequenceOption::Cache(sequence.cache),
        SequenceOption::Cycle(sequence.cycle),
    ]
}

/// Copies a key constraint without its name.
pub(super) fn key_of(table: &TableDescriptor, index: &IndexDescriptor) -> ConstraintSpec {
    let columns = index.key.iter().map(|(id, _)| column_name(table, *id).to_owned()).collect();
    let kind = match index.primary {
        true => ConstraintKind::PrimaryKey(columns),
        false => ConstraintKind::Unique(columns),
    };
    let deferrable = match index.deferral {
        Deferral::Never => None,
        Deferral::Allowed => Some(DeferrableInitial::Immediate),
        Deferral::Initially => Some(DeferrableInitial::Deferred),
    };
    let nulls_equal = index.nulls_equal;
    ConstraintSpec {
        deferrable,
        nulls_equal,
        buckets: index.buckets,
        include: index.include.iter().map(|id| column_name(table, *id).to_owned()).collect(),
        options: index.options.clone(),
        ..plain_constraint(None, kind)
    }
}

/// Returns a new table's columns and constraints with LIKE clauses expanded in place.
pub(super) async fn with_likes<'l>(
    cx: &mut CatalogEditor<'_>,
    create: &'l CreateTable,
) -> SqlResult<(Vec<ColumnSpec>, Vec<ConstraintSpec>, Vec<LikeSource<'l>>)> {
    let mut columns = Vec::new();
    let mut models = Vec::new();
    let mut constraints = super::key::without_duplicates(&create.constraints);
    let mut likes = create.likes.iter().peekable();
    for at in 0..=create.columns.len() {
        while let Some(like) = likes.next_if(|like| like.at == at) {
            let source = cx.find_table(&like.source).await?;
            let source = source.ok_or_else(|| undefined(&like.source))?;
            // Privileges on columns are not enough.
            if let Some(bound) = &cx.current_role.bound
                && source.id.0 >= FIRST_USER_OID
                && !bound.privileges(&source.rights.own, source.securable()).has(Privileges::SELECT)
            {
                return Err(denied_for(&source));
            }
            for column in source.columns.iter().filter(|column| !column.hidden) {
                columns.push(column_like(&mut Catalog::of(cx), column, like).await?);
            }
            if like.including.contains(&LikePart::Constraints) {
                let checks = source.checks.iter().map(|check| {
                    let column = None;
                    let expr = check.expr.clone();
                    ConstraintSpec {
                        no_inherit: check.no_inherit,
                        ..plain_constraint(
                            Some(&check.name),
                            ConstraintKind::Check { column, expr },
                        )
                    }
                });
                constraints.extend(checks);
            }
            if like.including.contains(&LikePart::Indexes) {
                let keys =
                    source.indexes.iter().filter(|index| index.constraint && !index.is_exclusion());
                constraints.extend(keys.map(|index| key_of(&source, index)));
            }
            models.push((source, like));
        }
        columns.extend(create.columns.get(at).cloned());
    }
    Ok((columns, constraints, models))
}

async fn column_like(
    catalog: &mut Catalog<'_>,
    column: &ColumnDescriptor,
    like: &Like,
) -> SqlResult<ColumnSpec> {
    let including = |part| like.including.contains(&part);
    let mut default = None;
    let mut generated = Vec::new();
    match column.identity {
        Some(identity) if including(LikePart::Identity) => {
            let sequence = column.default.as_deref().map(relations_in).unwrap_or_default();
            let sequence = sequence.first().map_or(0, |id| *id);
            let table = catalog.table_by_id(TableId(sequence)).await?;
            let sequence = table.as_ref().and_then(|table| table.sequence());
            let options = options_of(
                sequence.ok_or_else(|| SqlError::internal("an identity without a sequence"))?,
            );
            let always = identity == Identity::Always;
            generated.push(Generated::Identity { always, options });
        }
        None if including(LikePart::Defaults) => default.clone_from(&column.default),
        _ => {}
    }
    let computed = column.generated.clone().filter(|_| including(LikePart::Generated));
    Ok(ColumnSpec {
        not_null: column.not_null,
        not_null_name: column.not_null_name.clone(),
        default,
        generated,
        is_virtual: column.is_computed_on_read && computed.is_some(),
        computed,
        tuning: super::column_tuning::copied(
            column,
            including(LikePart::Storage),
            including(LikePart::Compression),
        ),
        ..plain_spec(&column.name, column.ty)
    })
}

/// Copies indexes and comments from the LIKE sources to the new table.
pub(super) async fn follow_models(
    cx: &mut DataEditor<'_>,
    id: TableId,
    models: &[LikeSource<'_>],
) -> SqlResult<()> {
    for (source, like) in models {
        if like.including.contains(&LikePart::Indexes) {
            let plain = |index: &&IndexDescriptor| {
                !index.constraint && !index.name.is_empty() || index.is_exclusion()
            };
            for index in source.indexes.iter().filter(plain) {
                index_like(cx, id, source, index).await?;
            }
        }
        if like.including.contains(&LikePart::Statistics) {
            Box::pin(super::statistics_object::copy(cx, source, id)).await?;
        }
        if like.including.contains(&LikePart::Comments) {
            comment_like(&mut Catalog::of(cx), id, source, like).await?;
        }
    }
    Ok(())
}

pub(super) async fn index_like(
    cx: &mut DataEditor<'_>,
    id: TableId,
    source: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<()> {
    let table = Catalog::of(cx).table_by_id(id).await?;
    let table = table.ok_or_else(|| SqlError::internal("new table not found"))?;
    let create = statement_like(&table, source, index)?;
    index::create_on(cx, id, &create, (index.exclusion.clone(), index.deferral)).await
}

/// Returns the statement that creates a like index on `table`, under a generated name.
pub(super) fn statement_like(
    table: &TableDescriptor,
    source: &TableDescriptor,
    index: &IndexDescriptor,
) -> SqlResult<sql_parse::CreateIndex> {
    let mut there = TableDescriptor { family: Family::default(), ..source.clone() };
    there.schema.clone_from(&table.schema);
    there.name.clone_from(&table.name);
    let nameless = IndexDescriptor { name: "i".into(), ..index.clone() };
    let text =
        sql_functions::index_definition(&there, &nameless, None, &|text| Ok(text.to_owned()))?;
    let text = text.replacen("INDEX i ON", "INDEX ON", 1);
    match sql_parse::parse(&text)?.pop().map(|parsed| parsed.statement) {
        Some(Statement::Ddl(Ddl::CreateIndex(mut create))) => {
            let parts = create.parts.iter_mut().map(|part| &mut part.expr);
            for text in parts.chain(&mut create.predicate) {
                *text = sql_parse::as_copied(text);
            }
            Ok(create)
        }
        _ => Err(SqlError::internal("expected CREATE INDEX")),
    }
}

async fn comment_like(
    catalog: &mut Catalog<'_>,
    id: TableId,
    source: &TableDescriptor,
    like: &Like,
) -> SqlResult<()> {
    catalog.browse().await?;
    let table = catalog.table_by_id(id).await?;
    let table = table.ok_or_else(|| SqlError::internal("new table not found"))?;
    for (from, to) in copied_places(source, &table, like) {
        if let Some(comment) = catalog.store.comment(from).cloned() {
            comments::put(catalog.txn, catalog.store.database(), to, Some(comment))?;
        }
    }
    catalog.store.forget_comments();
    Ok(())
}

/// Pairs the comment place of each copied column, check and index with that of its copy.
fn copied_places(
    source: &TableDescriptor,
    table: &TableDescriptor,
    like: &Like,
) -> Vec<(Place, Place)> {
    let mut places = Vec::new();
    for column in source.columns.iter().filter(|column| !column.hidden) {
        if let Some(copy) = table.columns.iter().find(|copy| copy.name == column.name) {
            places.push(((source.id.0, column.id.0), (table.id.0, copy.id.0)));
        }
    }
    if like.including.contains(&LikePart::Constraints) {
        for (at, check) in source.checks.iter().enumerate() {
            if let Some(copy) = table.checks.iter().position(|copy| copy.name == check.name) {
                // A check's comment is read under `KEY_COMMENT` but stored under zero.
                places.push(((check_oid(source, at), KEY_COMMENT), (check_oid(table, copy), 0)));
            }
        }
    }
    if like.including.contains(&LikePart::Indexes) {
        let mut copies: Vec<&IndexDescriptor> = table.maintained().collect();
        for index in &source.indexes {
            let found = copies.iter().position(|copy| {
                copy.constraint == index.constraint && is_like(source, index, table, copy)
            });
            if let Some(at) = found {
                places.push(((index.oid, 0), (copies.remove(at).oid, 0)));
            }
        }
    }
    places
}
