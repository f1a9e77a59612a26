//! Blocks: declarations, statements, handlers of errors.

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::scan::Reader;
use super::{Block, BoundCursor, Declared, DeclaredKind, Handler, VariableConflict};

impl Reader<'_> {
    /// Reads a whole body: compiler options and the outermost block.
    pub(super) fn function(&mut self) -> SqlResult<Block> {
        let mut conflict = None;
        while self.eat("#") {
            if self.eat("print_strict_params off") {
                continue;
            }
            if self.is("print_strict_params") || self.is("option") {
                return Err(SqlError::unsupported(format!("#{}", self.expect_name()?)));
            }
            self.expect("variable_conflict")?;
            let error = self.error();
            conflict = Some(VariableConflict::named(&self.expect_name()?).ok_or(error)?);
        }
        let label = self.label()?;
        let block = self.block(label)?;
        self.eat(";");
        self.finish()?;
        Ok(Block { conflict, ..block })
    }

    /// Reads the optional label after END.
    pub(super) fn end_label(&mut self, label: Option<&str>) -> SqlResult<()> {
        let text = match (self.name().filter(|_| self.is_strict), label) {
            (Some(end), None) => format!("end label \"{end}\" specified for unlabeled block"),
            (Some(end), Some(label)) if end != label => {
                format!("end label \"{end}\" differs from block's label \"{label}\"")
            }
            _ => return Ok(()),
        };
        Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
    }

    /// `<<label>>`, if it is next.
    pub(super) fn label(&mut self) -> SqlResult<Option<String>> {
        if !self.eat("<<") {
            return Ok(None);
        }
        let label = self.expect_name()?;
        self.expect(">>")?;
        Ok(Some(label))
    }

    /// Parses a block, from DECLARE or BEGIN through its end label.
    pub(super) fn block(&mut self, label: Option<String>) -> SqlResult<Block> {
        let mut declared = Vec::new();
        while self.eat("declare") {
            while !self.is("begin") && !self.is("declare") {
                declared.push(self.declared()?);
            }
        }
        self.expect("begin")?;
        let steps = self.steps()?;
        let mut handlers = Vec::new();
        if self.eat("exception") {
            while self.eat("when") {
                let mut conditions = vec![self.condition()?];
                while self.eat("or") {
                    conditions.push(self.condition()?);
                }
                self.expect("then")?;
                handlers.push(Handler { conditions, steps: self.steps()? });
            }
        }
        self.expect("end")?;
        self.end_label(label.as_deref())?;
        Ok(Block { label, declared, steps, handlers, conflict: None })
    }

    /// Parses a condition name or SQLSTATE.
    pub(super) fn condition(&mut self) -> SqlResult<String> {
        if self.eat("sqlstate") {
            return self.string().ok_or_else(|| self.error());
        }
        self.expect_name()
    }

    fn declared(&mut self) -> SqlResult<Declared> {
        let line = self.line();
        let name = self.expect_name()?;
        let plain = |kind| Declared {
            name: name.clone(),
            kind,
            is_array: false,
            is_constant: false,
            not_null: false,
            default: None,
            collation: None,
            line,
        };
        if self.eat("alias for") {
            let of = self.until(&[]);
            self.expect(";")?;
            let kind = DeclaredKind::Alias(of);
            return Ok(plain(kind));
        }
        let scrolls = !self.is("no");
        if self.eat("cursor") || self.eat("no scroll cursor") || self.eat("scroll cursor") {
            let mut args = Vec::new();
            if self.eat("(") {
                loop {
                    let name = self.expect_name()?;
                    args.push((name, self.until(&[",", ")"])));
                    if !self.eat(",") {
                        break;
                    }
                }
                self.expect(")")?;
            }
            if !self.eat("for") {
                self.expect("is")?;
            }
            let kind = DeclaredKind::Cursor(BoundCursor {
                parameters: args,
                query: self.until(&[]),
                scrolls,
            });
            self.expect(";")?;
            return Ok(plain(kind));
        }
        let is_constant = self.eat("constant");
        let kind = self.kind()?;
        let is_array = self.array_bounds()?;
        let collation = self.eat("collate").then(|| self.until(&[":=", "=", "default", "not"]));
        let not_null = self.eat("not null");
        let has_default = self.eat(":=") || self.eat("=") || self.eat("default");
        let default = has_default.then(|| self.until(&[]));
        self.expect(";")?;
        Ok(Declared { name, kind, is_array, is_constant, not_null, default, collation, line })
    }

    /// Parses `ARRAY` or `[n]`, as often as they occur. Returns true if there was one.
    fn array_bounds(&mut self) -> SqlResult<bool> {
        let mut is_array = self.eat("array");
        while self.eat("[") {
            self.until(&["]"]);
            self.expect("]")?;
            is_array = true;
        }
        Ok(is_array)
    }

    fn kind(&mut self) -> SqlResult<DeclaredKind> {
        if self.eat("record") {
            return Ok(DeclaredKind::Record);
        }
        let text = self.until(&[":=", "=", "default", "not", "%", "collate"]);
        if !self.eat("%") {
            return Ok(DeclaredKind::Of(text));
        }
        let part = |part: &str| match part.trim().strip_prefix('"') {
            Some(quoted) => quoted.trim_end_matches('"').to_owned(),
            None => part.trim().to_lowercase(),
        };
        let parts = text.split('.').map(part).collect();
        if self.eat("rowtype") {
            return Ok(DeclaredKind::RowOf(parts));
        }
        self.expect("type")?;
        Ok(DeclaredKind::Like(parts))
    }
}
