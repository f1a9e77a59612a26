//! Binds the definitions that a descriptor stores.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::Site;
use sql_catalog::function::ParamType;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::bind::{self, BoundDefinition, ConstantMode, Usage};

/// Binds a text for its place in a descriptor. An error's position is in that text.
pub fn bind_at(
    table: &Descriptor,
    site: Site,
    text: &str,
    reading: &ConstantMode,
    env: &bind::Environment<'_>,
) -> SqlResult<BoundDefinition> {
    let over = || table.user_type().map_or(SqlType::Unknown, |ty| ty.ty().underlying());
    let relation = || table.relation().ok_or_else(|| SqlError::internal("expected a relation"));
    let view;
    let usage = match site {
        Site::Policy(at, clause) => {
            let condition = relation()?.row_security.policies[at].condition(clause);
            let condition = condition.ok_or_else(|| SqlError::internal("no policy condition"))?;
            view = bind::condition_as_view(condition, None);
            Usage::View(&view)
        }
        Site::Body(at) => {
            return bind::bind_body(
                table.routine_name(),
                &table.routines()[at],
                reading,
                None,
                env,
            );
        }
        Site::Default(at) => Usage::Default(table.columns()[at].ty),
        Site::Generated(at) => Usage::Generated(relation()?, table.columns()[at].ty),
        Site::Check(_) | Site::RowFilter(_) => Usage::Check(relation()?),
        Site::Trigger(_) => Usage::Trigger(relation()?),
        Site::PartitionKey(_) => Usage::Index(relation()?),
        Site::Statistics(_) => {
            let described =
                table.statistics_object().map(|(_, it)| env.catalog.table_by_id(it.table));
            view =
                described.transpose()?.flatten().ok_or_else(|| SqlError::internal("no table"))?;
            Usage::Index(&view)
        }
        Site::View => Usage::View(relation()?),
        Site::DomainDefault => Usage::Default(over()),
        Site::DomainCheck(_) => Usage::Domain(over()),
        Site::Argument(at, nth) => match table.routines()[at].parameters[nth].ty {
            ParamType::Exact(ty) => Usage::Default(ty),
            _ => Usage::Default(SqlType::Unknown),
        },
    };
    bind::bind_definition(text, usage, reading, env)
}
