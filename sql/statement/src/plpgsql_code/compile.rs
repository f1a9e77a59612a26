//! Translates a body's syntax tree into a [`Program`].

use std::sync::Arc;

use sql_parse::FetchDirection;
use sql_parse::procedural::{
    self as syntax, Action, Argument, Block, BoundCursor, Declared, DeclaredKind, PathItem, Step,
    call_arguments, target_path,
};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;

use super::program::{
    Cursor, Declaration, DeclaredType, Destination, Direction, Exit, Label, Op, Part, Program,
    Purpose, Rows, Scope, Source, Sql, Target, Variable, mentions,
};
use crate::clock_literals::is_bare_literal;

/// The variable that records whether the last statement processed a row.
pub(crate) const FOUND: &str = "found";
/// The variable that holds the operand of CASE.
const OPERAND: &str = "__Case__Variable__";
/// Variables must fit in a statement's parameters.
const MAX_VARIABLES: usize = 10_000;

/// What a call provides to a body.
pub(crate) struct Interface<'a> {
    /// The function's name.
    pub(crate) name: &'a str,
    /// The names of its variables, including FOUND. The flag marks a transition table.
    pub(crate) variables: Vec<(&'a str, bool)>,
    /// The positions of the parameters of type RECORD.
    pub(crate) records: Vec<usize>,
    /// The reason that RETURN must not have a value, if any.
    pub(crate) returns_nothing: Option<&'static str>,
}

/// Compiles `block`, which was parsed from `text`.
pub(crate) fn compile(block: &Block, text: &str, interface: &Interface<'_>) -> Program {
    let name = interface.name.to_owned();
    let provided = interface.variables.len();
    let mut compiler = Compiler {
        program: Program { name, provided, conflict: block.conflict, ..Program::default() },
        scope: None,
        controls: 0,
        place: (0, ""),
        enclosing: Vec::new(),
        end: Exit { controls: 0, slots: provided, to: Label(0) },
        returns_nothing: interface.returns_nothing,
    };
    let text = text.to_ascii_lowercase();
    let is_numbered = text.contains('$');
    for (at, &(name, is_table)) in interface.variables.iter().enumerate() {
        let is_record = interface.records.contains(&at);
        let is_unused = !is_numbered && !mentions(&text, name);
        let variable = named(name, Some(interface.name));
        let slot = compiler.declare(Variable { is_table, is_unused, is_record, ..variable }).slot;
        if name == FOUND && !is_table {
            compiler.program.found = slot;
        }
    }
    compiler.end.to = compiler.label();
    compiler.block(block);
    compiler.set(compiler.end.to);
    compiler.program
}

/// Returns the keyword of a statement that may end the transaction.
fn keyword_of(text: &str) -> Option<&'static str> {
    let word = text.split(|letter: char| !letter.is_ascii_alphabetic()).next()?;
    ["CALL", "COMMIT", "DO", "ROLLBACK"].into_iter().find(|known| known.eq_ignore_ascii_case(word))
}

/// Returns a statement's name for error contexts.
fn name_of(action: &Action) -> &'static str {
    match action {
        Action::Block(_) => "statement block",
        Action::Assign(..) => "assignment",
        Action::If(..) => "IF",
        Action::Case(..) => "CASE",
        Action::Loop(..) => "LOOP",
        Action::While(..) => "WHILE",
        Action::Count { .. } => "FOR with integer loop variable",
        Action::Each(_, _, syntax::Rows::Cursor(..), _) => "FOR over cursor",
        Action::Each(_, _, syntax::Rows::Execute(..), _) => "FOR over EXECUTE statement",
        Action::Each(..) => "FOR over SELECT rows",
        Action::Elements(..) => "FOREACH over array",
        Action::Exit(..) => "EXIT",
        Action::Continue(..) => "CONTINUE",
        Action::Return(_) => "RETURN",
        Action::ReturnNext(_) => "RETURN NEXT",
        Action::ReturnQuery(_) => "RETURN QUERY",
        Action::Raise(_) => "RAISE",
        Action::Assert(..) => "ASSERT",
        Action::Perform(_) => "PERFORM",
        Action::Sql(text, _) => keyword_of(text).unwrap_or("SQL statement"),
        Action::Execute(..) => "EXECUTE",
        Action::Diagnostics(true, _) => "GET STACKED DIAGNOSTICS",
        Action::Diagnostics(..) => "GET DIAGNOSTICS",
        Action::Open(..) => "OPEN",
        Action::Fetch(.., None) => "MOVE",
        Action::Fetch(..) => "FETCH",
        Action::Close(_) => "CLOSE",
        Action::Nothing => "NULL",
    }
}

pub(crate) fn unknown_variable(target: &str) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, format!("\"{target}\" is not a known variable"))
}

fn missing_variable(name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("variable \"{name}\" does not exist"))
}

pub(crate) fn not_bound() -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, "cursor FOR loop must use a bound cursor variable")
}

/// Returns the argument expressions in the order of the cursor's parameters.
pub(crate) fn in_order<'a>(
    name: &str,
    cursor: &BoundCursor,
    arguments: &'a [Argument],
) -> SqlResult<Vec<&'a str>> {
    let wrong = |text: String| SqlError::new(SqlState::SYNTAX_ERROR, text);
    let mut ordered = vec![None; cursor.parameters.len()];
    for (position, (named, value)) in arguments.iter().enumerate() {
        let at = match named {
            None => position,
            Some(named) => {
                cursor.parameters.iter().position(|(known, _)| known == named).ok_or_else(|| {
                    wrong(format!("cursor \"{name}\" has no argument named \"{named}\""))
                })?
            }
        };
        let place = ordered
            .get_mut(at)
            .ok_or_else(|| wrong(format!("too many arguments for cursor \"{name}\"")))?;
        if place.replace(value.as_str()).is_some() {
            let what = format!("parameter \"{}\" of cursor \"{name}\"", cursor.parameters[at].0);
            return Err(wrong(format!("value for {what} specified more than once")));
        }
    }
    let ordered: Option<_> = ordered.into_iter().collect();
    ordered.ok_or_else(|| wrong(format!("not enough arguments for cursor \"{name}\"")))
}

/// Formats a qualified name.
fn joined(parts: &[String]) -> String {
    let quoted = parts.iter().map(|part| sql_values::identifier::quoted_identifier(part));
    quoted.collect::<Vec<_>>().join(".")
}

fn named(name: &str, label: Option<&str>) -> Variable {
    let name = name.to_owned();
    let label = label.unwrap_or_default().to_owned();
    Variable { name, label, ..Variable::default() }
}

/// A block or a loop around the statement that is being compiled.
struct Enclosing<'b> {
    label: Option<&'b str>,
    exit: Exit,
    /// Where a loop continues.
    next: Option<Exit>,
}

struct Compiler<'b> {
    program: Program,
    scope: Scope,
    /// See [`Exit::controls`].
    controls: usize,
    place: (u32, &'static str),
    enclosing: Vec<Enclosing<'b>>,
    /// Where RETURN goes.
    end: Exit,
    returns_nothing: Option<&'static str>,
}

/// Variables and pieces of SQL.
impl Compiler<'_> {
    fn declare(&mut self, variable: Variable) -> Variable {
        let slot = self.program.width(self.scope);
        if slot == MAX_VARIABLES {
            let text = format!("a function may have {MAX_VARIABLES} variables at most");
            self.fail(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let is_constant = variable.is_constant || variable.is_table;
        let variable = Variable { outer: self.scope, slot, is_constant, ..variable };
        self.scope = Some(self.program.variables.len());
        self.program.slots = self.program.slots.max(slot + 1);
        self.program.variables.push(variable.clone());
        variable
    }

    /// Returns the number of the innermost variable that fits, or of the one that it stands for.
    fn find(&self, is_it: impl Fn(&Variable) -> bool) -> Option<usize> {
        let variables = &self.program.variables;
        let mut visible = std::iter::successors(self.scope, |id| variables[*id].outer);
        let id = visible.find(|id| !variables[*id].is_table && is_it(&variables[*id]))?;
        Some(variables[id].alias_of.unwrap_or(id))
    }

    /// Returns the innermost variable of a name, or the parameter for `$n`.
    fn variable(&self, name: &str) -> Option<usize> {
        match name.strip_prefix('$').map(str::parse::<usize>) {
            Some(Ok(number @ 1..)) => self.find(|variable| variable.slot == number - 1),
            _ => self.find(|variable| variable.name == name),
        }
    }

    /// Resolves `[label.]variable`, and returns the path that follows it.
    fn resolve(&self, text: &str) -> SqlResult<(usize, Vec<PathItem>)> {
        let path = target_path(text)?;
        if let [PathItem::Name(label), PathItem::Name(name), rest @ ..] = path.as_slice()
            && let Some(id) = self.find(|known| known.label == *label && known.name == *name)
        {
            return Ok((id, rest.to_vec()));
        }
        if let [PathItem::Name(name), rest @ ..] = path.as_slice()
            && let Some(id) = self.variable(name)
        {
            return Ok((id, rest.to_vec()));
        }
        Err(unknown_variable(text))
    }

    fn target(&mut self, text: &str) -> SqlResult<Target> {
        let (id, path) = self.resolve(text)?;
        let path = path.into_iter().map(|item| match item {
            PathItem::Name(name) => Part::Field(name),
            PathItem::Subscripts(texts) => Part::Subscripts(self.expressions(&texts)),
            PathItem::Slice(texts) => {
                let mut bound = |text: String| (!text.is_empty()).then(|| self.expression(&text));
                Part::Slice(texts.into_iter().map(|[from, to]| [bound(from), bound(to)]).collect())
            }
        });
        let path = path.collect();
        Ok(Target { site: self.site(), variable: self.program.variables[id].clone(), path })
    }

    fn targets(&mut self, texts: &[String]) -> SqlResult<Vec<Target>> {
        texts.iter().map(|text| self.target(text)).collect()
    }

    fn destination(
        &mut self,
        into: Option<&syntax::Destination>,
    ) -> SqlResult<Option<Destination>> {
        let Some(into) = into else { return Ok(None) };
        Ok(Some(Destination { targets: self.targets(&into.targets)?, is_strict: into.is_strict }))
    }

    fn site(&mut self) -> usize {
        self.program.sites += 1;
        self.program.sites - 1
    }

    fn source(&mut self, text: &str, purpose: Purpose) -> Source {
        Source { site: self.site(), text: text.into(), purpose, scope: self.scope, reference: None }
    }

    fn expression(&mut self, text: &str) -> Source {
        let source = self.source(&format!("SELECT {text}"), Purpose::Expression);
        Source { reference: self.reference(text.trim()), ..source }
    }

    fn expressions(&mut self, texts: &[String]) -> Vec<Source> {
        texts.iter().map(|text| self.expression(text)).collect()
    }

    /// Recognizes `variable` and `variable.field`.
    fn reference(&self, text: &str) -> Option<(usize, Option<String>)> {
        let is_plain = |part: &str| {
            part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let (name, field) = text.split_once('.').map_or((text, None), |it| (it.0, Some(it.1)));
        if !is_plain(name) || !field.is_none_or(is_plain) {
            return None;
        }
        let id = self.variable(&name.to_ascii_lowercase())?;
        Some((self.program.variables[id].slot, field.map(str::to_ascii_lowercase)))
    }

    /// Compiles the name of a type or of a table's row type. It sees no variable.
    fn type_named(&mut self, text: &str) -> Source {
        let source = self.source(&format!("SELECT NULL::{text} LIMIT 0"), Purpose::Type);
        Source { scope: None, ..source }
    }

    /// Compiles the name of a relation, which no type hides.
    fn row_type(&mut self, parts: &[String]) -> Source {
        match parts {
            [_] => self.type_named(&format!("{}.{}", sql_planner::bind::ROW_TYPE, joined(parts))),
            _ => self.type_named(&joined(parts)),
        }
    }

    fn rows(&mut self, rows: &syntax::Rows) -> SqlResult<Rows> {
        Ok(match rows {
            syntax::Rows::Query(text) => Rows::Query(self.source(text, Purpose::Statement)),
            syntax::Rows::Execute(text, using) => {
                Rows::Execute(self.expression(text), self.expressions(using))
            }
            syntax::Rows::Cursor(name, arguments) => {
                let variable = self.target(name)?.variable;
                let cursor = variable.cursor.ok_or_else(not_bound)?;
                let arguments = in_order(name, &cursor.written, arguments)?;
                let arguments = arguments.iter().map(|text| self.expression(text)).collect();
                Rows::Cursor(cursor, variable.slot, arguments)
            }
        })
    }

    fn declaration(&mut self, declared: &Declared, label: Option<&str>) -> SqlResult<()> {
        let mut variable = named(&declared.name, label);
        variable.is_constant = declared.is_constant;
        variable.not_null = declared.not_null;
        let ty = match &declared.kind {
            DeclaredKind::Of(text) => DeclaredType::Named(self.type_named(text)),
            DeclaredKind::RowOf(parts) => DeclaredType::Named(self.row_type(parts)),
            DeclaredKind::Record => {
                variable.is_record = true;
                DeclaredType::None
            }
            DeclaredKind::Alias(other) => {
                let (id, _) = self.resolve(other).map_err(|_| missing_variable(other))?;
                variable.alias_of = Some(id);
                DeclaredType::None
            }
            DeclaredKind::Like(parts) => {
                let column = match parts.split_last() {
                    Some((column, table)) if !table.is_empty() => {
                        Ok((self.row_type(table), column.clone()))
                    }
                    _ => Err(missing_variable(&joined(parts))),
                };
                DeclaredType::Like(self.target(&joined(parts)).ok().map(Box::new), column)
            }
            DeclaredKind::Cursor(cursor) => {
                variable.cursor = Some(Arc::new(self.cursor(&declared.name, cursor)));
                DeclaredType::Cursor
            }
        };
        let default = declared.default.as_deref().map(|text| self.expression(text));
        let variable = self.declare(variable);
        for _ in variable.cursor.iter().flat_map(|cursor| &cursor.types) {
            self.declare(Variable::default());
        }
        let is_array = declared.is_array;
        let collation = declared.collation.clone();
        self.emit(Op::Declare(Box::new(Declaration {
            variable,
            ty,
            is_array,
            collation,
            default,
        })));
        Ok(())
    }

    /// Compiles a cursor's query, which sees the earlier variables and the cursor's parameters.
    fn cursor(&mut self, name: &str, written: &BoundCursor) -> Cursor {
        let outer = self.scope;
        self.declare(Variable::default());
        let mut types = Vec::new();
        for (parameter, ty) in &written.parameters {
            types.push(self.type_named(ty));
            self.declare(named(parameter, Some(name)));
        }
        let query = self.source(&written.query, Purpose::Statement);
        self.scope = outer;
        Cursor { written: written.clone(), types, query }
    }
}

/// Statements.
impl<'b> Compiler<'b> {
    fn emit(&mut self, op: Op) {
        self.program.ops.push(op);
        self.program.places.push(self.place);
    }

    fn fail(&mut self, error: SqlError) {
        self.emit(Op::Fail(Box::new(error)));
    }

    /// Creates a label, which [`Self::set`] must place.
    fn label(&mut self) -> Label {
        self.program.labels.push(usize::MAX);
        Label(self.program.labels.len() - 1)
    }

    fn set(&mut self, label: Label) {
        self.program.labels[label.0] = self.program.ops.len();
    }

    /// Creates a way back to the present variables and enclosing statements.
    fn exit(&mut self) -> Exit {
        Exit { controls: self.controls, slots: self.program.width(self.scope), to: self.label() }
    }

    fn block(&mut self, block: &'b Block) {
        let outer = self.scope;
        let place = self.place;
        let exit = self.exit();
        let label = block.label.as_deref();
        for declared in &block.declared {
            self.place = (declared.line, "during statement block local variable initialization");
            self.declaration(declared, label).unwrap_or_else(|error| self.fail(error));
        }
        self.place = place;
        self.enclosing.push(Enclosing { label, exit, next: None });
        let starts: Vec<Label> = block.handlers.iter().map(|_| self.label()).collect();
        if !starts.is_empty() {
            let conditions = block.handlers.iter().map(|handler| handler.conditions.clone());
            self.emit(Op::Guard(conditions.zip(starts.iter().copied()).collect()));
            self.controls += 1;
        }
        self.steps(&block.steps);
        self.emit(Op::Leave(exit));
        let own = self.scope;
        for (handler, start) in block.handlers.iter().zip(starts) {
            self.set(start);
            self.declare(named("sqlstate", label));
            self.declare(named("sqlerrm", label));
            self.steps(&handler.steps);
            self.emit(Op::Leave(exit));
            self.scope = own;
        }
        self.enclosing.pop();
        self.scope = outer;
        self.controls = exit.controls;
        self.set(exit.to);
    }

    fn steps(&mut self, steps: &'b [Step]) {
        let outer = self.place;
        for step in steps {
            self.place = (step.line, name_of(&step.action));
            grow_stack(|| self.action(&step.action)).unwrap_or_else(|error| self.fail(error));
        }
        self.place = outer;
    }

    /// Compiles a statement. If it fails, it has emitted nothing.
    fn action(&mut self, action: &'b Action) -> SqlResult<()> {
        match action {
            Action::Nothing => {}
            Action::Block(block) => self.block(block),
            Action::If(branches, otherwise) => {
                let end = self.label();
                for (condition, steps) in branches {
                    let next = self.label();
                    self.branch(condition, false, next);
                    self.steps(steps);
                    self.emit(Op::Jump(end));
                    self.set(next);
                }
                self.steps(otherwise);
                self.set(end);
            }
            Action::Case(value, branches, otherwise) => {
                self.case(value.as_deref(), branches, otherwise.as_deref());
            }
            Action::Loop(label, steps) => self.repeat(label.as_deref(), None, steps),
            Action::While(label, condition, steps) => {
                self.repeat(label.as_deref(), Some(condition), steps);
            }
            Action::Count { label, variable, is_reverse, bounds: [from, to], step, steps } => {
                let bounds = [self.expression(from), self.expression(to)];
                let step = step.as_deref().map(|text| self.expression(text));
                let start = |next| Op::Count(Box::new((bounds, step, *is_reverse)), next);
                let variable = Some(named(variable, label.as_deref()));
                self.each(label.as_deref(), start, variable, steps, |_, body| Op::NextCount(body));
            }
            Action::Each(label, targets, rows @ syntax::Rows::Cursor(name, _), steps) => {
                self.each_of_cursor(label.as_deref(), targets, name, rows, steps)?;
            }
            Action::Each(label, targets, rows, steps) => {
                let targets = self.targets(targets)?;
                let rows = Box::new(self.rows(rows)?);
                let start = |next| Op::Query(rows, next);
                self.each(label.as_deref(), start, None, steps, |_, to| Op::NextRow(targets, to));
            }
            Action::Elements(label, targets, (array, slice), steps) => {
                let targets = self.targets(targets)?;
                let array = self.expression(array);
                let start = |next| Op::Elements(array, *slice, next);
                let label = label.as_deref();
                self.each(label, start, None, steps, |_, to| Op::NextElement(targets, to));
            }
            Action::Exit(label, when) => self.jump(label.as_deref(), when.as_deref(), true),
            Action::Continue(label, when) => self.jump(label.as_deref(), when.as_deref(), false),
            Action::Return(value) => {
                if let Some(value) = value {
                    if let Some(why) = self.returns_nothing {
                        let text = format!("RETURN cannot have a parameter in function {why}");
                        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text));
                    }
                    let value = self.expression(value);
                    self.emit(Op::Return(value));
                }
                self.emit(Op::Leave(self.end));
            }
            _ => {
                let op = self.instruction(action)?;
                self.emit(op);
            }
        }
        Ok(())
    }

    /// Compiles a statement that has no statements in it and does not jump.
    fn instruction(&mut self, action: &Action) -> SqlResult<Op> {
        Ok(match action {
            Action::Assign(target, text) => {
                let mut value = self.expression(text);
                if is_bare_literal(text) {
                    value.purpose = Purpose::AssignedLiteral;
                }
                Op::Assign(Box::new(self.target(target)?), value)
            }
            Action::ReturnNext(value) => {
                Op::ReturnNext(value.as_deref().map(|text| self.expression(text)))
            }
            Action::ReturnQuery(rows) => Op::ReturnQuery(Box::new(self.rows(rows)?)),
            Action::Raise(raise) => {
                let options = raise.options.iter().map(|(_, text)| self.expression(text)).collect();
                Op::Raise(Box::new((raise.clone(), self.expressions(&raise.args), options)))
            }
            Action::Assert(condition, message) => {
                let message = message.as_deref().map(|text| self.expression(text));
                Op::Assert(Box::new((self.expression(condition), message)))
            }
            Action::Perform(query) => {
                Op::Perform(self.source(&format!("SELECT {query}"), Purpose::Statement))
            }
            Action::Sql(text, into) => {
                let source = self.source(text, Purpose::Statement);
                let keyword = keyword_of(text);
                let into = self.destination(into.as_ref())?;
                let mut sql = Box::new(Sql { source, into, arguments: Vec::new() });
                if keyword == Some("CALL") {
                    // The statement's own parse reports a syntax error.
                    for (name, value) in call_arguments(text).unwrap_or_default() {
                        sql.arguments.push((name, self.target(&value).ok()));
                    }
                }
                match keyword.is_some() && sql.into.is_none() {
                    true => Op::Procedural(sql),
                    false => Op::Sql(sql),
                }
            }
            Action::Execute(text, using, into) => {
                let into = self.destination(into.as_ref())?;
                Op::Execute(Box::new((self.expression(text), self.expressions(using), into)))
            }
            Action::Diagnostics(is_stacked, items) => {
                let items = items.iter().map(|(to, item)| Ok((self.target(to)?, item.clone())));
                Op::Diagnostics(*is_stacked, items.collect::<SqlResult<_>>()?)
            }
            Action::Open(cursor, rows, scrolls) => {
                Op::Open(Box::new((self.target(cursor)?, self.rows(rows)?)), *scrolls)
            }
            Action::Fetch(direction, cursor, into) => {
                let targets = self.targets(into.as_ref().map_or(&[][..], |into| &into.targets))?;
                Op::Fetch(Box::new((self.direction(direction), self.target(cursor)?)), targets)
            }
            Action::Close(cursor) => Op::Close(Box::new(self.target(cursor)?)),
            _ => return Err(SqlError::internal("expected a plain statement")),
        })
    }

    fn direction(&mut self, direction: &syntax::Direction) -> Direction {
        let (count, make): (&String, fn(i64) -> FetchDirection) = match direction {
            syntax::Direction::Fixed(direction) => return Direction::Fixed(*direction),
            syntax::Direction::Absolute(count) => (count, FetchDirection::Absolute),
            syntax::Direction::Relative(count) => (count, FetchDirection::RelativeRow),
            syntax::Direction::Forward(count) => (count, FetchDirection::Relative),
            syntax::Direction::Backward(count) => (count, |rows| FetchDirection::Relative(-rows)),
        };
        Direction::Counted(self.expression(count), make)
    }

    fn branch(&mut self, condition: &str, jumps_if: bool, to: Label) {
        let condition = self.expression(condition);
        self.emit(Op::Branch(condition, jumps_if, to));
    }

    fn case(
        &mut self,
        value: Option<&str>,
        branches: &'b [(Vec<String>, Vec<Step>)],
        otherwise: Option<&'b [Step]>,
    ) {
        let outer = self.scope;
        let end = self.exit();
        if let Some(value) = value {
            let value = self.expression(value);
            self.declare(named(OPERAND, None));
            self.emit(Op::Operand(value));
        }
        let starts: Vec<Label> = branches.iter().map(|_| self.label()).collect();
        for ((values, _), start) in branches.iter().zip(&starts) {
            for wanted in values {
                match value {
                    Some(_) => self.branch(&format!("\"{OPERAND}\" = ({wanted})"), true, *start),
                    None => self.branch(wanted, true, *start),
                }
            }
        }
        // The operand keeps its slot, but the statements do not see it.
        if value.is_some() {
            self.scope = outer;
            self.declare(Variable::default());
        }
        match otherwise {
            Some(steps) => self.steps(steps),
            None => {
                let error = SqlError::new(SqlState::new("20000"), "case not found");
                self.fail(error.hint("CASE statement is missing ELSE part."));
            }
        }
        self.emit(Op::Leave(end));
        for ((_, steps), start) in branches.iter().zip(starts) {
            self.set(start);
            self.steps(steps);
            self.emit(Op::Leave(end));
        }
        self.scope = outer;
        self.set(end.to);
    }

    /// LOOP, and WHILE.
    fn repeat(&mut self, label: Option<&'b str>, condition: Option<&str>, steps: &'b [Step]) {
        let exit = self.exit();
        let next = self.exit();
        self.set(next.to);
        if let Some(condition) = condition {
            self.branch(condition, false, exit.to);
        }
        self.enclosing.push(Enclosing { label, exit, next: Some(next) });
        self.steps(steps);
        self.enclosing.pop();
        self.emit(Op::Jump(next.to));
        self.set(exit.to);
    }

    /// Compiles a FOR loop, which may declare a variable. `advance` makes its last instruction.
    fn each(
        &mut self,
        label: Option<&'b str>,
        start: impl FnOnce(Label) -> Op,
        variable: Option<Variable>,
        steps: &'b [Step],
        advance: impl FnOnce(Option<Variable>, Label) -> Op,
    ) {
        let outer = self.scope;
        let exit = self.exit();
        let body = self.label();
        let variable = variable.map(|variable| self.declare(variable));
        self.controls += 1;
        let next = self.exit();
        self.emit(start(next.to));
        self.set(body);
        self.enclosing.push(Enclosing { label, exit, next: Some(next) });
        self.steps(steps);
        self.enclosing.pop();
        self.set(next.to);
        self.emit(advance(variable, body));
        self.emit(Op::Leave(exit));
        self.scope = outer;
        self.controls = exit.controls;
        self.set(exit.to);
    }

    /// FOR over a bound cursor. With one target, the loop declares it as a record.
    fn each_of_cursor(
        &mut self,
        label: Option<&'b str>,
        targets: &[String],
        cursor: &str,
        rows: &syntax::Rows,
        steps: &'b [Step],
    ) -> SqlResult<()> {
        let opened = Box::new((self.target(cursor)?, self.rows(rows)?));
        let (record, mut targets) = match targets {
            [target] => {
                let Some(PathItem::Name(name)) = target_path(target)?.pop() else {
                    return Err(unknown_variable(target));
                };
                (Some(Variable { is_record: true, ..named(&name, label) }), Vec::new())
            }
            _ => (None, self.targets(targets)?),
        };
        let declares = record.is_some();
        let site = self.site();
        let start = |next| Op::Cursor(opened, declares, next);
        self.each(label, start, record, steps, |record, body| {
            targets.extend(record.map(|variable| Target { site, variable, path: Vec::new() }));
            Op::NextFetched(targets, body)
        });
        Ok(())
    }

    /// EXIT or CONTINUE. Only an unchecked body can lack the destination, and then ends.
    fn jump(&mut self, label: Option<&str>, when: Option<&str>, is_exit: bool) {
        let destination = |around: &Enclosing<'_>| match label {
            Some(_) if around.label != label => None,
            Some(_) if is_exit => Some(around.exit),
            _ if is_exit => around.next.map(|_| around.exit),
            _ => around.next,
        };
        let exit = self.enclosing.iter().rev().find_map(destination).unwrap_or(self.end);
        let stay = self.label();
        if let Some(when) = when {
            self.branch(when, false, stay);
        }
        self.emit(Op::Leave(exit));
        self.set(stay);
    }
}
