//! Stack safety tests for maximally deep plans.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::borrow::Cow;

use sql_catalog::function::{Body, Function, ParamType, Volatility};
use sql_plan::{Expr, Node, node};
use sql_values::stack::{Tree, grow_stack};
use sql_values::types::{Datum, SqlType};

/// Runs on a thread with a small stack.
fn on_small_stack(run: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(256 << 10);
        thread.spawn_scoped(scope, run).unwrap().join().unwrap();
    });
}

/// The depth of the longest operator chain within the deepest nesting.
const DEEPEST: usize = 40_000;

static SUM: Function = Function {
    oid: 177,
    name: Cow::Borrowed("int4pl"),
    args: Cow::Borrowed(&[]),
    variadic: false,
    result: ParamType::Exact(SqlType::Int4),
    columns: Cow::Borrowed(&[]),
    with_values: false,
    with_type: false,
    strict: true,
    volatility: Volatility::Immutable,
    body: Body::Scalar(|_, _| Ok(Datum::Null)),
    kernel: None,
};

/// STACK-3: `grow_stack` provides enough stack to clone, compare and drop the deepest trees.
#[test]
fn deepest_plans_do_not_overflow_the_stack() {
    let one = || Expr::Const(Datum::Int4(1), SqlType::Int4);
    let nothing = || Node::Values(node::Values { rows: Vec::new(), types: Vec::new() });
    on_small_stack(|| {
        let sum = (0..DEEPEST).fold(one(), |left, _| Expr::Call {
            function: (&SUM).into(),
            args: vec![left, one()],
            ty: SqlType::Int4,
        });
        let sum = Tree::new(sum);
        let other = sum.clone();
        grow_stack(|| assert_eq!(*sum, *other));
    });
    on_small_stack(|| {
        let stack = (0..DEEPEST / 2).fold(nothing(), |node, _| {
            Node::SetOp(node::SetOp {
                left: Box::new(node),
                right: Box::new(nothing()),
                except: true,
                all: false,
            })
        });
        let stack = Tree::new(stack);
        let other = stack.clone();
        grow_stack(|| assert_eq!(*stack, *other));
    });
}
