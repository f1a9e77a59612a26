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
use super::system_column::key_in;
use super::{Binder, fold};

impl Binder<'_> {
    /// Returns the executor's arguments: the table's OID, and then for each table that stores its
    /// rows the OID and whether predicates may show its keys.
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
        let functions = self.resolver.functions;
        let catalog = self.resolver.catalog;
        let found = match fold::constant_cast(text.clone(), SqlType::RegClass, functions, catalog)?
        {
            Datum::Oid(oid) => catalog.table_by_id(TableId(oid))?,
            _ => None,
        };
        let Some(found) = found.filter(|table| table.is_stored()) else {
            let text = "meridian_table_ranges needs a table or a materialized view";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
        };
        // Through a bare name, a cached plan notices another table of that name on the search path.
        let is_visible = catalog.table(None, &found.name)?.is_some_and(|it| it.id == found.id);
        let schema = (!is_visible).then(|| found.schema.clone());
        let name = found.name.clone();
        let table = self.table(&Name { database: None, schema, name, position: None })?;
        self.require_on(&table, Privileges::SELECT);
        let family = self.expand_hierarchy(&table)?;
        let shows_keys = ProtectedTable::of(self, &table, None, family.is_some()).is_none();
        let leaves = family.map_or_else(|| vec![table.clone()], |family| family.leaves());
        let keys: Vec<_> = leaves.iter().map(|leaf| key_in(leaf, &table)).collect();
        // A hidden key is compared through `ctid`, which exists only if all keys are alike.
        let has_ctid = keys.iter().all(|key| *key == keys[0]);
        let oid = |id: TableId| Expr::Const(Datum::Oid(id.0), SqlType::Oid);
        let mut args = vec![oid(table.id)];
        for (leaf, key) in leaves.iter().zip(&keys) {
            let key = key
                .as_ref()
                .filter(|key| has_ctid || key.iter().all(|at| !table.columns[*at].hidden));
            for at in key.into_iter().flatten() {
                self.require_column(Some((table.id, table.columns[*at].id)));
            }
            let divides = Datum::Bool(shows_keys && key.is_some());
            args.extend([oid(leaf.id), Expr::Const(divides, SqlType::Bool)]);
        }
        Ok(args)
    }
}
