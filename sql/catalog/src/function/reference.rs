//! How a plan refers to a function.

use std::borrow::Cow;
use std::fmt;
use std::hash::Hash;
use std::ops::Deref;

use sql_values::error::SqlResult;
use sql_values::loaded::{Loaded, share};
use sql_values::types::SqlType;

use super::{Body, Function};

/// The heap size of a parameter's name and types.
const PARAMETER_BYTES: usize = 160;

/// A function. A user's signature stays in memory while one of these refers to it.
#[derive(Clone)]
pub enum FunctionRef {
    /// An entry of the registry.
    BuiltIn(&'static Function),
    /// A user's function or aggregate, or a constructor of a user's range type.
    Defined(Loaded<Function>),
}

impl FunctionRef {
    /// Returns the function that `content` describes in full, and calls `make` if it is new. Fails
    /// with 54000 if the current account is full.
    pub fn define(content: impl Hash, make: impl FnOnce() -> Function) -> SqlResult<FunctionRef> {
        let sized = || {
            let function = make();
            let (texts, outputs) = match &function.body {
                Body::UserFunction(written) => {
                    (written.defaults.iter().map(String::len).sum(), written.outputs.len())
                }
                Body::UserAggregate(folded) => (folded.start.as_ref().map_or(0, String::len), 0),
                _ => (0, 0),
            };
            let parameters = 1 + function.args.len() + outputs;
            let bytes = texts + function.name.len() + PARAMETER_BYTES * parameters;
            Ok((function, bytes))
        };
        share(content, sized).map(FunctionRef::Defined)
    }

    /// Returns the registry's entry, or `None` for a function that a user has defined.
    pub fn built_in(&self) -> Option<&'static Function> {
        match self {
            FunctionRef::BuiltIn(function) => Some(*function),
            FunctionRef::Defined(_) => None,
        }
    }

    /// Returns the function with these types for its output columns.
    pub fn with_columns(&self, columns: Vec<SqlType>) -> SqlResult<FunctionRef> {
        let version = match self {
            FunctionRef::BuiltIn(_) => None,
            FunctionRef::Defined(function) => Some(function.fingerprint()),
        };
        let content = (format!("columns of {} are {columns:?}", self.oid), version);
        let make = || Function { columns: Cow::Owned(columns), ..Function::clone(self) };
        FunctionRef::define(content, make)
    }
}

impl From<&'static Function> for FunctionRef {
    fn from(function: &'static Function) -> Self {
        FunctionRef::BuiltIn(function)
    }
}

impl Deref for FunctionRef {
    type Target = Function;

    #[inline]
    fn deref(&self) -> &Function {
        match self {
            FunctionRef::BuiltIn(function) => function,
            FunctionRef::Defined(function) => function,
        }
    }
}

impl PartialEq for FunctionRef {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for FunctionRef {}

impl fmt::Debug for FunctionRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}
