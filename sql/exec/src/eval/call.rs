//! Function calls and text output.

use sql_catalog::function::{Body, Function};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::heap_bytes;
use sql_values::types::{Datum, SqlType};

use super::{Evaluator, Value};
use crate::context::ExecContext;

/// Formats a value as text.
pub(crate) fn output(ctx: &ExecContext<'_>, value: &Datum, ty: SqlType) -> SqlResult<String> {
    ctx.eval.output(ty, value)
}

/// Numerics with more digits are charged to the pool. Charging after allocation is safe because
/// they have at most tens of thousands.
const LONG_NUMBER: usize = 512;

/// Returns the size of a variable-length argument, as an estimate of a function's work.
fn long_bytes(value: &Datum) -> usize {
    match value {
        Datum::Text(text) => text.len(),
        Datum::Bytea(bytes) => bytes.len(),
        Datum::Packed(_, bytes) => bytes.len(),
        Datum::Array(items) => size_of_val::<[Datum]>(items),
        Datum::Record(items) => size_of_val::<[Datum]>(items),
        _ => 0,
    }
}

impl Evaluator<'_> {
    /// Evaluates a call, then releases the scratch memory of its arguments.
    pub(super) fn call<'e>(
        &self,
        function: &Function,
        args: &'e [Expr],
        row: &[Datum],
    ) -> Value<'e> {
        let memory = self.ctx.eval.memory;
        let before = memory.scratch();
        // Avoid heap allocation for the common cases of one or two arguments.
        let (with_args, value) = match args {
            [before @ .., Expr::Elements(array)] => {
                let mut args = self.all(before, row)?;
                match self.eval(array, row)? {
                    Datum::Array(elements) => {
                        self.ctx.eval.reserve_elements(elements.len())?;
                        args.extend_from_slice(&elements);
                        (memory.scratch(), self.apply(function, &args)?)
                    }
                    // Only format() treats a NULL variadic array as empty.
                    _ if function.name != "format" => (memory.scratch(), Datum::Null),
                    _ => (memory.scratch(), self.apply(function, &args)?),
                }
            }
            [only] => {
                let args = [self.eval(only, row)?];
                (memory.scratch(), self.apply(function, &args)?)
            }
            [left, right] => {
                let args = [self.eval(left, row)?, self.eval(right, row)?];
                (memory.scratch(), self.apply(function, &args)?)
            }
            _ => {
                let args = self.all(args, row)?;
                (memory.scratch(), self.apply(function, &args)?)
            }
        };
        let made = memory.scratch() - with_args;
        memory.set_scratch(before + made);
        Ok(value)
    }

    /// Calls a function with values.
    pub(super) fn apply(&self, function: &Function, args: &[Datum]) -> SqlResult<Datum> {
        if function.strict && args.iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }
        match function.body {
            Body::Scalar(body) => {
                let bytes: usize = args.iter().map(long_bytes).sum();
                self.ctx.eval.interrupt.spend_bytes(bytes)?;
                let value = body(&self.ctx.eval, args)?;
                if let Datum::Numeric(number) = &value
                    && number.digits.len() > LONG_NUMBER
                {
                    self.ctx.eval.reserve(heap_bytes(&value))?;
                }
                // Elements can share their memory, as after `array_fill`, but whatever compares or
                // encodes the array visits each of them.
                if let Datum::Array(_) = &value {
                    self.ctx.eval.memory.check_value(heap_bytes(&value))?;
                }
                Ok(value)
            }
            _ => Err(SqlError::internal(format!("{} is not a scalar function", function.name))),
        }
    }
}
