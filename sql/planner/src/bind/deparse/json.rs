//! Deparses the SQL/JSON syntax and AT LOCAL. Only the clauses that were written are printed.

use sql_parse::phrase::Operand;
use sql_parse::sql_json::{is_filler, phrase_of, query_of};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::SqlType;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::{Enclosing, Fragment, Printer, Shape, unknown};

impl Printer<'_, '_> {
    /// Prints a call of an SQL/JSON function. `order` is the ORDER BY of a call without clauses.
    pub(super) fn json_call(
        &mut self,
        name: &str,
        args: &[FunctionArg],
        order: &str,
    ) -> SqlResult<Fragment> {
        let (mut text, mut returning, mut has_jsonb) = (String::new(), None, false);
        let parts = phrase_of(args);
        for arg in args.iter().filter(|_| parts.is_none()) {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = arg else {
                return Err(unknown(arg));
            };
            let piece = self.expr(expr)?.into_item();
            has_jsonb |= piece.ty.underlying() == SqlType::Jsonb;
            text.push_str(if text.is_empty() { "" } else { ", " });
            text.push_str(&piece.text);
        }
        let mut is_sorting = false;
        for part in parts.iter().flatten().filter(|part| !is_filler(part)) {
            if let Some(query) = query_of(part) {
                has_jsonb = self
                    .binder
                    .query(query, None)?
                    .1
                    .iter()
                    .any(|it| it.ty.underlying() == SqlType::Jsonb);
                text.push_str(self.inner(query)?.trim_start());
                continue;
            }
            is_sorting |= part.words == "ORDER BY";
            let operand = match part.operand {
                Operand::None => String::new(),
                Operand::Name(_) => quoted_identifier(&part.operand.name().unwrap_or_default()),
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
            for word in [part.words, operand.as_str()].into_iter().filter(|it| !it.is_empty()) {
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

    /// Prints IS JSON or AT LOCAL.
    pub(super) fn postfix(
        &mut self,
        whole: &ast::Expr,
        operand: &ast::Expr,
        words: &[&str],
    ) -> SqlResult<Fragment> {
        let piece = self.expr(operand)?;
        let text = format!("{} {}", self.within(&piece, Enclosing::Other), words.join(" "));
        Ok(match words {
            ["AT LOCAL"] => {
                let ty = match piece.is_open() {
                    true => self.binder.expr(whole)?.ty(),
                    false => self.binder.invoke("timezone", vec![(piece.stand, None)], None)?.ty(),
                };
                Fragment::new(format!("({text})"), ty, Shape::Call)
            }
            _ => Fragment::new(self.enclosed(text), SqlType::Bool, Shape::Test),
        })
    }
}
