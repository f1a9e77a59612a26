//! Parses PL/pgSQL statements.

use sql_values::error::SqlResult;

use super::scan::Reader;
use super::{Action, Argument, Destination, Direction, Raise, Rows, Step};
use crate::FetchDirection;

/// Words that end a list of statements.
const ENDS: [&str; 6] = ["end", "exception", "elsif", "elseif", "else", "when"];

impl Reader<'_> {
    pub(super) fn steps(&mut self) -> SqlResult<Vec<Step>> {
        let mut steps = Vec::new();
        while !ENDS.iter().any(|word| self.is(word)) {
            let line = self.line();
            let action = self.deeper(Reader::action)?;
            self.expect(";")?;
            steps.push(Step { line, action });
        }
        Ok(steps)
    }

    fn action(&mut self) -> SqlResult<Action> {
        let label = self.label()?;
        if self.is("declare") || self.is("begin") {
            return Ok(Action::Block(self.block(label)?));
        }
        if let Some(target) = self.assigned() {
            return Ok(Action::Assign(target, self.until(&[])));
        }
        Ok(match () {
            () if self.eat("if") => self.conditional()?,
            () if self.eat("case") => self.case()?,
            () if self.eat("loop") => Action::Loop(label.clone(), self.body(label)?),
            () if self.eat("while") => {
                let condition = self.until(&["loop"]);
                self.expect("loop")?;
                Action::While(label.clone(), condition, self.body(label)?)
            }
            () if self.eat("for") => self.count_or_each(label)?,
            () if self.eat("foreach") => {
                let targets = self.targets()?;
                let slice: usize = match self.eat("slice") {
                    true => self.until(&["in"]).parse().map_err(|_| self.error())?,
                    false => 0,
                };
                self.expect("in array")?;
                let array = self.until(&["loop"]);
                self.expect("loop")?;
                Action::Elements(label.clone(), targets, (array, slice), self.body(label)?)
            }
            () if self.eat("exit") => {
                let (label, when) = self.label_and_condition();
                Action::Exit(label, when)
            }
            () if self.eat("continue") => {
                let (label, when) = self.label_and_condition();
                Action::Continue(label, when)
            }
            () if self.eat("return next") => Action::ReturnNext(self.some()),
            () if self.eat("return query") => Action::ReturnQuery(self.rows(&[])?),
            () if self.eat("return") => Action::Return(self.some()),
            () if self.eat("raise") => Action::Raise(self.raise()?),
            () if self.eat("assert") => {
                let condition = self.until(&[","]);
                let message = self.eat(",").then(|| self.until(&[]));
                Action::Assert(condition, message)
            }
            () if self.eat("perform") => Action::Perform(self.until(&[])),
            () if self.eat("execute") => self.execute()?,
            () if self.eat("get") => {
                let is_stacked = self.eat("stacked");
                self.eat("current");
                self.expect("diagnostics")?;
                let mut items = Vec::new();
                loop {
                    let target = self.assigned().ok_or_else(|| self.error())?;
                    items.push((target, self.expect_name()?));
                    if !self.eat(",") {
                        break;
                    }
                }
                Action::Diagnostics(is_stacked, items)
            }
            () if self.eat("open") => {
                let cursor = self.target()?;
                let scrolls = self.eat("scroll") || !self.eat("no scroll");
                let rows = match self.eat("for") {
                    true => self.rows(&[])?,
                    false => Rows::Cursor(cursor.clone(), self.arguments()?),
                };
                Action::Open(cursor, rows, scrolls)
            }
            () if self.eat("fetch") => {
                let direction = self.direction();
                let cursor = self.target()?;
                self.expect("into")?;
                let into = Destination { targets: self.targets()?, is_strict: false };
                Action::Fetch(direction, cursor, Some(into))
            }
            () if self.eat("move") => Action::Fetch(self.direction(), self.target()?, None),
            () if self.eat("close") => Action::Close(self.target()?),
            () if self.eat("null") => Action::Nothing,
            () => {
                let (text, into) = self.with_into(&[])?;
                if text.trim().is_empty() {
                    return Err(self.error());
                }
                Action::Sql(text, into)
            }
        })
    }

    /// An expression, if there is one before the semicolon.
    fn some(&mut self) -> Option<String> {
        Some(self.until(&[])).filter(|text| !text.is_empty())
    }

    fn targets(&mut self) -> SqlResult<Vec<String>> {
        let mut targets = vec![self.target()?];
        while self.eat(",") {
            targets.push(self.target()?);
        }
        Ok(targets)
    }

    /// Parses a loop body through END LOOP and its label.
    fn body(&mut self, label: Option<String>) -> SqlResult<Vec<Step>> {
        let steps = self.steps()?;
        self.expect("end loop")?;
        self.end_label(label.as_deref())?;
        Ok(steps)
    }

    fn conditional(&mut self) -> SqlResult<Action> {
        let mut branches = Vec::new();
        loop {
            let condition = self.until(&["then"]);
            self.expect("then")?;
            branches.push((condition, self.steps()?));
            if !self.eat("elsif") && !self.eat("elseif") {
                break;
            }
        }
        let otherwise = if self.eat("else") { self.steps()? } else { Vec::new() };
        self.expect("end if")?;
        Ok(Action::If(branches, otherwise))
    }

    fn case(&mut self) -> SqlResult<Action> {
        let value = Some(self.until(&["when"])).filter(|text| !text.is_empty());
        let mut branches = Vec::new();
        while self.eat("when") {
            let values = match value {
                Some(_) => self.list(&["then"]),
                None => vec![self.until(&["then"])],
            };
            self.expect("then")?;
            branches.push((values, self.steps()?));
        }
        let otherwise = if self.eat("else") { Some(self.steps()?) } else { None };
        self.expect("end case")?;
        Ok(Action::Case(value, branches, otherwise))
    }

    fn count_or_each(&mut self, label: Option<String>) -> SqlResult<Action> {
        let targets = self.targets()?;
        self.expect("in")?;
        if self.is("execute") {
            let rows = self.rows(&["loop"])?;
            self.expect("loop")?;
            return Ok(Action::Each(label.clone(), targets, rows, self.body(label)?));
        }
        let is_reverse = self.eat("reverse");
        let from = self.until(&["..", "loop"]);
        if self.eat("..") {
            let to = self.until(&["by", "loop"]);
            let step = self.eat("by").then(|| self.until(&["loop"]));
            self.expect("loop")?;
            let variable = Reader::new(&targets[0])?.expect_name()?;
            let bounds = [from, to];
            let steps = self.body(label.clone())?;
            return Ok(Action::Count { label, variable, is_reverse, bounds, step, steps });
        }
        self.expect("loop")?;
        let first = Reader::new(&from)?.name().unwrap_or_default();
        let is_query =
            ["select", "with", "values", "table", "insert", "update", "delete", "show", "explain"]
                .contains(&first.as_str())
                || first == "merge" && Reader::new(&from)?.is_at(1, "into")
                || from.starts_with('(');
        let rows = match is_query {
            true => Rows::Query(from),
            // A cursor, with its arguments.
            false => {
                let mut reader = Reader::new(&from)?;
                Rows::Cursor(reader.target()?, reader.arguments()?)
            }
        };
        Ok(Action::Each(label.clone(), targets, rows, self.body(label)?))
    }

    fn label_and_condition(&mut self) -> (Option<String>, Option<String>) {
        let label = if self.is("when") { None } else { self.name() };
        let when = self.eat("when").then(|| self.until(&[]));
        (label, when)
    }

    /// Parses a query or EXECUTE, up to a stop word.
    fn rows(&mut self, stops: &[&str]) -> SqlResult<Rows> {
        if !self.eat("execute") {
            return Ok(Rows::Query(self.until(stops)));
        }
        let mut all = stops.to_vec();
        all.push("using");
        let text = self.until(&all);
        let using = if self.eat("using") { self.list(stops) } else { Vec::new() };
        Ok(Rows::Execute(text, using))
    }

    fn execute(&mut self) -> SqlResult<Action> {
        let text = self.until(&["into", "using"]);
        let mut into = None;
        let mut using = Vec::new();
        loop {
            if self.eat("into") {
                let is_strict = self.eat("strict");
                into = Some(Destination { targets: self.targets()?, is_strict });
            } else if self.eat("using") {
                using = self.list(&["into"]);
            } else {
                return Ok(Action::Execute(text, using, into));
            }
        }
    }

    /// Parses an optional parenthesized argument list.
    pub(super) fn arguments(&mut self) -> SqlResult<Vec<Argument>> {
        let mut args = Vec::new();
        if !self.eat("(") || self.eat(")") {
            return Ok(args);
        }
        while args.is_empty() || self.eat(",") {
            let mut name = None;
            if self.is_at(1, ":=") || self.is_at(1, "=") && self.is_at(2, ">") {
                name = self.name();
                let _ = self.eat(":=") || self.eat("= >");
            }
            args.push((name, self.until(&[",", ")"])));
        }
        self.expect(")")?;
        Ok(args)
    }

    /// Reads the direction of FETCH or MOVE, up to the cursor.
    fn direction(&mut self) -> Direction {
        use FetchDirection as D;
        const ENDS: &[&str] = &["from", "in", "into"];
        let is_end = |reader: &Self| reader.is("from") || reader.is("in");
        let is_cursor = self.is_at(1, "into") || self.is_at(1, ";");
        let direction = match () {
            () if is_cursor || is_end(self) || self.eat("next") => Direction::Fixed(D::Relative(1)),
            () if self.eat("prior") => Direction::Fixed(D::Relative(-1)),
            () if self.eat("first") => Direction::Fixed(D::Absolute(1)),
            () if self.eat("last") => Direction::Fixed(D::Absolute(-1)),
            () if self.eat("all") || self.eat("forward all") => Direction::Fixed(D::All),
            () if self.eat("backward all") => Direction::Fixed(D::BackwardAll),
            () if self.eat("absolute") => Direction::Absolute(self.until(ENDS)),
            () if self.eat("relative") => Direction::Relative(self.until(ENDS)),
            () if self.eat("backward") => match is_end(self) {
                true => Direction::Fixed(D::Relative(-1)),
                false => Direction::Backward(self.until(ENDS)),
            },
            () if self.eat("forward") && is_end(self) => Direction::Fixed(D::Relative(1)),
            () => Direction::Forward(self.until(ENDS)),
        };
        let _ = self.eat("from") || self.eat("in");
        direction
    }

    fn raise(&mut self) -> SqlResult<Raise> {
        let mut raise = Raise::default();
        let levels = ["debug", "log", "info", "notice", "warning", "exception"];
        raise.level = levels.iter().find(|level| self.eat(level)).map(|level| (*level).to_owned());
        if let Some(format) = self.string() {
            raise.format = Some(format);
            while self.eat(",") {
                raise.args.push(self.until(&[",", "using"]));
            }
        } else if !self.is("using") && !self.is(";") {
            raise.condition = Some(self.condition()?);
        }
        if self.eat("using") {
            loop {
                let option = self.expect_name()?;
                if !self.eat("=") {
                    self.expect(":=")?;
                }
                raise.options.push((option, self.until(&[","])));
                if !self.eat(",") {
                    break;
                }
            }
        }
        Ok(raise)
    }
}
