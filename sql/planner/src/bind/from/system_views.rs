//! Functions in FROM that read a system view.

use sql_catalog::CatalogPreload;
use sql_catalog::resolve::CORE;
use sql_catalog::system::{PUBLIC, PostgresVersion};
use sql_parse::syntax::Argument;
use sql_plan::{Expr, Node, node};
use sql_values::error::SqlResult;
use sql_values::extension::Extension;

use crate::bind::Binder;
use crate::bind::home::{STATEMENTS as NAME, home_of_statements};
use crate::bind::join::Source;
use crate::bind::level::{Clause, Level};
use crate::bind::scope::{Item, Scope};
use crate::bind::table::scan;
use crate::bind::udf::Callee;

/// The functions without arguments, each with its view and the column that only the view has.
const VIEWS: [(&str, &str, &str); 8] = [
    ("pg_available_extension_versions", "pg_available_extension_versions", "installed"),
    ("pg_available_extensions", "pg_available_extensions", "installed_version"),
    ("pg_cursor", "pg_cursors", ""),
    ("pg_lock_status", "pg_locks", ""),
    ("pg_prepared_statement", "pg_prepared_statements", ""),
    ("pg_show_all_settings", "pg_settings", ""),
    ("pg_timezone_abbrevs", "pg_timezone_abbrevs", ""),
    ("pg_timezone_names", "pg_timezone_names", ""),
];

impl Binder<'_> {
    /// Binds the call. Returns `None` for any other function, including a user's that hides it.
    pub(super) fn bind_system_view_call(
        &mut self,
        callee: &Callee,
        args: &[Argument],
        position: Option<u32>,
    ) -> SqlResult<Option<Source>> {
        let (name, omitted) = match (VIEWS.iter().find(|known| known.0 == callee.name), args) {
            (None, [_]) if callee.name == NAME => (NAME, ""),
            (Some((_, view, omitted)), []) => (*view, *omitted),
            _ => return Ok(None),
        };
        // Dumps qualify the function with the schema of its extension.
        let is_at_home = || {
            name == NAME
                && (callee.schema.as_deref() == Some(PUBLIC)
                    || callee.schema == self.resolver.catalog.home(Extension::StatStatements))
        };
        if callee.is_elsewhere() && !is_at_home() || self.has_leading_rival(callee) {
            return Ok(None);
        }
        if name == NAME
            && self.mode.shows_homes
            && let Some(home) = home_of_statements(&self.resolver)
        {
            self.origin.record_schema(position, &home);
        } else if name == NAME && callee.schema.is_some() {
            // A stored definition must outlive a move of the extension, and a new function of that name.
            self.origin.record_schema(position, CORE);
        }
        // A stored definition does not record these columns, so it always has those of version 15.
        let version = match self.origin.view.is_some() || self.origin.recorder.is_some() {
            true => PostgresVersion::V15,
            false => self.resolver.catalog.postgres_version(),
        };
        let Some(view) = version.table("pg_catalog", name) else { return Ok(None) };
        self.resolver.depend_on_table(&view);
        self.resolver.look_up(CatalogPreload::of_table(&view));
        let mut scope = Scope::default();
        let columns = view.columns.iter().map(|it| {
            let source = it.hidden.then_some((view.id, it.id));
            (it.name.clone(), it.ty, source, it.hidden || it.name == omitted)
        });
        scope.add(Item::derived(callee.name.clone()), columns);
        if args.is_empty() {
            return Ok(Some(Source { node: scan(&view, None), scope, lateral: false }));
        }

        let level = Level::new(Scope::default(), Clause::Function);
        let given = self.within(level, |binder| binder.arguments_of(callee, args, position))?.0;
        let [(argument, place)] = given.args.as_slice() else { return Ok(None) };
        if given.names.iter().any(|name| name != "showtext") {
            return Ok(None);
        }
        let shows_text = self.boolean(argument.clone(), NAME, *place)?;

        let exprs = view.columns.iter().enumerate().map(|(slot, column)| {
            let value = Expr::Slot(slot, column.ty);
            let ty = column.ty;
            match column.name.as_str() {
                "query" | "sample_plan" => {
                    Expr::Case { branches: vec![(shows_text.clone(), value)], otherwise: None, ty }
                }
                _ => value,
            }
        });
        let exprs = exprs.collect();
        // The function is strict.
        let predicate = Expr::Not(Box::new(Expr::IsNull(Box::new(shows_text))));
        let rows = Node::Filter(node::Filter { input: Box::new(scan(&view, None)), predicate });
        let node = Node::Project(node::Project { input: Box::new(rows), exprs });
        Ok(Some(Source { node, scope, lateral: false }))
    }
}
