//! Hashed evaluation of `IN (list)`, `= ANY (array)` and `<> ALL (array)`.

use sql_catalog::function::Function;
use sql_plan::Expr;
use sql_values::types::{Datum, SqlType};

use super::{Evaluator, Stop};
use crate::keys::KeyTable;
use crate::lookup_cache::{FEW_SEARCHES, ValueSet, hash_alike, is_invariant};

/// Shorter lists are searched linearly.
const MIN_HASHED: usize = 9;

impl Evaluator<'_> {
    /// Evaluates an [`Expr::InList`] or [`Expr::Quantified`] by a hash table, if it has one.
    pub(super) fn hashed<'e>(
        &self,
        expr: &'e Expr,
        row: &[Datum],
    ) -> Result<Option<Datum>, Stop<'e>> {
        let Some(sets) = self.sets else { return Ok(None) };
        let (input, set, negated) = match expr {
            Expr::InList { input, list, .. } if list.len() >= MIN_HASHED => {
                (input, sets.get(expr, FEW_SEARCHES, || self.list_set(input.ty(), list)), false)
            }
            Expr::Quantified { input, array, function, all } => (
                input,
                sets.get(expr, FEW_SEARCHES, || self.array_set(input.ty(), array, function, *all)),
                *all,
            ),
            _ => return Ok(None),
        };
        let Some(set) = set else { return Ok(None) };
        Ok(Some(match self.eval(input, row)? {
            Datum::Null => Datum::Null,
            value => match set.values.find(&[value]) {
                None if set.has_null => Datum::Null,
                found => Datum::Bool(found.is_some() != negated),
            },
        }))
    }

    /// An item that fails is left to the linear search, which may never reach it.
    fn list_set(&self, ty: SqlType, list: &[Expr]) -> Option<ValueSet> {
        if !list.iter().all(|item| is_invariant(item) && hash_alike(ty, item.ty())) {
            return None;
        }
        self.value_set(ty, &self.all(list, &[]).ok()?)
    }

    fn array_set(&self, ty: SqlType, array: &Expr, test: &Function, all: bool) -> Option<ValueSet> {
        let operators = self.ctx.eval.functions.operators(if all { "<>" } else { "=" });
        let is_membership =
            operators.iter().any(|it| it.function == test.oid && !it.is_geometric());
        if !is_membership || !hash_alike(ty, array.ty().element()?) || !is_invariant(array) {
            return None;
        }
        match self.eval(array, &[]).ok()? {
            Datum::Array(values) if values.len() >= MIN_HASHED => self.value_set(ty, &values),
            _ => None,
        }
    }

    fn value_set(&self, ty: SqlType, values: &[Datum]) -> Option<ValueSet> {
        let memory = self.ctx.eval.memory;
        let mut set = ValueSet {
            values: KeyTable::new(vec![ty.base()]),
            has_null: values.iter().any(Datum::is_null),
            held: memory.reserve(),
        };
        for value in values.iter().filter(|value| !value.is_null()) {
            set.values.insert(vec![value.clone()], &mut set.held).ok()?;
        }
        Some(set)
    }
}
