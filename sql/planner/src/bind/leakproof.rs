//! Recognizes expressions that cannot reveal their inputs through an error or a side effect. Only
//! these may be evaluated for rows that a policy or a security-barrier view hides.

use sql_catalog::CatalogView;
use sql_catalog::descriptor::TableId;
use sql_catalog::function::{Body, Function};
use sql_plan::Expr;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, Form, SqlType};

use super::Functions;
use super::collate::KEY;

/// Built-in functions, other than comparisons, that accept every value and that indexes serve.
const TOTAL_FUNCTIONS: &str = "arraycontained arraycontains arrayoverlap jsonb_contains \
    jsonb_exists jsonb_exists_all jsonb_exists_any jsonb_object_field jsonb_object_field_text \
    lower starts_with ts_match_qv ts_match_vq upper";

/// True if evaluating the expression reveals nothing about its row but the result.
pub(crate) fn hides_values(expr: &Expr, functions: &Functions, catalog: &dyn CatalogView) -> bool {
    // Records of two types fail to compare only if their first fields are equal.
    let mut first = None;
    let mut may_mismatch = |part: &Expr| {
        let ty = part.ty().element().unwrap_or(part.ty()).underlying();
        ty.form() == Form::Record && (ty == SqlType::Record || *first.get_or_insert(ty) != ty)
    };
    is_leakproof(expr, functions, catalog)
        && (!expr.any(&mut may_mismatch) || expr.slots().is_empty())
}

/// Like [`hides_values`], but admits all comparisons of records. Not enough for hidden rows.
pub(crate) fn is_leakproof(expr: &Expr, functions: &Functions, catalog: &dyn CatalogView) -> bool {
    let is_safe_call =
        |function: &Function, args: &[Expr]| is_leakproof_call(function, args, functions, catalog);
    let mut is_safe = match expr {
        Expr::Slot(..) | Expr::Const(..) | Expr::Param(..) | Expr::Outer { .. } => return true,
        Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull(_)
        | Expr::IsDistinct { .. }
        | Expr::InList { .. }
        | Expr::Coalesce(..)
        | Expr::Row(..)
        | Expr::Checked { rule: None, .. } => true,
        Expr::Cast { input, ty: SqlType::Text, .. } => input.ty().is_text(),
        Expr::Call { function, args, .. } => is_safe_call(function, args.as_slice()),
        Expr::Quantified { function, .. } => is_safe_call(function, &[]),
        _ => false,
    };
    if !is_safe {
        return expr.slots().is_empty() && !expr.is_volatile();
    }
    grow_stack(|| {
        expr.parts(&mut |part| is_safe = is_safe && is_leakproof(part, functions, catalog));
    });
    is_safe
}

fn is_leakproof_call(
    function: &Function,
    args: &[Expr],
    functions: &Functions,
    catalog: &dyn CatalogView,
) -> bool {
    if let Body::UserFunction(ref written) = function.body {
        let group = catalog.descriptor_by_id(TableId(written.group)).ok().flatten();
        let routine = group.as_ref().and_then(|group| group.routine(function.oid));
        return routine.is_some_and(|routine| routine.options.iter().any(|it| it == "LEAKPROOF"));
    }
    match (&*function.name, args) {
        ("int4", [arg]) => arg.ty() == SqlType::Int2,
        ("int8" | "numeric", [arg]) => {
            matches!(arg.ty(), SqlType::Int2 | SqlType::Int4 | SqlType::Int8)
        }
        // A trailing escape character fails only for the texts that match up to it.
        (
            "textlike" | "texticlike" | "ascii_texticlike" | "icu_texticlike",
            [_, Expr::Const(Datum::Text(pattern), _)],
        ) => !pattern.ends_with('\\'),
        (name, _) => {
            let implements = |operator: &&str| {
                functions.operators(operator).iter().any(|known| known.function == function.oid)
            };
            name == KEY
                || ["=", "<", "<=", ">", ">=", "<>"].iter().any(implements)
                || TOTAL_FUNCTIONS.split(' ').any(|known| known == name)
        }
    }
}
