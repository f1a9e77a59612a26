//! The database's collation, which no type carries (LOCALE-1), and the collation "C" of `name`.
//!
//! Where the two agree, as in a database without a locale, nothing here changes an expression.

use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{Expr, SortKey};
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::grow_stack;
use sql_values::types::pattern::of_fields;
use sql_values::types::{C_COLLATION, CollationDef, DEFAULT_COLLATION, Datum, Derivation, SqlType};

use super::Resolver;
use super::comparable::{constant, internal_function};

impl Resolver<'_> {
    /// Takes the locale from a table, because some stored expressions are bound without a catalog.
    pub(super) fn adopt_locale(&mut self, table: &TableDescriptor) {
        if table.locale.is_set() {
            self.locale.clone_from(&table.locale);
        }
    }

    /// True if operands of these types, with their common `derivation`, have the database's collation.
    pub(super) fn has_default_collation(
        &self,
        derivation: Option<Derivation>,
        mut types: impl Iterator<Item = SqlType>,
    ) -> bool {
        match derivation {
            Some(known) => known.collation().is_some_and(|it| it.def.oid == DEFAULT_COLLATION),
            None => !types.any(|ty| ty.collation_oid() == C_COLLATION),
        }
    }

    /// Returns the collation of a string of type `to` that is made from one of type `from`, if that
    /// is "C" because `from` is `name`, and the database has another.
    pub(super) fn collation_from_name(
        &self,
        from: SqlType,
        to: SqlType,
    ) -> SqlResult<Option<Derivation>> {
        if !self.locale.is_set()
            || from.collation_oid() != C_COLLATION
            || to.collation_oid() != DEFAULT_COLLATION
        {
            return Ok(None);
        }
        let def = CollationDef::of_oid(C_COLLATION);
        let def = def.ok_or_else(|| SqlError::internal("no collation \"C\""))?;
        Ok(Some(Derivation::Implicit(def.clone().kept()?.handle())))
    }

    /// Returns the collation of a call's result: that of its written arguments, or else one that
    /// the coerced `args` have from `name`.
    pub(super) fn result_collation(
        &self,
        written: Option<Derivation>,
        args: &[Expr],
        result: SqlType,
    ) -> SqlResult<Option<Derivation>> {
        let mut found = written;
        for arg in args.iter().filter(|_| self.locale.is_set()) {
            if found.is_none() {
                found = self.collation_from_name(arg.ty(), result)?;
            }
        }
        Ok(found)
    }

    /// Returns the pattern that orders an expression. A row's value lacks the COLLATE clauses that
    /// the optimizer drops.
    fn written_pattern(&self, expr: &Expr) -> Datum {
        match expr {
            Expr::Row(parts, _) => {
                grow_stack(|| of_fields(parts.iter().map(|part| self.written_pattern(part))))
            }
            expr => self.locale.pattern(expr.ty()),
        }
    }

    /// Makes a sort key follow the database's collation, unless it has another.
    /// `source` is the expression that computes the key's slot, if it has one.
    pub(super) fn in_database_order(
        &self,
        key: SortKey,
        source: Option<&Expr>,
    ) -> SqlResult<SortKey> {
        let ty = key.expr.ty();
        if key.ordered_as.is_some() || !self.locale.affects(ty) {
            return Ok(key);
        }
        if let ordered_as @ Some(_) = self.locale.reordered(ty) {
            return Ok(SortKey { ordered_as, ..key });
        }
        // The normalized value must not take the collations of a row type's fields again.
        let ty = match (ty.element(), ty.underlying()) {
            (Some(element), _) if element.underlying() != SqlType::Jsonb => {
                SqlType::Record.array().unwrap_or(ty)
            }
            (None, SqlType::Composite(_)) => SqlType::Record,
            _ => ty.base(),
        };
        let pattern = constant(self.written_pattern(source.unwrap_or(&key.expr)));
        if matches!(pattern, Expr::Const(Datum::Null, _)) {
            return Ok(key);
        }
        let function = internal_function(self, "comparable_form")?.into();
        Ok(SortKey { expr: Expr::Call { function, args: vec![key.expr, pattern], ty }, ..key })
    }
}
