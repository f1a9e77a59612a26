//! DROP OPERATOR. Only built-in operators exist.

use sql_catalog::function::ParamType;
use sql_parse::DropOperator;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::change::{Done, Run};
use crate::errors::notice;
use crate::lookup;

impl Run for DropOperator {
    const NAME: &str = "DROP OPERATOR";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut sides = Vec::with_capacity(2);
        for side in &self.sides {
            sides.push(match side {
                Some(spec) => Some(lookup::parameter_type(cx, spec).await?),
                None => None,
            });
        }
        let mut known = sql_functions::registry().operators(&self.name).into_iter();
        let is_there = known.any(|operator| sides == [operator.left, Some(operator.right)]);
        let names = |between: &str| {
            let name = |side: &Option<ParamType>| side.map_or("NONE".to_owned(), ParamType::name);
            sides.iter().map(name).collect::<Vec<_>>().join(between)
        };
        if is_there {
            let text = format!(
                "cannot drop operator {}({}) because it is required by the database system",
                self.name,
                names(",")
            );
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
        }
        if self.if_exists {
            let text = format!("operator {} does not exist, skipping", self.name);
            return Ok((Self::NAME.into(), vec![notice(text)]));
        }
        let text = match sides[0] {
            Some(_) => names(&format!(" {} ", self.name)),
            None => format!("{} {}", self.name, sides[1].map_or(String::new(), ParamType::name)),
        };
        let text = format!("operator does not exist: {text}");
        Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text))
    }
}
