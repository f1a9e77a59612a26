//! Binds the transition and final functions of user-defined aggregates.

use std::sync::Arc;

use sql_catalog::descriptor::TableId;
use sql_catalog::function::{Body, Callable, CastContext, Function, FunctionRef};
use sql_plan::{Expr, Fold};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::collate::in_collation;
use super::{Binder, LocatedExpr, Resolver};

impl Binder<'_> {
    /// Binds a user-defined aggregate for these arguments. Returns `None` for a built-in one.
    pub(super) fn bind_user_aggregate(
        &mut self,
        function: &Function,
        args: &[Expr],
    ) -> SqlResult<Option<Arc<Fold>>> {
        let Body::UserAggregate(ref folded) = function.body else { return Ok(None) };
        self.require_call(folded.group, function.oid);
        let aggregate = (TableId(folded.group), function.oid);
        let located = |arg: &Expr| (arg.clone(), None);
        let given: Vec<LocatedExpr> = args.iter().map(located).collect();
        let (_, state) = self.fit(&function.args, folded.state, given, true, None)?;
        let start = match &folded.start {
            Some(text) => {
                let literal = Expr::Const(Datum::text(text.as_str()), SqlType::Unknown);
                self.explicit_cast(literal, state, None, None)?
            }
            None => Expr::Const(Datum::Null, state),
        };
        let slots = [state].into_iter().chain(args.iter().map(Expr::ty)).enumerate();
        let slots = slots.map(|(at, ty)| (Expr::Slot(at, ty), None)).collect();
        let step = resolve_callable(&mut self.resolver, folded.step)?;
        let step_is_strict = step.strict;
        let step = self.call_with(aggregate, &step, slots, function.variadic && step.variadic)?;
        let from = step.ty();
        let step = self.try_coerce(step, state, CastContext::Implicit, None)?.ok_or_else(|| {
            SqlError::internal(format!(
                "transition function returns {} instead of {}",
                from.name(),
                state.name()
            ))
        })?;
        let last: LocatedExpr = (Expr::Slot(0, state), None);
        let end = match folded.end {
            Some(end) => {
                let end = resolve_callable(&mut self.resolver, end)?;
                let more = args.iter().filter(|_| folded.end_takes_all);
                let more = more.map(|arg| (Expr::Const(Datum::Null, arg.ty()), None));
                let given = [last].into_iter().chain(more).collect();
                self.call_with(aggregate, &end, given, function.variadic && end.variadic)?
            }
            None => last.0,
        };
        Ok(Some(Arc::new(Fold { start, step, is_strict: step_is_strict, end })))
    }

    /// Builds a call to an already resolved function.
    fn call_with(
        &mut self,
        aggregate: (TableId, u32),
        function: &FunctionRef,
        args: Vec<LocatedExpr>,
        is_variadic: bool,
    ) -> SqlResult<Expr> {
        let (function, args, ty) = self.function_of(
            std::slice::from_ref(function),
            &function.name,
            args.into(),
            is_variadic,
            None,
        )?;
        if let Body::UserFunction(ref written) = function.body {
            self.access.writes |= written.writes;
            self.access.require_support(aggregate, written.group, function.oid);
            if let Some(inlined) = self.inline_scalar(&function, written, &args, ty) {
                return Ok(inlined);
            }
        }
        let (function, args) = in_collation(&self.resolver, function, args)?;
        Ok(Expr::Call { function, args, ty })
    }
}

fn resolve_callable(resolver: &mut Resolver<'_>, callable: Callable) -> SqlResult<FunctionRef> {
    let found = match callable.group {
        0 => resolver.functions.function(callable.oid).map(FunctionRef::from),
        group => {
            let group = resolver.catalog.descriptor_by_id(TableId(group))?;
            if let Some(group) = &group {
                resolver.depend(group);
            }
            let routine =
                group.as_ref().and_then(|group| Some(group.routine(callable.oid)?.function(group)));
            routine.transpose()?
        }
    };
    found.ok_or_else(|| SqlError::internal("aggregate support function not found"))
}
