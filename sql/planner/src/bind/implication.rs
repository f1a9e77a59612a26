//! Proves that one condition implies another, for partial indexes and CHECK constraints.

use sql_catalog::CatalogView;
use sql_catalog::function::Function;
use sql_plan::{Expr, node};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType};

use super::Functions;
use super::coerce::relabelled;
use super::fold::fold_call;

/// Limit on the steps of a proof, which can be exponential in the nesting of AND and OR.
const MAX_STEPS: usize = 20_000;

/// Returns a condition over parameters under which `given` implies `wanted`: constant true if it
/// always does, constant false if no proof was found.
pub(crate) fn implies(
    given: &Expr,
    wanted: &Expr,
    functions: &'static Functions,
    catalog: &dyn CatalogView,
) -> Expr {
    let mut prover = Prover { functions, catalog, steps: 0 };
    let [given, wanted] = [given, wanted].map(|it| prover.normalized(&with_implicit_casts(it)));
    prover.prove(&given, &wanted)
}

/// Like [`implies`], for the claim that `check` is false, and not only NULL.
pub(crate) fn refutes(
    given: &Expr,
    check: &Expr,
    functions: &'static Functions,
    catalog: &dyn CatalogView,
) -> Expr {
    let prover = Prover { functions, catalog, steps: 0 };
    implies(given, &prover.opposite(&prover.normalized(check)), functions, catalog)
}

/// Returns a copy for comparisons, in which it does not show whether a cast to `text` was written.
pub(crate) fn with_implicit_casts(expr: &Expr) -> Expr {
    let mut expr = expr.clone();
    expr.change(0, &mut |part, _| {
        if let Expr::Cast { ty: SqlType::Text, explicit, .. } = part {
            *explicit = false;
        }
        true
    });
    expr
}

fn truth(value: bool) -> Expr {
    Expr::Const(Datum::Bool(value), SqlType::Bool)
}

/// Builds an OR if `decisive` is true and an AND otherwise, leaving out constants.
fn connect(decisive: bool, parts: impl IntoIterator<Item = Expr>) -> Expr {
    let mut open = Vec::new();
    for part in parts {
        match part {
            Expr::Const(value, _) if (value == Datum::Bool(true)) == decisive => {
                return truth(decisive);
            }
            Expr::Const(..) => {}
            part => open.push(part),
        }
    }
    match (open.is_empty(), decisive) {
        (true, _) => truth(!decisive),
        (false, true) => Expr::Or(open),
        (false, false) => Expr::And(open),
    }
}

struct Prover<'a> {
    functions: &'static Functions,
    catalog: &'a dyn CatalogView,
    steps: usize,
}

/// `subject operator value`, where the value reads no column.
struct Comparison<'e> {
    subject: &'e Expr,
    operator: &'static str,
    value: &'e Expr,
}

impl Prover<'_> {
    fn call(&self, function: &'static Function, args: Vec<Expr>) -> Expr {
        let call = Expr::Call { function: function.into(), args, ty: SqlType::Bool };
        fold_call(call, self.functions, self.catalog, false).unwrap_or_else(|_| truth(false))
    }

    /// Rewrites lists and boolean tests as comparisons. The result is true for the same rows.
    fn normalized(&self, condition: &Expr) -> Expr {
        const BOOL_EQUALS: u32 = 60;
        let all = |parts: &[Expr]| {
            grow_stack(|| parts.iter().map(|part| self.normalized(part)).collect())
        };
        let each = |input: &Expr, function, list: &[Expr]| -> Vec<Expr> {
            list.iter().map(|item| self.call(function, vec![input.clone(), item.clone()])).collect()
        };
        let (tested, value) = match condition {
            Expr::And(parts) => return Expr::And(all(parts)),
            Expr::Or(parts) => return Expr::Or(all(parts)),
            Expr::InList { input, list, equals } => return Expr::Or(each(input, equals, list)),
            Expr::Not(inner)
                if let Expr::InList { input, list, equals } = &**inner
                    && let Some(differs) = self.operator_like("<>", equals) =>
            {
                return Expr::And(each(input, differs, list));
            }
            Expr::Quantified { input, array, function, all } if let Some(list) = items(array) => {
                let parts = each(input, function, &list);
                return if *all { Expr::And(parts) } else { Expr::Or(parts) };
            }
            Expr::Not(inner) => (&**inner, false),
            condition => (condition, true),
        };
        let tested = match tested {
            // IS TRUE and IS FALSE.
            Expr::Coalesce(parts, _) if parts.len() == 2 && parts[1] == truth(!value) => &parts[0],
            tested => tested,
        };
        match (tested, self.functions.function(BOOL_EQUALS)) {
            (Expr::Slot(..), Some(equals)) => self.call(equals, vec![tested.clone(), truth(value)]),
            _ => condition.clone(),
        }
    }

    /// Returns a condition that is true only where a normalized one is false.
    fn opposite(&self, condition: &Expr) -> Expr {
        const OPPOSITES: [(&str, &str); 6] =
            [("=", "<>"), ("<>", "="), ("<", ">="), (">=", "<"), (">", "<="), ("<=", ">")];
        grow_stack(|| match condition {
            Expr::And(parts) => connect(true, parts.iter().map(|part| self.opposite(part))),
            Expr::Or(arms) => connect(false, arms.iter().map(|arm| self.opposite(arm))),
            Expr::Not(inner) => (**inner).clone(),
            Expr::IsNull(_) => Expr::Not(Box::new(condition.clone())),
            Expr::Call { function, args, .. } if self.comparison(condition).is_some() => {
                let found = OPPOSITES.into_iter().find(|(name, _)| {
                    self.functions.operators(name).iter().any(|it| it.function == function.oid)
                });
                let opposite = found.and_then(|(_, name)| self.operator_like(name, function));
                opposite.map_or(truth(false), |opposite| self.call(opposite, args.clone()))
            }
            _ => truth(false),
        })
    }

    fn prove(&mut self, given: &Expr, wanted: &Expr) -> Expr {
        self.steps += 1;
        if given == wanted || *wanted == truth(true) {
            return truth(true);
        }
        grow_stack(|| match (given, wanted) {
            _ if self.steps > MAX_STEPS => truth(false),
            (Expr::And(parts), _) if parts.contains(wanted) => truth(true),
            (_, Expr::And(parts)) => {
                connect(false, parts.iter().map(|part| self.prove(given, part)))
            }
            (Expr::Or(arms), _) => connect(false, arms.iter().map(|arm| self.prove(arm, wanted))),
            (Expr::And(parts), Expr::Or(arms)) => {
                let pairs = parts
                    .iter()
                    .map(|part| (part, wanted))
                    .chain(arms.iter().map(|arm| (given, arm)));
                connect(true, pairs.map(|(given, wanted)| self.prove(given, wanted)))
            }
            (Expr::And(parts), _) => {
                connect(true, parts.iter().map(|part| self.prove(part, wanted)))
            }
            (_, Expr::Or(arms)) => connect(true, arms.iter().map(|arm| self.prove(given, arm))),
            _ => self.by_comparison(given, wanted).unwrap_or_else(|| truth(false)),
        })
    }

    fn comparison<'e>(&self, condition: &'e Expr) -> Option<Comparison<'e>> {
        let Expr::Call { function, args, .. } = condition else { return None };
        if args.iter().any(|arg| arg.ty().is_geometric()) {
            return None;
        }
        let names = [("=", "="), ("<>", "<>"), ("<", ">"), ("<=", ">="), (">", "<"), (">=", "<=")];
        let (operator, reversed) = names.into_iter().find(|(name, _)| {
            self.functions.operators(name).iter().any(|operator| operator.function == function.oid)
        })?;
        match args.as_slice() {
            [subject, value] if node::Filter::is_one_time(value) => {
                Some(Comparison { subject, operator, value })
            }
            [value, subject] if node::Filter::is_one_time(value) => {
                Some(Comparison { subject, operator: reversed, value })
            }
            _ => None,
        }
    }

    fn by_comparison(&self, given: &Expr, wanted: &Expr) -> Option<Expr> {
        let known = self.comparison(given)?;
        if let Expr::Not(inner) = wanted
            && let Expr::IsNull(subject) = &**inner
        {
            let is_cast = matches!(known.subject, Expr::Cast { input, .. } if input == subject);
            return Some(truth(**subject == *known.subject || is_cast));
        }
        let needed = self.comparison(wanted).filter(|needed| needed.subject == known.subject)?;
        // How the two values must compare.
        let name = match (known.operator, needed.operator) {
            ("=", name) => name,
            ("<>", "<>") => "=",
            (">", ">" | ">=" | "<>") | (">=", ">=") => ">=",
            (">=", ">" | "<>") => ">",
            ("<", "<" | "<=" | "<>") | ("<=", "<=") => "<=",
            ("<=", "<" | "<>") => "<",
            _ => return None,
        };
        let is_integer =
            |expr: &Expr| matches!(expr.ty().form(), Form::Int2 | Form::Int4 | Form::Int8);
        let left = known.value;
        let right = needed.value;
        let is_alike = |value: &Expr| {
            value.ty().base() == known.subject.ty().base()
                || is_integer(value) && is_integer(known.subject)
        };
        let (Expr::Call { function: model, .. }, true) =
            (wanted, is_alike(left) && is_alike(right))
        else {
            return None;
        };
        // Operators of integers accept any width.
        Some(self.call(self.operator_like(name, model)?, vec![left.clone(), right.clone()]))
    }

    /// Finds an operator over the same types as `model`.
    fn operator_like(&self, name: &str, model: &Function) -> Option<&'static Function> {
        let operators = self.functions.operators(name);
        let mut functions =
            operators.iter().filter_map(|operator| self.functions.function_of(operator).ok());
        functions.find(|function| function.args == model.args)
    }
}

/// Returns the elements of a constant array or a constructor. PostgreSQL prints an IN list so.
fn items(array: &Expr) -> Option<Vec<Expr>> {
    let element = array.ty().element()?;
    match array {
        Expr::Array(list, _) if list.iter().all(|item| item.ty().element().is_none()) => {
            Some(list.clone())
        }
        Expr::Const(Datum::Array(values), _) if values.len() <= MAX_STEPS => {
            Some(values.iter().map(|value| Expr::Const(value.clone(), element)).collect())
        }
        Expr::Cast { input, .. }
            if element == SqlType::Text
                && matches!(input.ty().element(), Some(SqlType::Varchar(_))) =>
        {
            Some(items(input)?.into_iter().map(|item| relabelled(item, element)).collect())
        }
        _ => None,
    }
}
