//! The SQL behind a history's operations.
//!
//! It has a file of its own, so that other checkers read the history as before, and need not parse
//! several times its size.

use std::collections::BTreeMap;
use std::io::{self, Write};

use super::{History, Kind};
use crate::value::{self, Value};

/// The memory for the SQL of one history. Later operations have none.
const MAX_BYTES: usize = 256 << 20;
/// The characters that are kept of a result.
const RESULT_CHARS: usize = 200;

/// A statement that a client sent. Times are nanoseconds since the start of the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The text, with values in place of parameters.
    pub text: String,
    /// When it was sent.
    pub sent_ns: u64,
    /// When the answer arrived, and its summary. `None` if the client stopped waiting.
    pub answer: Option<(u64, String)>,
}

impl Statement {
    /// Records the answer. Of a long result it keeps both ends.
    pub fn answered(&mut self, at_ns: u64, result: &str) {
        self.answer = Some((at_ns, abridged(result, RESULT_CHARS)));
    }

    /// Returns the summary of the answer.
    pub fn result(&self) -> &str {
        self.answer.as_ref().map_or("no answer", |(_, result)| result)
    }

    /// Returns the memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.text.len() + self.result().len()
    }

    fn to_value(&self) -> Value {
        let (answered, result) = self.answer.clone().unzip();
        Value::Map(vec![
            (Value::keyword("text"), Value::Str(self.text.clone())),
            (Value::keyword("sent"), self.sent_ns.into()),
            (Value::keyword("answered"), answered.into()),
            (Value::keyword("result"), result.map_or(Value::Nil, Value::Str)),
        ])
    }

    fn from_value(map: &Value) -> Option<Statement> {
        let text = |name| Some(map.get(name)?.name()?.to_owned());
        let answer = number(map, "answered").zip(text("result"));
        Some(Statement { text: text("text")?, sent_ns: number(map, "sent")?, answer })
    }
}

fn number(map: &Value, name: &str) -> Option<u64> {
    u64::try_from(map.get(name)?.as_int()?).ok()
}

/// Replaces the middle of a text of over `most` characters.
pub fn abridged(text: &str, most: usize) -> String {
    let start = text.char_indices().nth(most / 2).map(|(at, _)| at);
    let end = text.char_indices().nth_back(most / 2).map(|(at, _)| at);
    match start.zip(end) {
        Some((start, end)) if start < end => format!("{} … {}", &text[..start], &text[end..]),
        _ => text.to_owned(),
    }
}

/// The statements of each operation, by the index of its invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Statements {
    by_entry: BTreeMap<u64, Vec<Statement>>,
    bytes: usize,
}

impl Statements {
    pub(super) fn add(&mut self, entry: u64, statements: Vec<Statement>) {
        if !statements.is_empty() && self.bytes < MAX_BYTES {
            self.bytes += statements.iter().map(Statement::bytes).sum::<usize>();
            self.by_entry.insert(entry, statements);
        }
    }
}

impl History {
    /// Returns the SQL of the operation whose invocation has this index, if it was recorded.
    pub fn statements(&self, entry: u64) -> &[Statement] {
        self.statements.by_entry.get(&entry).map_or(&[], Vec::as_slice)
    }

    /// Writes a line of JSON for each operation that has SQL.
    pub fn write_statements(&self, out: &mut impl Write) -> io::Result<()> {
        self.statements.by_entry.iter().try_for_each(|(entry, statements)| {
            let sql = statements.iter().map(Statement::to_value).collect();
            let line = Value::Map(vec![
                (Value::keyword("index"), (*entry).into()),
                (Value::keyword("time"), self.ops[*entry as usize].time_ns.into()),
                (Value::keyword("sql"), Value::List(sql)),
            ]);
            writeln!(out, "{}", line.json())
        })
    }

    /// Reads what [`Self::write_statements`] wrote for this history. An error changes nothing.
    pub fn read_statements(&mut self, text: &str) -> Result<(), String> {
        let mut all = Statements::default();
        for (line, map) in (1..).zip(value::read_all(text)?) {
            let sql = map.get("sql").and_then(Value::as_list);
            let sql = sql.and_then(|sql| sql.iter().map(Statement::from_value).collect());
            let sql = sql.ok_or_else(|| format!("line {line}: expected a list of statements"))?;
            let op = number(&map, "index").and_then(|index| self.ops.get(index as usize));
            let time = number(&map, "time");
            let op = op.filter(|op| op.kind == Kind::Invoke && Some(op.time_ns) == time);
            all.add(
                op.ok_or_else(|| format!("line {line} belongs to another history"))?.index,
                sql,
            );
        }
        self.statements = all;
        Ok(())
    }
}
