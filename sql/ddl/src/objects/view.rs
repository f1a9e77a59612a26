//! Views, materialized views and CREATE TABLE AS.

use std::sync::Arc;

use sql_catalog::descriptor::view::{CheckOption, ViewDescriptor, ViewName};
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, DescriptorKind, Object, ObjectKind, TableDescriptor, TableId,
};
use sql_parse::{
    ColumnSpec, CommitAction, CreateTable, CreateTableAs, CreateView, DropView, Name, Parsed,
    PersistenceSpec, Refresh, Statement, ViewCheck,
};
use sql_plan::{Expr, Node, OutputColumn, node};
use sql_planner::bind::Arguments;
use sql_planner::bind::{Environment, QueryDescription, Writable};
use sql_statement::context::exemption::{Exemption, exempt};
use sql_statement::context::restricted::Restriction;
use sql_statement::context::{quoted, undefined, usage};
use sql_statement::sinks::Collected;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use crate::changer::{Done, Run, SchemaChanger, Table};
use crate::errors::{notice, taken};
use crate::table::{create, drop};
use crate::{definition, rows};

impl Run for CreateView {
    const NAME: &str = "CREATE VIEW";
    const SHOWS_PLACES: bool = true;

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        match self.materialized {
            true => create_materialized_view(changer, self).await,
            false => create_view(changer, self).await,
        }
    }
}

impl Run for CreateTableAs {
    const NAME: &str = "CREATE TABLE AS";
    const SHOWS_PLACES: bool = true;

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        create_table_as(changer, self, None, (&[], &[])).await
    }
}

/// Runs CREATE TABLE AS. In a function, the query may use variables as its parameters.
pub(crate) async fn create_table_as(
    changer: &mut SchemaChanger<'_>,
    create: &CreateTableAs,
    variables: Option<Arc<Arguments>>,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<Done> {
    let told =
        skip_existing(changer, &create.name, create.persistence, create.if_not_exists).await?;
    if let Some(told) = told {
        return Ok((CreateTableAs::NAME.into(), vec![told]));
    }
    let output = match &create.query.statement {
        Statement::Query(query) if !parameters.0.is_empty() => {
            let mut cx = changer.cx.as_role(None);
            cx.arguments.clone_from(&variables);
            let plan = cx.plan(query, &create.query.text, parameters.0).await?;
            cx.check_definition(plan.required_privileges(), false).await?;
            plan.columns.clone()
        }
        _ => describe(changer, &create.query).await?.columns,
    };
    let columns = named(&output, &create.columns, "too many column names were specified")?;
    let table =
        create_plain_table(changer, &create.name, &columns, create.persistence, &create.parameters)
            .await?;
    if !create.with_data {
        return Ok((CreateTableAs::NAME.into(), Vec::new()));
    }
    let mut changer = changer.as_role(None);
    changer.cx.arguments = variables;
    let count = fill(&mut changer, &table, &create.query.text, parameters).await?;
    Ok((format!("SELECT {count}"), Vec::new()))
}

impl Run for DropView {
    const NAME: &str = "DROP VIEW";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let kind = match self.materialized {
            true => ObjectKind::MaterializedView,
            false => ObjectKind::View,
        };
        drop::drop_relations(changer, &self.drop, kind).await
    }
}

impl Run for Refresh {
    const NAME: &str = "REFRESH MATERIALIZED VIEW";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let found = changer.cx.find_table(&self.name).await?;
        let found = found.ok_or_else(|| undefined(&self.name))?;
        if found.object_kind() != ObjectKind::MaterializedView {
            let text = format!("\"{}\" is not a materialized view", found.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        // Treat the view as an ordinary table while filling it.
        let old = changer.cx.begin_change(found.id).await?;
        let Some(definition) = old.view().cloned() else {
            return Err(SqlError::internal("a view without a query"));
        };
        rows::clear_table(changer, &old).await?;
        if self.with_data {
            changer.put_table(
                &old,
                TableDescriptor { kind: DescriptorKind::Table, ..(*old).clone() },
            )?;
            // The view is a snapshot, which later writes to its sources do not invalidate.
            let relied = changer.cx.open.txn.rely(false);
            make_rows(changer, &old).await?;
            changer.cx.open.txn.rely(relied);
        }
        let old = changer.cx.begin_change(found.id).await?;
        let kind = DescriptorKind::MaterializedView(ViewDescriptor {
            populated: self.with_data,
            ..definition
        });
        changer.put_table(&old, TableDescriptor { kind, ..(*old).clone() })?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// A column derived from a query.
type Column = (String, SqlType);

/// Returns a query's columns, renaming the leading ones to `names`.
fn named(output: &[OutputColumn], names: &[String], too_many: &str) -> SqlResult<Vec<Column>> {
    if names.len() > output.len() {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, too_many));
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
            let text = format!("column \"{name}\" has pseudo-type {}", ty.name());
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
        }
    }
    Ok(())
}

/// Fails with 42P16 unless the old columns are a prefix of the new ones.
fn check_replaced(old: &TableDescriptor, columns: &[Column]) -> SqlResult<()> {
    let wrong = |text: String| Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, text));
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

fn check_option(said: ViewCheck) -> CheckOption {
    match said {
        ViewCheck::Local => CheckOption::Local,
        ViewCheck::Cascaded => CheckOption::Cascaded,
    }
}

fn descriptors(columns: &[Column]) -> Vec<ColumnDescriptor> {
    let column = |((name, ty), id): (&Column, u16)| ColumnDescriptor::new(ColumnId(id), name, *ty);
    columns.iter().zip(1..).map(column).collect()
}

impl SchemaChanger<'_> {
    /// ALTER VIEW … SET and RESET.
    pub(crate) async fn set_view_options(
        &mut self,
        id: TableId,
        said: &[(String, String)],
        is_reset: bool,
    ) -> SqlResult<()> {
        let old = self.cx.begin_change(id).await?;
        let mut view =
            old.view().cloned().ok_or_else(|| SqlError::internal("a view without a query"))?;
        let is_said = |name: &str| said.iter().any(|(known, _)| known == name);
        let (check, switches) = sql_parse::view_options(if is_reset { &[] } else { said })?;
        if is_said("check_option") {
            view.check = check.map(check_option);
        }
        view.options.retain(|(name, _)| !is_said(name));
        view.options.extend(switches);
        let table = (*old).clone().with_view(view);
        writable(self, &Arc::new(table.clone())).await?;
        self.put_table(&old, table)
    }
}

/// Returns a defining query's columns and dependencies.
async fn describe(changer: &mut SchemaChanger<'_>, query: &Parsed) -> SqlResult<QueryDescription> {
    let Statement::Query(query) = &query.statement else {
        return Err(SqlError::internal("one query was expected"));
    };
    let described = changer.cx.bind_with(&[], |env| sql_planner::describe(query, env)).await?;
    changer.cx.check_definition(&described.required_privileges, false).await?;
    Ok(described)
}

fn check_only_reads(query: &QueryDescription, rule: &str) -> SqlResult<()> {
    if !query.modifies {
        return Ok(());
    }
    let text = format!("{rule} data-modifying statements in WITH");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
}

/// Expands `*` in a view's query and qualifies its columns.
async fn spelled_out(changer: &mut SchemaChanger<'_>, text: &str) -> SqlResult<String> {
    let bind = |environment: &Environment<'_>| sql_planner::spelled_out(text, environment);
    changer.cx.bind_with(&[], bind).await
}

/// If the relation exists, returns a notice when `skips` and otherwise fails with 42P07.
async fn skip_existing(
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    persistence_spec: PersistenceSpec,
    skips: bool,
) -> SqlResult<Option<SqlError>> {
    let (schema, _) = changer.place_of(name, persistence_spec).await?;
    if !changer.is_named(&schema, &name.name).await? {
        return Ok(None);
    }
    if !skips {
        return Err(taken(&name.name));
    }
    let text = format!("relation \"{}\" already exists, skipping", name.name);
    Ok(Some(SqlError::new(SqlState::DUPLICATE_TABLE, text)))
}

async fn create_view(changer: &mut SchemaChanger<'_>, create: &CreateView) -> SqlResult<Done> {
    let tag = || "CREATE VIEW".to_owned();
    let described = describe(changer, &create.query).await?;
    check_only_reads(&described, "views must not contain")?;
    let too_many = "CREATE VIEW specifies more column names than columns";
    let columns = named(&described.columns, &create.columns, too_many)?;
    check_columns(&columns)?;
    for (_, ty) in &columns {
        usage::check_type(&mut changer.cx, *ty).await?;
    }
    let text = spelled_out(changer, &create.query.text).await?;
    let mut view = described.definition(&text);
    view.check = create.check.map(check_option);
    view.options.clone_from(&create.options);
    let provisional =
        TableDescriptor::new(TableId(0), "", &create.name.name, DescriptorKind::View(view.clone()));
    let provisional = provisional.with_columns(descriptors(&columns));
    let mut view = definition::view(changer, &provisional, view).await?;
    let provisional = Arc::new(provisional.with_view(view.clone()));
    let writable = writable(changer, &provisional).await?;
    (view.written, view.updatable) = (writable.columns, writable.refused.is_none());
    let name = &create.name.name;
    let (mut persistence_spec, mut notices) = (create.persistence, Vec::new());
    let read = |name: &ViewName| changer.cx.open.catalog.known_by_id(name.table);
    let reads_temporary = view.names.iter().filter_map(read).any(|table| table.is_temporary());
    if reads_temporary && !persistence_spec.is_temporary() {
        notices.push(notice(format!("view \"{name}\" will be a temporary view")));
        persistence_spec = PersistenceSpec::Temporary(CommitAction::PreserveRows);
    }
    let (schema, persistence) = changer.place_of(&create.name, persistence_spec).await?;
    let open = &mut *changer.cx.open;
    let Some(Object { kind, table, .. }) =
        open.catalog.object(&mut open.txn, &schema, name).await?
    else {
        let id = TableId(changer.allocate(1).await?);
        let table = TableDescriptor::new(id, &schema, name, DescriptorKind::View(view));
        let table = table.with_columns(descriptors(&columns));
        let table = TableDescriptor { persistence, ..table };
        changer.cx.open.catalog.create(&mut changer.cx.open.txn, table)?;
        return Ok((tag(), notices));
    };
    if !create.or_replace {
        return Err(taken(name));
    }
    if kind != ObjectKind::View {
        let text = format!("\"{name}\" is not a view");
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
    }
    if view.names.iter().any(|name| name.table == table) {
        let text = format!("infinite recursion detected in rules for relation \"{name}\"");
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text));
    }
    let old = changer.cx.begin_change(table).await?;
    check_replaced(&old, &columns)?;
    // Existing columns keep their defaults.
    let added = descriptors(&columns).into_iter().skip(old.columns.len());
    let table = (*old).clone().with_columns(old.columns.iter().cloned().chain(added).collect());
    changer.put_table(&old, table.with_view(view))?;
    Ok((tag(), notices))
}

/// Determines a view's updatability. Fails with 0A000 for CHECK OPTION on a read-only view.
async fn writable(changer: &mut SchemaChanger<'_>, view: &Table) -> SqlResult<Writable> {
    let writable =
        changer.cx.bind_with(&[], |environment| sql_planner::writable(view, environment)).await?;
    if let (Some(_), Some(reason)) = (view.view().and_then(|view| view.check), writable.refused) {
        let text = "WITH CHECK OPTION is supported only on automatically updatable views";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).hint(reason));
    }
    Ok(writable)
}

async fn create_materialized_view(
    changer: &mut SchemaChanger<'_>,
    create: &CreateView,
) -> SqlResult<Done> {
    let told =
        skip_existing(changer, &create.name, create.persistence, create.if_not_exists).await?;
    if let Some(told) = told {
        return Ok(("CREATE MATERIALIZED VIEW".into(), vec![told]));
    }
    let described = describe(changer, &create.query).await?;
    check_only_reads(&described, "materialized views must not use")?;
    let too_many = "too many column names were specified";
    let columns = named(&described.columns, &create.columns, too_many)?;
    let read = |name: &ViewName| changer.cx.open.catalog.known_by_id(name.table);
    if described.names.iter().filter_map(read).any(|table| table.is_temporary()) {
        let text = "materialized views must not use temporary tables or views";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    let table =
        create_plain_table(changer, &create.name, &columns, create.persistence, &create.parameters)
            .await?;
    let mut count = 0;
    if create.with_data {
        // A query that REFRESH would refuse must fail now.
        let restriction = Restriction::begin(&mut changer.cx, table.rights.own.owner).await?;
        let owner = &mut changer.as_role(Some(restriction.role()));
        count = fill(owner, &table, &create.query.text, (&[], &[])).await?;
        restriction.finish(&mut changer.cx)?;
    }
    let text = spelled_out(changer, &create.query.text).await?;
    let mut view = definition::view(changer, &table, described.definition(&text)).await?;
    view.populated = create.with_data;
    let old = changer.cx.begin_change(table.id).await?;
    changer.put_table(&old, (*old).clone().with_view(view))?;
    let tag = match create.with_data {
        true => format!("SELECT {count}"),
        false => "CREATE MATERIALIZED VIEW".into(),
    };
    Ok((tag, Vec::new()))
}

/// Makes a table with these columns.
async fn create_plain_table(
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    columns: &[Column],
    persistence_spec: PersistenceSpec,
    parameters: &[(String, String)],
) -> SqlResult<Table> {
    check_columns(columns)?;
    let (schema, _) = changer.place_of(name, persistence_spec).await?;
    let name = Name { schema: Some(schema), ..name.clone() };
    let column = |(name, ty): &Column| ColumnSpec {
        name: name.clone(),
        position: None,
        ty: *ty,
        named: None,
        collation: None,
        not_null: false,
        null: false,
        default: None,
        generated: Vec::new(),
        computed: None,
        is_virtual: false,
    };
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
    create::create_table(changer, &create).await?;
    changer.cx.stored_table(&name).await
}

/// Inserts the rows of a query. Returns how many there were.
async fn fill(
    changer: &mut SchemaChanger<'_>,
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
    sql_statement::context::fill::run(&mut changer.cx, table.id, &text, parameters).await
}

/// Gives a materialized view the rows of its query, which runs as the view's owner.
async fn make_rows(changer: &mut SchemaChanger<'_>, view: &Table) -> SqlResult<()> {
    let bind = |environment: &Environment<'_>| sql_planner::rows_of_view(view, environment);
    let restriction = Restriction::begin(&mut changer.cx, view.rights.own.owner).await?;
    let mut owner = changer.cx.as_role(Some(restriction.role()));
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
    exempt(&mut owner, Exemption::Target(view.id))
        .run(&plan, &[], &mut Collected::default())
        .await?;
    restriction.finish(&mut changer.cx)
}
