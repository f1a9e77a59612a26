//! Runs instructions for as long as none has to wait.
//!
//! It runs the jumps, and the common statements whose expressions are simple and checked
//! (BINDINGS-2). It stops before any other instruction, without having begun it.

use sql_exec::scalar::{self, Scalars};
use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::types::{Datum, SqlType};

use super::state::{State, loop_bound, subscript};
use super::variables::is_flat;
use crate::plpgsql_code::bindings::{Addition, Append, Bindings, Bound, is_same};
use crate::plpgsql_code::program::{
    Declaration, DeclaredType, Label, Op, Part, Program, Source, Target, Variable,
};

/// Instructions in one unit of work.
const UNIT_OPS: u32 = 4;
const INTEGER: Option<SqlType> = Some(SqlType::Int4);

/// False for the instructions that [`Direct::run`] never runs.
pub(super) fn may_run(op: &Op) -> bool {
    matches!(
        op,
        Op::Assign(..)
            | Op::Branch(..)
            | Op::Jump(_)
            | Op::Leave(_)
            | Op::NextCount(_)
            | Op::Count(..)
            | Op::Declare(_)
            | Op::Operand(_)
            | Op::Return(_)
            | Op::ReturnNext(Some(_))
    )
}

/// What follows an instruction.
enum Then {
    Next,
    Jump(Label),
    /// It has not been run.
    Wait,
}

fn next_if(is_done: bool) -> Then {
    if is_done { Then::Next } else { Then::Wait }
}

pub(super) struct Direct<'a> {
    pub(super) state: &'a mut State,
    pub(super) bindings: &'a mut Bindings,
    pub(super) scalars: &'a Scalars<'a>,
    pub(super) interrupt: &'a Interrupt,
}

impl Direct<'_> {
    /// Returns true if it stopped at an instruction that must wait. Otherwise the program has
    /// ended, or the task should yield.
    pub(super) fn run(&mut self, program: &Program) -> SqlResult<bool> {
        while let Some(op) = program.ops.get(self.state.at) {
            self.state.at = match self.step(op)? {
                Then::Next => self.state.at + 1,
                Then::Jump(label) => program.labels[label.0],
                Then::Wait => return Ok(true),
            };
            self.state.work = self.state.work.wrapping_add(1);
            // The last instruction may have no successor to which an error could belong.
            if self.state.work.is_multiple_of(UNIT_OPS) && self.state.at < program.ops.len() {
                self.interrupt.spend(1)?;
                if self.interrupt.is_due() {
                    break;
                }
            }
        }
        Ok(false)
    }

    #[inline]
    fn step(&mut self, op: &Op) -> SqlResult<Then> {
        Ok(match op {
            Op::Assign(target, source)
                if let Variable {
                    slot,
                    is_constant: false,
                    not_null: false,
                    is_record: false,
                    ..
                } = target.variable
                    && target.path.is_empty()
                    && let Some(arithmetic) =
                        self.bindings.arithmetic(source.site, self.state.variables.typing) =>
            {
                // The variable has the expression's type, so neither value has heap memory.
                let value = self.scalars.compute(arithmetic, self.state.variables.parameters())?;
                self.state.variables.set_plain(slot, value);
                Then::Next
            }
            Op::Assign(target, source) if target.path.is_empty() => {
                next_if(self.assign(&target.variable, source)?)
            }
            Op::Assign(target, source) => next_if(self.assign_part(target, source)?),
            Op::Branch(condition, jumps_if, to) => match self
                .value(condition, Some(SqlType::Bool))?
            {
                Some(value) if matches!(value, Datum::Bool(true)) == *jumps_if => Then::Jump(*to),
                Some(_) => Then::Next,
                None => Then::Wait,
            },
            Op::Jump(to) => Then::Jump(*to),
            Op::NextCount(body) if self.state.next_count() => Then::Jump(*body),
            Op::NextCount(_) => Then::Next,
            Op::Leave(exit) if self.state.leave(exit) => Then::Jump(exit.to),
            Op::Count(count, next) if self.count(&count.0, count.1.as_ref(), count.2)? => {
                Then::Jump(*next)
            }
            Op::Declare(declaration) => next_if(self.declare(declaration)?),
            Op::Operand(source) => next_if(self.operand(source)?),
            Op::Return(source) => match self.result(source)?.or_else(|| self.row(source)) {
                None => Then::Wait,
                value => {
                    self.state.returned = value;
                    Then::Next
                }
            },
            Op::ReturnNext(Some(source)) => match self.result(source)? {
                Some(value) => self.state.add_row(value).map(|()| Then::Next)?,
                None => Then::Wait,
            },
            _ => Then::Wait,
        })
    }

    /// Evaluates an expression, unless it needs to be bound, checked or run as a query.
    #[inline]
    fn value(&mut self, source: &Source, cast: Option<SqlType>) -> SqlResult<Option<Datum>> {
        if let Some(arithmetic) = self.bindings.arithmetic(source.site, self.state.variables.typing)
        {
            return self.scalars.compute(arithmetic, self.state.variables.parameters()).map(Some);
        }
        if let Some((value, _)) = self.state.referenced(self.bindings, source, cast) {
            return Ok(Some(value));
        }
        let variables = &mut self.state.variables;
        match self.bindings.ready_at(source.site, cast, (variables.types(), variables.typing)) {
            Some((Bound { arithmetic: Some(arithmetic), .. }, _)) => {
                self.scalars.compute(arithmetic, variables.parameters()).map(Some)
            }
            Some((bound, plan)) => {
                variables.evaluate((&bound.inputs, plan), self.scalars).map(Some)
            }
            None => Ok(None),
        }
    }

    /// True if [`Self::value`] would evaluate an expression.
    fn is_ready(&mut self, source: &Source, cast: Option<SqlType>) -> bool {
        self.state.referenced(self.bindings, source, cast).is_some()
            || self.bindings.ready(source.site, cast, self.state.variables.types()).is_some()
    }

    /// Evaluates an integer expression that [`Self::is_ready`].
    fn integer(&mut self, source: &Source) -> SqlResult<Datum> {
        Ok(self.value(source, INTEGER)?.unwrap_or(Datum::Null))
    }

    fn result(&mut self, source: &Source) -> SqlResult<Option<Datum>> {
        match self.state.scalar_result {
            None => Ok(None),
            cast => self.value(source, cast),
        }
    }

    /// Evaluates a row result that is NULL, or a variable of the result's type.
    fn row(&mut self, source: &Source) -> Option<Datum> {
        let row = self.state.row_result?;
        match self.state.referenced(self.bindings, source, None) {
            Some((value, ty)) => is_same(row, ty).then_some(value),
            None => {
                source.text.trim_end().eq_ignore_ascii_case("select null").then_some(Datum::Null)
            }
        }
    }

    #[inline]
    fn assign(&mut self, variable: &Variable, source: &Source) -> SqlResult<bool> {
        if variable.is_record {
            return Ok(false);
        }
        let cast = Some(self.state.variables.types()[variable.slot]);
        if let Some((value, _)) = self.state.referenced(self.bindings, source, cast) {
            return self.state.variables.set(variable, value).map(|()| true);
        }
        let variables = &mut self.state.variables;
        let types = (variables.types(), variables.typing);
        let Some((bound, plan)) = self.bindings.ready_at(source.site, cast, types) else {
            return Ok(false);
        };
        let expression = (&bound.inputs[..], plan);
        if let Some(Append { slot, addition, is_only_use }) = bound.append
            && slot == variable.slot
        {
            match (addition, &variables.parameters()[slot], scalar::expression(plan)) {
                (Addition::Text, Datum::Text(_), _) if is_only_use => {
                    let Some(head) = variables.set_aside(slot) else { return Ok(false) };
                    let added = variables.evaluate(expression, self.scalars);
                    variables.put_back(slot, head);
                    return variables.append_text(variable, added?).map(|()| true);
                }
                (_, Datum::Array(array), Some(Expr::Call { function, args, ty }))
                    if is_flat(array) =>
                {
                    variables.show(&bound.inputs);
                    let added = self.scalars.part(&args[1], variables.parameters())?;
                    let added = match (addition, &added) {
                        (Addition::Element, _) => std::slice::from_ref(&added),
                        (_, Datum::Array(items)) if !items.is_nested() => &items[..],
                        _ => {
                            let args = vec![args[0].clone(), Expr::Const(added, args[1].ty())];
                            let call = Expr::Call { function: function.clone(), args, ty: *ty };
                            let value = self.scalars.part(&call, variables.parameters())?;
                            return variables.set(variable, value).map(|()| true);
                        }
                    };
                    return variables.append(variable, added, self.interrupt).map(|()| true);
                }
                _ => {}
            }
        }
        let value = match &bound.arithmetic {
            Some(arithmetic) => self.scalars.compute(arithmetic, variables.parameters())?,
            None => variables.evaluate(expression, self.scalars)?,
        };
        variables.set(variable, value).map(|()| true)
    }

    /// Assigns a field of a row, or an element of an array.
    fn assign_part(&mut self, target: &Target, source: &Source) -> SqlResult<bool> {
        let variable = &target.variable;
        match (&target.path[..], self.state.variables.types()[variable.slot]) {
            ([Part::Field(name)], SqlType::Composite(row)) => {
                let Some((at, ty)) = self.bindings.field(target.site, row, name) else {
                    return Ok(false);
                };
                let Some(value) = self.value(source, Some(ty))? else { return Ok(false) };
                let mut values = match self.state.variables.get(variable.slot) {
                    Datum::Record(values) => values.to_vec(),
                    _ => Vec::new(),
                };
                values.resize(values.len().max(at + 1), Datum::Null);
                values[at] = value;
                self.state.variables.set(variable, row.row(values))?;
            }
            ([Part::Subscripts(sources)], SqlType::Array(element))
                if let [place] = &sources[..]
                    && self.is_ready(place, INTEGER) =>
            {
                let Some(value) = self.value(source, Some(element.scalar()))? else {
                    return Ok(false);
                };
                let at = subscript(self.integer(place)?)?;
                self.state.variables.set_element(variable, &[at], value, self.interrupt)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn count(
        &mut self,
        [from, to]: &[Source; 2],
        by: Option<&Source>,
        is_reverse: bool,
    ) -> SqlResult<bool> {
        if ![from, to].into_iter().chain(by).all(|source| self.is_ready(source, INTEGER)) {
            return Ok(false);
        }
        let from = loop_bound(self.integer(from)?, "lower bound")?;
        let to = loop_bound(self.integer(to)?, "upper bound")?;
        let by = match by {
            Some(by) => loop_bound(self.integer(by)?, "BY value")?,
            None => 1,
        };
        self.state.begin_count([from, to, by], is_reverse).map(|()| true)
    }

    /// Returns the type of a site's only column, if the site is ready.
    fn type_of(&mut self, source: &Source) -> Option<SqlType> {
        let (_, plan) = self.bindings.ready(source.site, None, self.state.variables.types())?;
        Some(plan.columns.first()?.ty)
    }

    fn operand(&mut self, source: &Source) -> SqlResult<bool> {
        let (value, ty) = match self.state.referenced(self.bindings, source, None) {
            Some(found) => found,
            None => match (self.type_of(source), self.value(source, None)?) {
                (Some(ty), Some(value)) => (value, ty),
                _ => return Ok(false),
            },
        };
        self.state.variables.declare(&Variable::default(), ty, value).map(|()| true)
    }

    fn declare(&mut self, declaration: &Declaration) -> SqlResult<bool> {
        let Declaration { variable, ty, is_array: false, collation: None, default } = declaration
        else {
            return Ok(false);
        };
        let ty = match (ty, default) {
            (DeclaredType::Named(source), _) => self.type_of(source),
            (DeclaredType::None, None) => Some(SqlType::Text),
            _ => None,
        };
        let value = match (ty, default) {
            (Some(_), Some(default)) => self.value(default, ty)?,
            (None | Some(SqlType::Domain(_)), _) => None,
            (Some(_), None) => Some(Datum::Null),
        };
        let (Some(ty), Some(value)) = (ty, value) else { return Ok(false) };
        self.state.variables.declare(variable, ty, value).map(|()| true)
    }
}
