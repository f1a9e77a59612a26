//! Translates calls of the fast-path protocol, which large object clients use, to queries.

use sql_catalog::function::{Body, ParamType};
use sql_values::error::{SqlError, SqlResult, SqlState};

/// Returns the query that calls a built-in scalar function, and the type OIDs of its parameters.
pub fn fast_path_query(oid: u32, arguments: usize) -> SqlResult<(String, Vec<u32>)> {
    let function = sql_functions::registry().function(oid);
    let function = function.filter(|it| matches!(it.body, Body::Scalar(_) | Body::Request(_)));
    let unsupported = || {
        SqlError::unsupported(format!("a fast-path call of the function with OID {oid}"))
            .detail("Only built-in scalar functions with fixed argument types can be called.")
    };
    let function = function.ok_or_else(unsupported)?;
    let types = function.args.iter().map(|arg| match arg {
        ParamType::Exact(ty) => Ok(ty.oid()),
        _ => Err(unsupported()),
    });
    let types = types.collect::<SqlResult<Vec<u32>>>()?;
    if types.len() != arguments {
        let text = format!("{} takes {} arguments, not {arguments}", function.name, types.len());
        return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, text));
    }
    let parameters: Vec<String> = (1..=arguments).map(|number| format!("${number}")).collect();
    Ok((format!("SELECT pg_catalog.\"{}\"({})", function.name, parameters.join(", ")), types))
}
