//! Parses the commands of the replication protocol.

use sql_replication::Lsn;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat};

/// Far more than the options of any consumer take.
const MAX_COMMAND_BYTES: usize = 1 << 20;

/// Options in the client's order, each with an optional value.
pub(super) type OptionList = Vec<(String, Option<String>)>;

/// What CREATE_REPLICATION_SLOT does with the slot's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotAction {
    Export,
    Use,
    Nothing,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Command {
    IdentifySystem,
    CreateSlot { name: String, plugin: String, is_temporary: bool, snapshot: SnapshotAction },
    DropSlot { name: String, waits: bool },
    Start { name: String, from: Lsn, options: OptionList },
}

/// Returns the refusal of physical replication.
pub(super) fn physical() -> SqlError {
    SqlError::unsupported("physical replication").hint("Use logical replication, or BACKUP.")
}

/// Returns the refusal of a slot that decodes prepared transactions.
pub(super) fn two_phase() -> SqlError {
    SqlError::unsupported("decoding of prepared transactions")
}

/// Returns `None` if the text is SQL.
pub(super) fn parse(text: &str) -> Option<SqlResult<Command>> {
    let mut input = Input(text);
    let first = input.word();
    let read: fn(&mut Input<'_>) -> SqlResult<Command> = match first?.as_str() {
        "identify_system" => |_| Ok(Command::IdentifySystem),
        "create_replication_slot" => create_slot,
        "drop_replication_slot" => drop_slot,
        "start_replication" => start,
        "alter_replication_slot" => |_| Err(SqlError::unsupported("ALTER_REPLICATION_SLOT")),
        "base_backup" | "read_replication_slot" | "timeline_history" | "upload_manifest" => {
            |_| Err(physical())
        }
        _ => return None,
    };
    if text.len() > MAX_COMMAND_BYTES {
        let text = format!("a replication command has at most {MAX_COMMAND_BYTES} bytes");
        return Some(Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)));
    }
    Some(read(&mut input).and_then(|command| {
        input.symbol(';');
        if input.0.trim_ascii().is_empty() { Ok(command) } else { Err(input.unexpected()) }
    }))
}

fn create_slot(input: &mut Input<'_>) -> SqlResult<Command> {
    let name = input.identifier()?;
    let is_temporary = input.keyword("temporary");
    if input.keyword("physical") {
        return Err(physical());
    }
    input.expect("logical")?;
    let plugin = input.identifier()?;
    let mut options = input.options()?;
    if options.is_empty() {
        // The syntax before PostgreSQL 15.
        while let Some(word) = input.word() {
            let snapshot = |action: &str| ("snapshot".to_owned(), Some(action.to_owned()));
            options.push(match word.as_str() {
                "export_snapshot" => snapshot("export"),
                "noexport_snapshot" => snapshot("nothing"),
                "use_snapshot" => snapshot("use"),
                _ => (word, None),
            });
        }
    }
    let mut snapshot = SnapshotAction::Export;
    for (at, (option, value)) in options.iter().enumerate() {
        if options[..at].iter().any(|(earlier, _)| earlier == option) {
            return Err(syntax_error("conflicting or redundant options"));
        }
        match (option.as_str(), value.as_deref()) {
            ("snapshot", Some("export")) => snapshot = SnapshotAction::Export,
            ("snapshot", Some("nothing")) => snapshot = SnapshotAction::Nothing,
            ("snapshot", Some("use")) => snapshot = SnapshotAction::Use,
            ("snapshot", value) => {
                let text = format!(
                    "unrecognized value for CREATE_REPLICATION_SLOT option \"snapshot\": \"{}\"",
                    value.unwrap_or_default()
                );
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
            }
            ("two_phase", value) if is_on(option, value)? => return Err(two_phase()),
            // Every slot survives a failover.
            ("two_phase" | "failover", value) => is_on(option, value).map(drop)?,
            _ => return Err(syntax_error(format!("unrecognized option: {option}"))),
        }
    }
    Ok(Command::CreateSlot { name, plugin, is_temporary, snapshot })
}

fn is_on(option: &str, value: Option<&str>) -> SqlResult<bool> {
    match Datum::parse_text(SqlType::Bool, value.unwrap_or("on"), &TextFormat::UTC) {
        Ok(value) => Ok(value == Datum::Bool(true)),
        Err(_) => Err(syntax_error(format!("{option} requires a Boolean value"))),
    }
}

fn drop_slot(input: &mut Input<'_>) -> SqlResult<Command> {
    Ok(Command::DropSlot { name: input.identifier()?, waits: input.keyword("wait") })
}

fn start(input: &mut Input<'_>) -> SqlResult<Command> {
    let name = if input.keyword("slot") { input.identifier()? } else { return Err(physical()) };
    if !input.keyword("logical") {
        return Err(physical());
    }
    Ok(Command::Start { name, from: input.lsn()?, options: input.options()? })
}

fn syntax_error(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, text)
}

/// The unread part of a command.
#[derive(Clone, Copy)]
struct Input<'a>(&'a str);

impl<'a> Input<'a> {
    fn unexpected(&self) -> SqlError {
        match self.0.split_ascii_whitespace().next() {
            Some(next) => {
                let shown = &next[..next.floor_char_boundary(64)];
                syntax_error(format!("syntax error at or near \"{shown}\""))
            }
            None => syntax_error("syntax error at end of input"),
        }
    }

    /// Skips white space and takes the following characters that `belongs` accepts, if any.
    fn run(&mut self, belongs: fn(char) -> bool) -> Option<&'a str> {
        let text = self.0.trim_ascii_start();
        let (run, rest) = text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()));
        self.0 = rest;
        Some(run).filter(|run| !run.is_empty())
    }

    /// Takes an unquoted name or number, in lower case.
    fn word(&mut self) -> Option<String> {
        let word = self.run(|c| c.is_ascii_alphanumeric() || "_$".contains(c) || !c.is_ascii());
        word.map(str::to_ascii_lowercase)
    }

    fn keyword(&mut self, wanted: &str) -> bool {
        let mut ahead = *self;
        let is_next = ahead.word().is_some_and(|word| word == wanted);
        if is_next {
            *self = ahead;
        }
        is_next
    }

    fn expect(&mut self, wanted: &str) -> SqlResult<()> {
        if self.keyword(wanted) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn symbol(&mut self, wanted: char) -> bool {
        let rest = self.0.trim_ascii_start().strip_prefix(wanted);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// Takes a text between quotes, in which a doubled quote stands for itself.
    fn quoted(&mut self, quote: char) -> SqlResult<Option<String>> {
        if !self.symbol(quote) {
            return Ok(None);
        }
        let mut text = String::new();
        loop {
            let end = self.0.split_once(quote);
            let (part, rest) = end.ok_or_else(|| syntax_error("unterminated quoted string"))?;
            text.push_str(part);
            self.0 = rest.strip_prefix(quote).unwrap_or(rest);
            if self.0.len() == rest.len() {
                return Ok(Some(text));
            }
            text.push(quote);
        }
    }

    fn identifier(&mut self) -> SqlResult<String> {
        let name = self.quoted('"')?.or_else(|| self.word());
        name.ok_or_else(|| self.unexpected())
    }

    fn lsn(&mut self) -> SqlResult<Lsn> {
        let before = *self;
        let text = self.run(|c| c.is_ascii_hexdigit() || c == '/').unwrap_or_default();
        let value = Datum::parse_text(SqlType::PgLsn, text, &TextFormat::UTC).ok();
        value.and_then(|value| value.as_lsn()).map(Lsn).ok_or_else(|| before.unexpected())
    }

    /// Takes a list in parentheses, if there is one.
    fn options(&mut self) -> SqlResult<OptionList> {
        let mut options = Vec::new();
        if !self.symbol('(') {
            return Ok(options);
        }
        loop {
            let name = self.identifier()?;
            let value = match self.quoted('\'')? {
                Some(text) => Some(text),
                None => self.quoted('"')?.or_else(|| self.word()),
            };
            options.push((name, value));
            if self.symbol(')') {
                return Ok(options);
            }
            if !self.symbol(',') {
                return Err(self.unexpected());
            }
        }
    }
}
