//! Constant folding during binding.

use std::sync::atomic::{AtomicBool, Ordering};

use sql_catalog::function::{Body, EvalContext, NoSession, SessionState, Volatility};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};

use super::{Functions, Resolver};

/// Values longer than this are not kept in a plan.
const MAX_CONSTANT: usize = 1024;

/// Calls above these work or memory limits are left to the executor, which can cancel them.
const MAX_WORK: u32 = 2_000;
const MAX_BYTES: usize = 64 << 10;

/// Records whether a call has a notice for the client, which a cached plan could not repeat.
#[derive(Default)]
struct NoticeDetector(AtomicBool);

impl SessionState for NoticeDetector {
    fn setting(&self, name: &str) -> Option<String> {
        NoSession.setting(name)
    }

    fn notify(&self, channel: &str, payload: &str) -> SqlResult<()> {
        NoSession.notify(channel, payload)
    }

    fn channels(&self) -> Vec<String> {
        NoSession.channels()
    }

    fn queue_usage(&self) -> f64 {
        NoSession.queue_usage()
    }

    fn notice(&self, _: SqlError) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Folds an immutable call with constant arguments. A failing call is kept, since it may never
/// be evaluated.
pub(super) fn fold_constant(
    resolver: &Resolver<'_>,
    expr: Expr,
    _position: Option<u32>,
) -> SqlResult<Expr> {
    fold_call(expr, resolver.functions, resolver.catalog, false)
}

/// Casts a text constant using the current catalog.
pub(crate) fn constant_cast(
    value: Datum,
    ty: SqlType,
    functions: &'static Functions,
    catalog: &dyn sql_catalog::CatalogView,
) -> SqlResult<Datum> {
    let interrupt = Interrupt::bounded(MAX_WORK);
    let memory = Pool::new(MAX_BYTES);
    let context = EvalContext::detached(functions, catalog, &interrupt, &memory);
    context.cast(value, SqlType::Text, ty, true)
}

/// Returns the name that a value of a `reg` type has now.
pub(crate) fn object_name(
    ty: SqlType,
    oid: u32,
    functions: &'static Functions,
    catalog: &dyn sql_catalog::CatalogView,
) -> SqlResult<String> {
    let interrupt = Interrupt::bounded(MAX_WORK);
    let memory = Pool::new(MAX_BYTES);
    EvalContext::detached(functions, catalog, &interrupt, &memory).output(ty, &Datum::Oid(oid))
}

/// Folds a constant call or cast. The optimizer knows which expressions are reachable, so it may
/// set `raise` to report errors.
pub(crate) fn fold_call(
    expr: Expr,
    functions: &'static Functions,
    catalog: &dyn sql_catalog::CatalogView,
    raise: bool,
) -> SqlResult<Expr> {
    Ok(match &expr {
        Expr::Call { function, args, ty } => {
            let mut values = Vec::with_capacity(args.len());
            for arg in args {
                let Expr::Const(value, _) = arg else { return Ok(expr) };
                values.push(value.clone());
            }
            if function.volatility != Volatility::Immutable {
                return Ok(expr);
            }
            let Body::Scalar(body) = function.body else { return Ok(expr) };
            if function.strict && values.iter().any(Datum::is_null) {
                return Ok(Expr::Const(Datum::Null, *ty));
            }
            let interrupt = Interrupt::bounded(MAX_WORK);
            let memory = Pool::new(MAX_BYTES);
            let session = &NoticeDetector::default();
            let context = EvalContext {
                session,
                ..EvalContext::detached(functions, catalog, &interrupt, &memory)
            };
            match body(&context, &values) {
                Ok(_) if session.0.load(Ordering::Relaxed) => expr,
                Ok(value) if is_small(&value) => Expr::Const(value, *ty),
                // The folding budget ran out; leave the call to the executor.
                Err(_) if context.interrupt.is_spent() => expr,
                Err(error) if error.state == SqlState::OUT_OF_MEMORY => expr,
                Err(error) if raise => return Err(error),
                _ => expr,
            }
        }
        Expr::Cast { input, ty, explicit } => match &**input {
            // Fold only modifiers, because I/O conversions may depend on settings.
            Expr::Const(Datum::Null, _) => Expr::Const(Datum::Null, *ty),
            Expr::Const(value, from) if from.base() == ty.base() => {
                match value.clone().apply_modifier(*ty, *explicit) {
                    Ok(value) => Expr::Const(value, *ty),
                    Err(error) if raise => return Err(error),
                    Err(_) => expr,
                }
            }
            Expr::Const(value @ Datum::Text(_), from)
                if is_string(*from) && is_string(*ty) && !matches!(from, SqlType::Char(_)) =>
            {
                match value.clone().apply_modifier(*ty, *explicit) {
                    Ok(value) => Expr::Const(value, *ty),
                    Err(error) if raise => return Err(error),
                    Err(_) => expr,
                }
            }
            _ => expr,
        },
        _ => expr,
    })
}

fn is_string(ty: SqlType) -> bool {
    matches!(ty, SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) | SqlType::Unknown)
}

fn is_small(value: &Datum) -> bool {
    match value {
        Datum::Text(text) => text.len() <= MAX_CONSTANT,
        Datum::Bytea(bytes) => bytes.len() <= MAX_CONSTANT,
        Datum::Packed(_, bytes) => bytes.len() <= MAX_CONSTANT,
        Datum::Numeric(number) => number.digits.len() <= MAX_CONSTANT,
        Datum::Array(values) => values.len() <= MAX_CONSTANT && values.iter().all(is_small),
        Datum::Record(values) => values.len() <= MAX_CONSTANT && values.iter().all(is_small),
        _ => true,
    }
}
