//! Views, materialized views and CREATE TABLE AS.

use std::sync::Arc;

use sql_catalog::descriptor::view::{CheckOption, ViewDescriptor, ViewName};
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Object, ObjectKind, TableDescriptor, TableId, TableKind,
};
use sql_parse::{
    ColumnSpec, CommitAction, CreateTable, CreateTableAs, CreateView, DropView, Lasting, Name,
    Parsed, Refresh, Statement, ViewCheck,
};
use sql_plan::{Expr, Node, OutputColumn, node};
use sql_planner::bind::{Described, Environment, Writable};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::{Done, Run, Table, notice, quoted, taken};
use crate::work::sinks::Collected;
use crate::work::{Work, undefined};

impl Run for CreateView {
    const NAME: &str = "CREATE VIEW";
    const SHOWS_PLACES: bool = true;

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        match self.materialized {
            true => work.create_materialized_view(self).await,
            false => work.create_view(self).await,
        }
    }
}

impl Run for CreateTableAs {
    const NAME: &str = "CREATE TABLE AS";
    const SHOWS_PLACES: bool = true;

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let told = work.skip_existing(&self.name, self.lasting, self.if_not_exists).await?;
        if let Some(told) = told {
            return Ok((Self::NAME.into(), vec![told]));
        }
        let described = work.describe(&self.query).await?;
        let columns = named(&described, &self.columns, "too many column names were specified")?;
        let table = work.create_plain_table(&self.name, &columns, self.lasting).await?;
        let tag = match self.with_data {
            true => format!("SELECT {}", work.fill(&table, &self.query.text).await?),
            false => Self::NAME.into(),
        };
        Ok((tag, Vec::new()))
    }
}

impl Run for DropView {
    const NAME: &str = "DROP VIEW";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let kind = match self.materialized {
            true => ObjectKind::MaterializedView,
            false => ObjectKind::View,
        };
        work.drop_relations(&self.drop, kind).await
    }
}

impl Run for Refresh {
    const NAME: &str = "REFRESH MATERIALIZED VIEW";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        let found = work.find_table(&self.name).await?;
        let found = found.ok_or_else(|| undefined(&self.name))?;
        if found.object_kind() != ObjectKind::MaterializedView {
            let text = format!("\"{}\" is not a materialized view", found.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        }
        // Treat the view as an ordinary table while filling it.
        let old = work.begin_change(found.id).await?;
        let Some(definition) = old.view.clone() else {
            return Err(SqlError::internal("a view without a query"));
        };
        work.clear_table(&old).await?;
        if self.with_data {
            work.put_table(&old, TableDescriptor { view: None, ..(*old).clone() })?;
            work.make_rows(&old).await?;
        }
        let old = work.begin_change(found.id).await?;
        let view = Some(ViewDescriptor { populated: self.with_data, ..definition });
        work.put_table(&old, TableDescriptor { view, ..(*old).clone() })?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// A column derived from a query.
type Column = (String, SqlType);

/// Returns a query's columns, renaming the leading ones to `names`.
fn named(described: &Described, names: &[String], too_many: &str) -> SqlResult<Vec<Column>> {
    if names.len() > described.columns.len() {
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, too_many));
    }
    let column = |(at, column): (usize, &OutputColumn)| {
        let name = names.get(at).unwrap_or(&column.name).clone();
        let ty = if column.ty == SqlType::Unknown { SqlType::Text } else { column.ty };
        (name, ty)
    };
    Ok(described.columns.iter().enumerate().map(column).collect())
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

impl Work<'_> {
    /// Returns a defining query's columns and dependencies.
    async fn describe(&mut self, query: &Parsed) -> SqlResult<Described> {
        let Statement::Query(query) = &query.statement else {
            return Err(SqlError::internal("one query was expected"));
        };
        if self.acting.bound.is_some() {
            let plan =
                self.bind_with(&[], |environment| sql_planner::plan(query, environment)).await?;
            self.check_definition(&plan.needs, false).await?;
        }
        self.bind_with(&[], |environment| sql_planner::describe(query, environment)).await
    }

    /// Expands `*` in a view's query and qualifies its columns.
    async fn spelled_out(&mut self, text: &str) -> SqlResult<String> {
        let bind = |environment: &Environment<'_>| sql_planner::spelled_out(text, environment);
        self.bind_with(&[], bind).await
    }

    /// If the relation exists, returns a notice when `skips` and otherwise fails with 42P07.
    async fn skip_existing(
        &mut self,
        name: &Name,
        lasting: Lasting,
        skips: bool,
    ) -> SqlResult<Option<SqlError>> {
        let (schema, _) = self.place_of(name, lasting).await?;
        if !self.is_named(&schema, &name.name).await? {
            return Ok(None);
        }
        if !skips {
            return Err(taken(&name.name));
        }
        let text = format!("relation \"{}\" already exists, skipping", name.name);
        Ok(Some(SqlError::new(SqlState::DUPLICATE_TABLE, text)))
    }

    async fn create_view(&mut self, create: &CreateView) -> SqlResult<Done> {
        let tag = || "CREATE VIEW".to_owned();
        let described = self.describe(&create.query).await?;
        let too_many = "CREATE VIEW specifies more column names than columns";
        let columns = named(&described, &create.columns, too_many)?;
        check_columns(&columns)?;
        let text = self.spelled_out(&create.query.text).await?;
        let mut view = described.definition(&text);
        view.check = create.check.map(check_option);
        view.options.clone_from(&create.options);
        let provisional = TableDescriptor::new(TableId(0), "", &create.name.name, TableKind::View);
        let provisional = provisional.with_columns(descriptors(&columns));
        let mut view = super::definition::view(self, &provisional, view).await?;
        let provisional = Arc::new(TableDescriptor { view: Some(view.clone()), ..provisional });
        let writable = self.writable(&provisional).await?;
        (view.written, view.updatable) = (writable.columns, writable.refused.is_none());
        let name = &create.name.name;
        let (mut lasting, mut notices) = (create.lasting, Vec::new());
        let read = |name: &ViewName| self.open.catalog.known_by_id(name.table);
        let reads_temporary = view.names.iter().filter_map(read).any(|table| table.is_temporary());
        if reads_temporary && !lasting.is_temporary() {
            notices.push(notice(format!("view \"{name}\" will be a temporary view")));
            lasting = Lasting::Temporary(CommitAction::PreserveRows);
        }
        let (schema, persistence) = self.place_of(&create.name, lasting).await?;
        let open = &mut *self.open;
        let Some(Object { kind, table, .. }) =
            open.catalog.object(&mut open.txn, &schema, name).await?
        else {
            let id = TableId(self.allocate(1).await?);
            let table = TableDescriptor::new(id, &schema, name, TableKind::View);
            let table = table.with_columns(descriptors(&columns));
            let table = TableDescriptor { view: Some(view), persistence, ..table };
            self.open.catalog.create(&mut self.open.txn, table)?;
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
        let old = self.begin_change(table).await?;
        check_replaced(&old, &columns)?;
        // Existing columns keep their defaults.
        let added = descriptors(&columns).into_iter().skip(old.columns.len());
        let table = (*old).clone().with_columns(old.columns.iter().cloned().chain(added).collect());
        self.put_table(&old, TableDescriptor { view: Some(view), ..table })?;
        Ok((tag(), notices))
    }

    /// Determines a view's updatability. Fails with 0A000 for CHECK OPTION on a read-only view.
    async fn writable(&mut self, view: &Table) -> SqlResult<Writable> {
        let writable =
            self.bind_with(&[], |environment| sql_planner::writable(view, environment)).await?;
        if let (Some(_), Some(reason)) =
            (view.view.as_ref().and_then(|view| view.check), writable.refused)
        {
            let text = "WITH CHECK OPTION is supported only on automatically updatable views";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).hint(reason));
        }
        Ok(writable)
    }

    /// ALTER VIEW … SET and RESET.
    pub(super) async fn set_view_options(
        &mut self,
        id: TableId,
        said: &[(String, String)],
        is_reset: bool,
    ) -> SqlResult<()> {
        let old = self.begin_change(id).await?;
        let mut view =
            old.view.clone().ok_or_else(|| SqlError::internal("a view without a query"))?;
        let is_said = |name: &str| said.iter().any(|(known, _)| known == name);
        let (check, switches) = sql_parse::view_options(if is_reset { &[] } else { said })?;
        if is_said("check_option") {
            view.check = check.map(check_option);
        }
        view.options.retain(|(name, _)| !is_said(name));
        view.options.extend(switches);
        let table = TableDescriptor { view: Some(view), ..(*old).clone() };
        self.writable(&Arc::new(table.clone())).await?;
        self.put_table(&old, table)
    }

    async fn create_materialized_view(&mut self, create: &CreateView) -> SqlResult<Done> {
        let told = self.skip_existing(&create.name, create.lasting, create.if_not_exists).await?;
        if let Some(told) = told {
            return Ok(("CREATE MATERIALIZED VIEW".into(), vec![told]));
        }
        let described = self.describe(&create.query).await?;
        let too_many = "too many column names were specified";
        let columns = named(&described, &create.columns, too_many)?;
        let read = |name: &ViewName| self.open.catalog.known_by_id(name.table);
        if described.names.iter().filter_map(read).any(|table| table.is_temporary()) {
            let text = "materialized views must not use temporary tables or views";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        let table = self.create_plain_table(&create.name, &columns, create.lasting).await?;
        let mut count = 0;
        if create.with_data {
            count = self.fill(&table, &create.query.text).await?;
        }
        let text = self.spelled_out(&create.query.text).await?;
        let mut view = super::definition::view(self, &table, described.definition(&text)).await?;
        view.populated = create.with_data;
        let old = self.begin_change(table.id).await?;
        self.put_table(&old, TableDescriptor { view: Some(view), ..(*old).clone() })?;
        let tag = match create.with_data {
            true => format!("SELECT {count}"),
            false => "CREATE MATERIALIZED VIEW".into(),
        };
        Ok((tag, Vec::new()))
    }

    /// Makes a table with these columns.
    async fn create_plain_table(
        &mut self,
        name: &Name,
        columns: &[Column],
        lasting: Lasting,
    ) -> SqlResult<Table> {
        check_columns(columns)?;
        let (schema, _) = self.place_of(name, lasting).await?;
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
        };
        let create = CreateTable {
            name: name.clone(),
            lasting,
            if_not_exists: false,
            columns: columns.iter().map(column).collect(),
            likes: Vec::new(),
            constraints: Vec::new(),
            partition_by: None,
            partition_of: None,
            inherits: Vec::new(),
            options: Vec::new(),
        };
        self.create_table(&create).await?;
        self.stored_table(&name).await
    }

    /// Inserts the rows of a query. Returns how many there were.
    async fn fill(&mut self, table: &TableDescriptor, query: &str) -> SqlResult<u64> {
        // The query may end in a comment.
        let text = format!("insert into {} select * from ({query}\n) q", quoted(table));
        self.run_filling(table.id, &text).await
    }

    /// Gives a materialized view the rows of its query.
    async fn make_rows(&mut self, view: &Table) -> SqlResult<()> {
        let bind = |environment: &Environment<'_>| sql_planner::rows_of_view(view, environment);
        let mut rows = self.bind_with(&[], bind).await?;
        let text = format!("insert into {} default values", quoted(view));
        let mut plan = self.bind_text(&text).await?;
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
        let nothing = Node::Values(node::Values { rows: Vec::new(), types: Vec::new() });
        let rows_of_query = Box::new(std::mem::replace(&mut rows.root, nothing));
        **input = Node::Project(node::Project { input: rows_of_query, exprs });
        plan.ctes = std::mem::take(&mut rows.ctes);
        plan.tables.append(&mut rows.tables);
        plan.looks_up = plan.looks_up.max(rows.looks_up);
        // The query runs as the view's owner, and the settings that it changes are discarded.
        plan.needs = std::mem::take(&mut rows.needs);
        let owner = self.definer(view.rights.own.owner).await?;
        let (settings, mut work) = (self.open.asked.so_far(), self.as_role(Some(&owner)));
        let outer = std::mem::take(&mut work.open.constraints);
        let done = work.run(&plan, &[], &mut Collected::default()).await;
        let own = std::mem::replace(&mut work.open.constraints, outer);
        done?;
        if own.are_waiting() {
            // It would fire at the commit, with the caller's privileges.
            let text = "cannot fire deferred trigger within security-restricted operation";
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        work.open.asked.replace(settings);
        Ok(())
    }
}
