//! The SQL shell: runs statements from the command line, a file, stdin or a terminal.
//!
//! Only results go to stdout: by default as a table on a terminal, otherwise as tab-separated rows.
//! All other output goes to stderr. A script stops at its first error with exit status 1.
//!
//! The modules are listed in reading order.

#![expect(
    clippy::disallowed_methods,
    reason = "a client: it has files, a terminal and a clock of its own"
)]

// Its `eprint` and `eprintln` replace the standard macros throughout this crate.
#[macro_use]
extern crate cli_client;

mod files;
mod history;
mod interrupt;
mod keywords;
mod lines;
mod options;
mod reconnect;
mod type_ahead;
mod typed_data;
mod variables;

mod highlight;
mod output;
mod source;

mod pager;
mod progress;

mod help;
mod pset;
mod statement;

mod buffer;
mod complete;
mod copy;
mod describe;
mod login;

mod interactive;
mod meta;

use std::fs::File;
use std::io::{self, BufReader, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use cli_client::{Client, Server};
use tokio::runtime::Runtime;

use interrupt::Interrupt;
use options::Format;
use source::{Item, Source};

pub use options::Statements;

/// The cluster that `\demo` controls.
pub trait DemoCluster {
    /// Runs a `\demo` command and returns its output.
    fn command(&mut self, words: &[&str]) -> anyhow::Result<String>;
    /// Returns the SQL address of a running node, given by its number or its region.
    fn address(&self, target: &str) -> anyhow::Result<std::net::SocketAddr>;
    /// Returns each node's SQL address, and whether the node is running.
    fn servers(&self) -> Vec<(Server, bool)>;
}

/// The state of a shell.
struct Shell<'a> {
    runtime: &'a Runtime,
    client: Client,
    failover: reconnect::Failover,
    demo: Option<&'a mut dyn DemoCluster>,
    is_interactive: bool,
    /// Whether `\c` may ask for a password.
    may_prompt: bool,
    interrupt: Interrupt,
    /// The script must stop even if it ignores errors, for example after Ctrl-C.
    must_stop: bool,
    style: output::Style,
    pager: pager::Mode,
    /// The target of `\o`.
    redirect: Option<files::Stream>,
    /// Print each statement's duration.
    timing: bool,
    variables: variables::Variables,
    /// The last statement, for `\g`, `\watch` and `\e`.
    buffer: String,
    /// The result of `\e`, for the next prompt.
    edited: Option<buffer::Edited>,
    /// The session's search path, once a statement has set it. Completion uses it.
    search_path: Option<String>,
    /// The script files that are running, outermost first.
    scripts: Vec<PathBuf>,
    /// The value of `--encoding`.
    encoding: Option<&'static node::text::Encoding>,
    /// The key of `\restrict`.
    restriction: Option<String>,
}

/// The outcome of a statement, command or script.
#[derive(PartialEq, Eq)]
enum Outcome {
    Done,
    /// Stopped at `\q`.
    Quit,
    /// Stopped at an error, which has been reported.
    Failed,
}

impl From<bool> for Outcome {
    fn from(is_done: bool) -> Outcome {
        if is_done { Outcome::Done } else { Outcome::Failed }
    }
}

/// Runs statements from the arguments or stdin, or opens an interactive shell.
pub fn run<'a>(
    runtime: &'a Runtime,
    client: Client,
    statements: &Statements,
    demo: Option<&'a mut dyn DemoCluster>,
) -> anyhow::Result<ExitCode> {
    let is_interactive = statements.is_interactive();
    let is_terminal = io::stdout().is_terminal();
    let format = statements.format.unwrap_or(if is_terminal { Format::Table } else { Format::Tsv });
    let mut shell = Shell {
        runtime,
        failover: reconnect::Failover::new(&client),
        may_prompt: client.config.may_prompt,
        client,
        demo,
        is_interactive,
        interrupt: Interrupt::listen().context("cannot install the Ctrl-C handler")?,
        must_stop: false,
        style: output::Style::new(format, !is_interactive && statements.format.is_none()),
        pager: pager::Mode::On,
        redirect: None,
        timing: false,
        variables: variables::Variables::default(),
        buffer: String::new(),
        edited: None,
        search_path: None,
        scripts: statements.file.iter().cloned().collect(),
        encoding: statements.encoding,
        restriction: None,
    };
    let status = match is_interactive {
        true => interactive::run(&mut shell)?,
        false => run_scripts(&mut shell, statements)?,
    };
    shell.redirect.map(files::Stream::close).transpose()?;
    Ok(status)
}

fn run_scripts(shell: &mut Shell<'_>, statements: &Statements) -> anyhow::Result<ExitCode> {
    let with_stdin = match &statements.file {
        Some(file) => file.as_os_str() == "-",
        None => statements.execute.is_empty(),
    };
    let mut sources: Vec<Source<'_>> =
        statements.execute.iter().map(|text| Source::text(text)).collect();
    match &statements.file {
        Some(file) if !with_stdin => {
            let open = File::open(file).with_context(|| file.display().to_string())?;
            sources.push(Source::reader(BufReader::new(open), shell.encoding));
        }
        _ if with_stdin => {
            sources.push(Source::reader(BufReader::new(io::stdin()), shell.encoding))
        }
        _ => {}
    }
    for mut source in sources {
        match run_source(shell, &mut source)? {
            Outcome::Done => {}
            Outcome::Quit => break,
            Outcome::Failed => {
                if let Some(line) = source.item_line {
                    eprintln!("The script stopped at line {line}.");
                }
                return Ok(ExitCode::FAILURE);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a script, or the input at a prompt, up to its first error.
fn run_source(shell: &mut Shell<'_>, source: &mut Source<'_>) -> anyhow::Result<Outcome> {
    while let Some(item) = source.next()? {
        source.item_line = source.line();
        shell.must_stop = false;
        let is_typed = shell.is_interactive && source.item_line.is_none();
        let mut typed = typed_data::reader();
        let mut inline = source.data();
        let data: statement::CopyData<'_> = if is_typed { &mut typed } else { &mut inline };
        let outcome = match item {
            Item::Statement(text) => {
                shell.buffer = text;
                buffer::run(shell, data)?.into()
            }
            Item::Buffer(text) => {
                shell.buffer = text;
                Outcome::Done
            }
            Item::Command(line) => meta::run(shell, &line, data)?,
        };
        match outcome {
            Outcome::Done => {}
            Outcome::Failed if shell.variables.ignores_errors() && !shell.must_stop => {}
            outcome => return Ok(outcome),
        }
    }
    Ok(Outcome::Done)
}
