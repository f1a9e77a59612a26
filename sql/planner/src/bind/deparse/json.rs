//! Deparses the SQL/JSON functions. Only the clauses that were written are printed.

use sql_parse::syntax::{Argument, Operand};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::SqlType;

use super::{Fragment, Printer, Shape, unknown};

impl Printer<'_, '_> {
    /// Prints a call of an SQL/JSON function. `order` is the ORDER BY of a call without clauses.
    pub(super) fn json_call(
        &mut self,
        name: &str,
        args: &[Argument],
        order: &str,
    ) -> SqlResult<Fragment> {
        let mut text = String::new();
        let mut returning = None;
        let mut has_jsonb = false;
        let parts = if let [Argument::Clauses(parts)] = args { Some(parts) } else { None };
        for arg in args.iter().filter(|_| parts.is_none()) {
            let Argument::Value(expr) = arg else {
                return Err(unknown("this argument"));
            };
            let piece = self.expr(expr)?.into_item();
            has_jsonb |= piece.ty.underlying() == SqlType::Jsonb;
            text.push_str(if text.is_empty() { "" } else { ", " });
            text.push_str(&piece.text);
        }
        let mut is_sorting = false;
        for part in parts.into_iter().flatten() {
            is_sorting |= part.words == "ORDER BY";
            let operand = match &part.operand {
                Operand::None => String::new(),
                Operand::Name(name) => quoted_identifier(name),
                Operand::Query(query) => {
                    let (_, columns) = self.binder.query(query, None)?;
                    has_jsonb = columns.iter().any(|it| it.ty.underlying() == SqlType::Jsonb);
                    text.push_str(self.inner(query)?.trim_start());
                    continue;
                }
                Operand::Type(ty) => {
                    let ty = self.binder.type_of(ty)?;
                    returning = Some(ty);
                    self.type_name(ty)?
                }
                Operand::Expr(expr) => {
                    let piece = self.expr(expr)?.into_item();
                    has_jsonb |= piece.ty.underlying() == SqlType::Jsonb && !is_sorting;
                    piece.text
                }
            };
            for word in
                [part.words.as_str(), operand.as_str()].into_iter().filter(|it| !it.is_empty())
            {
                let is_joined = text.is_empty() || text.ends_with('(') || matches!(word, "," | ")");
                text.push_str(if is_joined { "" } else { " " });
                text.push_str(word);
            }
        }
        let ty = returning.unwrap_or(match name {
            "json_exists" => SqlType::Bool,
            "json_value" | "json_serialize" => SqlType::Text,
            "json" | "json_scalar" => SqlType::Json,
            _ if has_jsonb || name == "json_query" => SqlType::Jsonb,
            _ => SqlType::Json,
        });
        text.push_str(order);
        // A clause keeps a user's function of the same name from taking the printed call.
        if parts.is_none() && name != "json_scalar" {
            text.push_str(if text.is_empty() { "" } else { " " });
            text.push_str(&match name {
                "json_exists" => "FALSE ON ERROR".to_owned(),
                _ => format!("RETURNING {}", ty.name()),
            });
        }
        Ok(Fragment::new(format!("{}({text})", name.to_uppercase()), ty, Shape::Call))
    }
}
