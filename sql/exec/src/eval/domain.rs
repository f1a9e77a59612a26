//! Domain constraint checks.

use sql_plan::DomainConstraints;
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Identity};

use super::{Evaluator, truth};

fn about(domain: &Identity, constraint: Option<&str>) -> ErrorObject {
    ErrorObject {
        schema: Some(domain.schema.to_string()),
        datatype: Some(domain.name.to_string()),
        constraint: constraint.map(str::to_owned),
        ..ErrorObject::default()
    }
}

impl Evaluator<'_> {
    /// Fails with SQLSTATE 23502 or 23514 if `value` violates `rule`.
    pub(super) fn demand(&self, rule: &DomainConstraints, value: &Datum) -> SqlResult<()> {
        match (rule, value) {
            (DomainConstraints::Domain { identity, not_null, checks, within }, value) => {
                let name = &identity.name;
                if *not_null && value.is_null() {
                    let text = format!("domain {name} does not allow null values");
                    return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, text)
                        .about(about(identity, None)));
                }
                for (check, condition) in checks {
                    let holds = self.value(condition, std::slice::from_ref(value))?;
                    if truth(&holds)? == Some(false) {
                        let text = format!(
                            "value for domain {name} violates check constraint \"{check}\""
                        );
                        return Err(SqlError::new(SqlState::CHECK_VIOLATION, text)
                            .about(about(identity, Some(check))));
                    }
                }
                within.as_ref().map_or(Ok(()), |rule| self.demand(rule, value))
            }
            (DomainConstraints::Elements(rule), Datum::Array(values)) => {
                self.ctx.eval.interrupt.spend(values.len() as u32 / 16)?;
                values.iter().try_for_each(|value| self.demand(rule, value))
            }
            (DomainConstraints::Bounds(rule), Datum::Range(range)) => {
                let bounds = range.bounds.iter().flat_map(|(lower, upper)| [lower, upper]);
                bounds.flat_map(|bound| &bound.value).try_for_each(|value| self.demand(rule, value))
            }
            (DomainConstraints::Fields(rules), Datum::Record(values)) => {
                let fields = rules.iter().zip(values.iter());
                fields
                    .filter_map(|(rule, value)| Some((rule.as_ref()?, value)))
                    .try_for_each(|(rule, value)| self.demand(rule, value))
            }
            _ => Ok(()),
        }
    }
}
