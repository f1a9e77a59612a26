//! Views, materialized views and CREATE TABLE AS.

use std::sync::Arc;

use sql_catalog::descriptor::view::{ViewDescriptor, ViewName};
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Object, ObjectKind, RelationKind, TableDescriptor, TableId,
};
use sql_parse::{
    CommitAction, CreateTable, CreateTableAs, CreateView, DropView, Name, Parsed, PersistenceSpec,
    Refresh, Statement,
};
use sql_plan::{Expr, Node, OutputColumn, node};
use sql_planner::bind::{Arguments, Environment, QueryDescription};
use sql_statement::context::editor::past_rows::PastQuery;
use sql_statement::context::editor::{CatalogEditor, DataEditor, QueryEditor, WithQuery, WithRows};
use sql_statement::context::roles::exemption::Exemption;
use sql_statement::context::transaction::HistoricalRead;
use sql_statement::context::{quoted, undefined};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use txn::Timestamp;
use txn::db::{Validate, WithPolicy};

use crate::catalog::Catalog;
use crate::change::{Done, Run, Table};
use crate::columns::plain_spec;
use crate::errors::{
    invalid_object, invalid_table, not_supported, notice, syntax_error, taken, wrong_type,
};
use crate::table::view_options::{check_option, writable};
use crate::table::{create, drop};
use crate::{definition, names, rows};

impl Run<WithQuery> for CreateView {
    const NAME: &str = "CREATE VIEW";
    const KEEPS_POSITION: bool = true;

    async fn run(&self, cx: &mut QueryEditor<'_>) -> SqlResult<Done> {
        match self.materialized {
            true => create_materialized_view(cx, self).await,
            false => create_view(cx, self).await,
        }
    }
}

impl Run<WithQuery> for CreateTableAs {
    const NAME: &str = "CREATE TABLE AS";
    const KEEPS_POSITION: bool = true;

    async fn run(&self, cx: &mut QueryEditor<'_>) -> SqlResult<Done> {
        Box::pin(create_table_as(cx, self, None, (&[], &[]))).await
    }
}

/// Runs CREATE TABLE AS. In a function, the query may use variables as its parameters.
pub(crate) async fn create_table_as(
    cx: &mut QueryEditor<'_>,
    create: &CreateTableAs,
    variables: Option<Arc<Arguments>>,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<Done> {
    let skipped = skip_existing(cx, &create.name, create.persistence, create.if_not_exists).await?;
    if let Some(skipped) = skipped {
        return Ok((CreateTableAs::NAME.into(), vec![skipped]));
    }
    let mut past = plan_in_past(cx, create).await?;
    let output = match &create.query.statement {
        _ if let Some(past) = &past => cx.present_columns(past).await?,
        Statement::Query(query) if !parameters.0.is_empty() => {
            let mut cx = cx.as_role(None);
            cx.arguments.clone_from(&variables);
            let plan = cx.plan(query, &create.query.text, parameters.0).await?;
            cx.check_definition(plan.required_privileges(), false).await?;
            plan.columns.clone()
        }
        _ => describe(cx, &create.query).await?.columns,
    };
    let columns = named(&output, &create.columns, "too many column names were specified")?;
    let table =
        create_plain_table(cx, &create.name, &columns, create.persistence, &create.parameters)
            .await?;
    if !create.with_data {
        return Ok((CreateTableAs::NAME.into(), Vec::new()));
    }
    let cx = &mut cx.as_role(None);
    cx.arguments = variables;
    let count = match &mut past {
        Some(past) => Box::pin(cx.fill_from_past(&table, past)).await?,
        None => fill(cx, &table, &create.query.text, parameters).await?,
    };
    Ok((format!("SELECT {count}"), Vec::new()))
}

/// Plans the query if it has AS OF SYSTEM TIME.
async fn plan_in_past(
    cx: &mut QueryEditor<'_>,
    create: &CreateTableAs,
) -> SqlResult<Option<PastQuery>> {
    let Parsed { statement, text, as_of, .. } = &*create.query;
    match (statement, as_of.clone(), create.read_at.map(Timestamp::from_raw)) {
        (_, None, _) => Ok(None),
        (Statement::Query(query), Some(as_of), Some(ts)) => {
            cx.plan_in_past((query, text), &[], HistoricalRead { as_of, ts }).await.map(Some)
        }
        _ => Err(SqlError::unsupported("AS OF SYSTEM TIME in this statement")),
    }
}

impl Run<WithRows> for DropView {
    const NAME: &str = "DROP VIEW";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let kind = match self.materialized {
            true => ObjectKind::MaterializedView,
            false => ObjectKind::View,
        };
        drop::drop_relations(cx, &self.drop, kind).await
    }
}

impl Run<WithQuery> for Refresh {
    const NAME: &str = "REFRESH MATERIALIZED VIEW";

    async fn run(&self, cx: &mut QueryEditor<'_>) -> SqlResult<Done> {
        let found = cx.find_table(&self.name).await?;
        let found = found.ok_or_else(|| undefined(&self.name))?;
        if found.object_kind() != ObjectKind::MaterializedView {
            return Err(wrong_type(format!("\"{}\" is not a materialized view", found.name)));
        }
        // Treat the view as an ordinary table while filling it.
        let old = crate::rights::begin_maintenance(cx, found.id).await?;
        let Some(definition) = old.view().cloned() else {
            return Err(SqlError::internal("a view without a query"));
        };
        rows::clear_table(cx, &old).await?;
        if self.with_data {
            Catalog::of(cx)
                .update(&old, TableDescriptor { kind: RelationKind::Table, ..(*old).clone() })?;
            // The view is a snapshot, which later writes to its sources do not invalidate.
            make_rows(&mut cx.with_policy(Validate::ByLevel), &old).await?;
        }
        let old = crate::rights::begin_maintenance(cx, found.id).await?;
        let kind = RelationKind::MaterializedView(ViewDescriptor {
            populated: self.with_data,
            ..definition
        });
        Catalog::of(cx).update(&old, TableDescriptor { kind, ..(*old).clone() })?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// A column derived from a query.
type Column = (String, SqlType);

/// Returns a query's columns, renaming the leading ones to `names`.
fn named(output: &[OutputColumn], names: &[String], too_many: &str) -> SqlResult<Vec<Column>> {
    if names.len() > output.len() {
        return Err(syntax_error(too_many));
    }
    let column = |(at, column): (usize, &OutputColumn)| {
        let name = names.get(at).unwrap_or(&column.name).clone();
        let ty = if column.ty == SqlType::Unknown { SqlType::Text } else { column.ty };
        (name, ty)
    };
    Ok(output.iter().enumerate().map(column).collect())
}

/// Fails with 42701 for a duplicate name or 42P16 for a pseudo-type.
fn check_columns(columns: &[Column]) -> SqlResult<()> {
    for (at, (name, ty)) in columns.iter().enumerate() {
        if columns[..at].iter().any(|(known, _)| known == name) {
            let text = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        if matches!(ty, SqlType::Record | SqlType::Void) {
            return Err(invalid_table(format!("column \"{name}\" has pseudo-type {}", ty.name())));
        }
    }
    Ok(())
}

/// Fails with 42P16 unless the old columns are a prefix of the new ones.
fn check_replaced(old: &TableDescriptor, columns: &[Column]) -> SqlResult<()> {
    let wrong = |text: String| Err(invalid_table(text));
    if columns.len() < old.columns.len() {
        return wrong("cannot drop columns from view".into());
    }
    for (before, (name, ty)) in old.columns.iter().zip(columns) {
        if before.name != *name {
            let text =
                format!("cannot change name of view column \"{}\" to \"{name}\"", before.name);
            let hint =
                "Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead.";
            return wrong(text).map_err(|error| error.hint(hint));
        }
        if before.ty != *ty {
            return wrong(format!(
                "cannot change data type of view column \"{name}\" from {} to {}",
                before.ty.name(),
                ty.name()
            ));
        }
    }
    Ok(())
}

fn descriptors(columns: &[Column]) -> Vec<ColumnDescriptor> {
    let column = |((name, ty), id): (&Column, u16)| ColumnDescriptor::new(ColumnId(id), name, *ty);
    columns.iter().zip(1..).map(column).collect()
}

/// Returns a defining query's columns and dependencies.
async fn describe(cx: &mut CatalogEditor<'_>, query: &Parsed) -> SqlResult<QueryDescription> {
    let Statement::Query(query) = &query.statement else {
        return Err(SqlError::internal("one query was expected"));
    };
    let described = cx.bind_with(&[], |env| sql_planner::describe(query, env)).await?;
    cx.check_definition(&described.required_privileges, false).await?;
    Ok(described)
}

fn check_only_reads(query: &QueryDescription, rule: &str) -> SqlResult<()> {
    if !query.modifies {
        return Ok(());
    }
    Err(not_supported(format!("{rule} data-modifying statements in WITH")))
}

/// Expands `*` in a view's query and qualifies its columns.
async fn spelled_out(cx: &mut CatalogEditor<'_>, text: &str) -> SqlResult<String> {
    let bind = |environment: &Environment<'_>| sql_planner::spelled_out(text, environment);
    cx.bind_with(&[], bind).await
}

/// If the relation exists, returns a notice when `skips` and otherwise fails with 42P07.
async fn skip_existing(
    cx: &mut CatalogEditor<'_>,
    name: &Name,
    persistence_spec: PersistenceSpec,
    skips: bool,
) -> SqlResult<Option<SqlError>> {
    let (schema, _) = names::place_of(cx, name, persistence_spec).await?;
    if !Catalog::of(cx).is_named(&schema, &name.name).await? {
        return Ok(None);
    }
    if !skips {
        return Err(taken(&name.name));
    }
    let text = format!("relation \"{}\" already exists, skipping", name.name);
    Ok(Some(SqlError::new(SqlState::DUPLICATE_TABLE, text)))
}

async fn create_view(cx: &mut CatalogEditor<'_>, create: &CreateView) -> SqlResult<Done> {
    let tag = || "CREATE VIEW".to_owned();
    let described = describe(cx, &create.query).await?;
    check_only_reads(&described, "views must not contain")?;
    let too_many = "CREATE VIEW specifies more column names than columns";
    let columns = named(&described.columns, &create.columns, too_many)?;
    check_columns(&columns)?;
    for (_, ty) in &columns {
        cx.check_type(*ty).await?;
    }
    let text = spelled_out(cx, &create.query.text).await?;
    let mut view = described.definition(&text);
    view.check = create.check.map(check_option);
    view.options.clone_from(&create.options);
    let provisional =
        TableDescriptor::new(TableId(0), "", &create.name.name, RelationKind::View(view.clone()));
    let provisional = provisional.with_columns(descriptors(&columns));
    let mut view = definition::view(cx, &provisional, view).await?;
    let provisional = Arc::new(provisional.with_view(view.clone()));
    let writable = writable(cx, &provisional).await?;
    view.written = writable.columns;
    view.updatable = writable.refused.is_none();
    let name = &create.name.name;
    let mut persistence_spec = create.persistence;
    let mut notices = Vec::new();
    if matches!(persistence_spec, PersistenceSpec::Unlogged) {
        let text = "views cannot be unlogged because they do not have storage";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    }
    let read = |name: &ViewName| cx.open.catalog.known_by_id(name.table);
    let reads_temporary = view.names.iter().filter_map(read).any(|table| table.is_temporary());
    if reads_temporary && !persistence_spec.is_temporary() {
        notices.push(notice(format!("view \"{name}\" will be a temporary view")));
        persistence_spec = PersistenceSpec::Temporary(CommitAction::PreserveRows);
    }
    let (schema, persistence) = names::place_of(cx, &create.name, persistence_spec).await?;
    let Some(Object { kind, table, .. }) =
        cx.open.catalog.object(&mut cx.open.txn, &schema, name).await?
    else {
        let id = TableId(Catalog::of(cx).allocate(1).await?);
        let table = TableDescriptor::new(id, &schema, name, RelationKind::View(view));
        let table = table.with_columns(descriptors(&columns));
        let table = TableDescriptor { persistence, ..table };
        Catalog::of(cx).create(table)?;
        return Ok((tag(), notices));
    };
    if !create.or_replace {
        return Err(taken(name));
    }
    if kind != ObjectKind::View {
        return Err(wrong_type(format!("\"{name}\" is not a view")));
    }
    if view.names.iter().any(|name| name.table == table) {
        let text = format!("infinite recursion detected in rules for relation \"{name}\"");
        return Err(invalid_object(text));
    }
    let old = cx.begin_change(table).await?;
    check_replaced(&old, &columns)?;
    // Existing columns keep their defaults.
    let added = descriptors(&columns).into_iter().skip(old.columns.len());
    let table = (*old).clone().with_columns(old.columns.iter().cloned().chain(added).collect());
    Catalog::of(cx).update(&old, table.with_view(view))?;
    Box::pin(crate::nested_rows::follow(cx, &old)).await?;
    Ok((tag(), notices))
}

async fn create_materialized_view(
    cx: &mut QueryEditor<'_>,
    create: &CreateView,
) -> SqlResult<Done> {
    let skipped = skip_existing(cx, &create.name, create.persistence, create.if_not_exists).await?;
    if let Some(skipped) = skipped {
        return Ok(("CREATE MATERIALIZED VIEW".into(), vec![skipped]));
    }
    let described = describe(cx, &create.query).await?;
    check_only_reads(&described, "materialized views must not use")?;
    let too_many = "too many column names were specified";
    let columns = named(&described.columns, &create.columns, too_many)?;
    let read = |name: &ViewName| cx.open.catalog.known_by_id(name.table);
    if described.names.iter().filter_map(read).any(|table| table.is_temporary()) {
        return Err(not_supported("materialized views must not use temporary tables or views"));
    }
    if matches!(create.persistence, PersistenceSpec::Unlogged) {
        return Err(not_supported("materialized views cannot be unlogged"));
    }
    let table =
        create_plain_table(cx, &create.name, &columns, create.persistence, &create.parameters)
            .await?;
    let mut count = 0;
    if create.with_data {
        // A query that REFRESH would refuse must fail now.
        let restriction = cx.restrict(table.rights.own.owner).await?;
        let owner = &mut cx.as_role(Some(restriction.role()));
        count = fill(owner, &table, &create.query.text, (&[], &[])).await?;
        cx.end_restriction(restriction)?;
    }
    let text = spelled_out(cx, &create.query.text).await?;
    let mut view = definition::view(cx, &table, described.definition(&text)).await?;
    view.populated = create.with_data;
    let old = cx.begin_change(table.id).await?;
    Catalog::of(cx).update(&old, (*old).clone().with_view(view))?;
    let tag = match create.with_data {
        true => format!("SELECT {count}"),
        false => "CREATE MATERIALIZED VIEW".into(),
    };
    Ok((tag, Vec::new()))
}

/// Makes a table with these columns.
async fn create_plain_table(
    cx: &mut QueryEditor<'_>,
    name: &Name,
    columns: &[Column],
    persistence_spec: PersistenceSpec,
    parameters: &[(String, String)],
) -> SqlResult<Table> {
    check_columns(columns)?;
    let (schema, _) = names::place_of(cx, name, persistence_spec).await?;
    let name = Name { schema: Some(schema), ..name.clone() };
    let column = |(name, ty): &Column| plain_spec(name, *ty);
    let create = CreateTable {
        name: name.clone(),
        persistence: persistence_spec,
        if_not_exists: false,
        columns: columns.iter().map(column).collect(),
        likes: Vec::new(),
        constraints: Vec::new(),
        partition_by: None,
        partition_of: None,
        inherits: Vec::new(),
        not_null: Vec::new(),
        options: parameters.to_vec(),
    };
    create::create_table(&mut cx.narrow::<WithRows>(), &create).await?;
    cx.stored_table(&name).await
}

/// Inserts the rows of a query. Returns how many there were.
async fn fill(
    cx: &mut QueryEditor<'_>,
    table: &TableDescriptor,
    query: &str,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<u64> {
    // A WITH clause that writes must stay at the top level. The query may end in a comment.
    let text =
        match query.trim_start().get(..4).is_some_and(|word| word.eq_ignore_ascii_case("with")) {
            true => format!("insert into {} {query}", quoted(table)),
            false => format!("insert into {} select * from ({query}\n) q", quoted(table)),
        };
    cx.fill(table.id, &text, parameters).await
}

/// Gives a materialized view the rows of its query, which runs as the view's owner.
async fn make_rows(cx: &mut QueryEditor<'_>, view: &Table) -> SqlResult<()> {
    let bind = |environment: &Environment<'_>| sql_planner::rows_of_view(view, environment);
    let settings = crate::rights::maintenance_settings(cx, view);
    let cx: &mut QueryEditor<'_> = &mut cx.with_settings(&settings);
    let restriction = cx.restrict(view.rights.own.owner).await?;
    let mut owner = cx.as_role(Some(restriction.role()));
    let rows = owner.bind_with(&[], bind).await?;
    let mut plan = owner.bind_text(&format!("insert into {} default values", quoted(view))).await?;
    let rows = Box::new(plan.absorb(rows));
    let Node::Insert(node::Insert { input, .. }) = &mut plan.root else {
        return Err(SqlError::internal("expected an INSERT plan"));
    };
    let Node::Values(node::Values { rows: defaults, .. }) = &mut **input else {
        return Err(SqlError::internal("expected a row of defaults"));
    };
    let mut exprs = defaults.pop().unwrap_or_default();
    let visible = view.columns.iter().enumerate().filter(|(_, column)| !column.hidden);
    for (slot, (at, column)) in visible.enumerate() {
        exprs[at] = Expr::Slot(slot, column.ty);
    }
    **input = Node::Project(node::Project { input: rows, exprs });
    owner.write_rows(&plan, Exemption::Target(view.id)).await?;
    cx.end_restriction(restriction)
}
