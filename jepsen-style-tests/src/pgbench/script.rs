//! Reads a script into a list of commands, in which conditionals have become forward jumps.

use anyhow::{Context, Result, bail, ensure};

use super::expression::Expression;
use super::lexer::{Lexer, Piece};
use super::value::is_name;

/// What a command does.
#[derive(Debug)]
pub enum Action {
    /// Sends SQL.
    Sql {
        /// The text, before variables are substituted.
        text: String,
        /// The prefix of the variables that `\gset` stores the result in.
        gset: Option<String>,
    },
    /// Assigns a variable.
    Set(String, Expression),
    /// Sleeps for a number of units, each of so many microseconds.
    Sleep(Expression, u64),
    /// Continues at a later command.
    Jump {
        /// A condition that prevents the jump.
        unless: Option<Expression>,
        /// The index of that command.
        to: usize,
    },
}

/// One step of a script.
#[derive(Debug)]
pub struct Command {
    /// `FILE:LINE`.
    pub place: String,
    /// What it does.
    pub action: Action,
}

/// A parsed file.
#[derive(Debug)]
pub struct Script {
    /// The file's name.
    pub name: String,
    /// At least one of them is SQL.
    pub commands: Vec<Command>,
}

impl Script {
    /// Parses a file's contents. An error names the file and the line.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Script> {
        let text = decode(name, bytes)?;
        let (mut lexer, mut builder) = (Lexer::new(&text), Builder::default());
        while let Some(piece) = lexer.piece().transpose() {
            builder.place = format!("{name}:{}", lexer.line);
            piece.and_then(|piece| builder.add(piece)).with_context(|| builder.place.clone())?;
        }
        if let Some(conditional) = builder.open.pop() {
            bail!("{}: \\if has no \\endif", conditional.place);
        }
        let has_sql = builder.commands.iter().any(|it| matches!(it.action, Action::Sql { .. }));
        ensure!(has_sql, "{name}: the file has no SQL");
        Ok(Script { name: name.to_owned(), commands: builder.commands })
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and ends all lines with LF.
fn decode(name: &str, bytes: &[u8]) -> Result<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let is_bad = |sign: char| sign == '\0' || is_malformed && sign == char::REPLACEMENT_CHARACTER;
    if let Some(index) = text.lines().position(|line| line.contains(is_bad)) {
        bail!("{name}:{}: a zero byte or invalid UTF-8; save the file as UTF-8 text", index + 1);
    }
    Ok(text)
}

/// An `\if` whose `\endif` is still to come.
struct Conditional {
    place: String,
    /// The jump over the current branch. `\else` has none.
    skip: Option<usize>,
    /// The jumps from the ends of the earlier branches.
    exits: Vec<usize>,
}

#[derive(Default)]
struct Builder {
    commands: Vec<Command>,
    open: Vec<Conditional>,
    /// The place of the current piece.
    place: String,
    follows_sql: bool,
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim())
}

impl Builder {
    fn push(&mut self, action: Action) {
        self.commands.push(Command { place: self.place.clone(), action });
    }

    /// Adds a jump without a target, and returns its index.
    fn jump(&mut self, unless: Option<Expression>) -> usize {
        self.push(Action::Jump { unless, to: usize::MAX });
        self.commands.len() - 1
    }

    /// Makes the next command the target of a jump.
    fn land(&mut self, jump: usize) {
        let next = self.commands.len();
        if let Action::Jump { to, .. } = &mut self.commands[jump].action {
            *to = next;
        }
    }

    fn add(&mut self, piece: Piece) -> Result<()> {
        let is_sql = matches!(piece, Piece::Sql(_));
        match piece {
            Piece::Sql(text) => self.push(Action::Sql { text, gset: None }),
            Piece::Meta(text) => {
                let (name, arguments) = first_word(&text);
                self.add_meta(&name.to_ascii_lowercase(), arguments)?;
            }
        }
        self.follows_sql = is_sql;
        Ok(())
    }

    fn add_meta(&mut self, name: &str, arguments: &str) -> Result<()> {
        match name {
            "set" => {
                let (variable, expression) = first_word(arguments);
                ensure!(is_name(variable), "{variable:?} is not a variable name");
                self.push(Action::Set(variable.to_owned(), Expression::parse(expression)?));
            }
            "sleep" => self.push(sleep(arguments).context("expected \\sleep NUMBER [us|ms|s]")?),
            "gset" => {
                let is_prefix = arguments.is_empty() || is_name(arguments);
                ensure!(is_prefix, "{arguments:?} is not a prefix for variable names");
                match self.commands.last_mut().map(|command| &mut command.action) {
                    Some(Action::Sql { gset, .. }) if self.follows_sql => {
                        *gset = Some(arguments.to_owned());
                    }
                    _ => bail!("\\gset must follow a query"),
                }
            }
            "if" => {
                let skip = Some(self.jump(Some(Expression::parse(arguments)?)));
                self.open.push(Conditional { place: self.place.clone(), skip, exits: Vec::new() });
            }
            "else" | "endif" if !arguments.is_empty() => bail!("\\{name} takes no argument"),
            "elif" | "else" => {
                let mut open = self.open.pop().with_context(|| format!("\\{name} has no \\if"))?;
                let skip = open.skip.take().with_context(|| format!("\\{name} follows \\else"))?;
                open.exits.push(self.jump(None));
                self.land(skip);
                if name == "elif" {
                    open.skip = Some(self.jump(Some(Expression::parse(arguments)?)));
                }
                self.open.push(open);
            }
            "endif" => {
                let open = self.open.pop().context("\\endif has no \\if")?;
                open.exits.into_iter().chain(open.skip).for_each(|jump| self.land(jump));
            }
            _ => bail!(
                "\\{} is not supported; the meta-commands are \\set, \\gset, \\if, \\elif, \\else, \
                 \\endif and \\sleep",
                name.escape_debug()
            ),
        }
        Ok(())
    }
}

fn sleep(arguments: &str) -> Option<Action> {
    // A unit may follow a number without a space.
    let (amount, unit) = match arguments.find(|sign: char| !sign.is_ascii_digit()) {
        Some(end @ 1..) => arguments.split_at(end),
        _ => first_word(arguments),
    };
    let micros = match unit.trim().to_ascii_lowercase().as_str() {
        "us" => 1,
        "ms" => 1_000,
        "s" | "" => 1_000_000,
        _ => return None,
    };
    Some(Action::Sleep(Expression::parse(amount).ok()?, micros))
}
