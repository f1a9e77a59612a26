//! Authorizes `meridian_table_ranges`. Its result shows key values, so the plan gets the same
//! requirements as a query of the key columns.

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::rights::Privileges;
use sql_parse::Name;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::policy::ProtectedTable;
use super::{Binder, fold};

impl Binder<'_> {
    /// Returns the executor's arguments: the table's OID, and whether its keys may be shown.
    pub(super) fn table_ranges_arguments(&mut self, args: &[Expr]) -> SqlResult<Vec<Expr>> {
        // A stored definition would record neither the table nor its columns.
        if self.origin.recorder.is_some()
            || self.origin.view.is_some()
            || self.levels.is_in_stored_clause()
        {
            return Err(SqlError::unsupported("meridian_table_ranges in a stored definition"));
        }
        let [Expr::Const(text @ Datum::Text(_), _)] = args else {
            return Err(SqlError::unsupported("meridian_table_ranges without a string literal"));
        };
        self.resolver.look_up(CatalogPreload::Objects);
        let (functions, catalog) = (self.resolver.functions, self.resolver.catalog);
        let found = match fold::constant_cast(text.clone(), SqlType::RegClass, functions, catalog)?
        {
            Datum::Oid(oid) => catalog.table_by_id(TableId(oid))?,
            _ => None,
        };
        let Some(found) = found.filter(|table| table.is_stored()) else {
            let text = "meridian_table_ranges needs a table or a materialized view";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        };
        let (schema, name) = (Some(found.schema.clone()), found.name.clone());
        let table = self.table(&Name { database: None, schema, name, position: None })?;
        self.require_on(&table, Privileges::SELECT);
        for (id, _) in table.primary().into_iter().flat_map(|index| &index.key) {
            if table.position(*id).is_some_and(|at| !table.columns[at].hidden) {
                self.require_column(Some((table.id, *id)));
            }
        }
        let shows_keys = ProtectedTable::of(self, &table, None, false).is_none();
        Ok(vec![
            Expr::Const(Datum::Oid(table.id.0), SqlType::Oid),
            Expr::Const(Datum::Bool(shows_keys), SqlType::Bool),
        ])
    }
}
