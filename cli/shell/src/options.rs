//! The flags of the shell.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Statements to run instead of opening a shell.
#[derive(Clone, Debug, Default, Args)]
pub struct Statements {
    /// Run these statements and exit. May be repeated.
    #[arg(short = 'e', long = "execute", value_name = "SQL")]
    pub(crate) execute: Vec<String>,
    /// Run the statements in a file, after those of -e, and exit. Use - for stdin.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// The encoding of scripts that have no byte order mark. [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = node::text::encoding_named)]
    pub(crate) encoding: Option<&'static node::text::Encoding>,
    /// The format of results. [default: table on a terminal, otherwise tsv]
    #[arg(long, value_name = "FORMAT")]
    pub(crate) format: Option<Format>,
}

impl Statements {
    /// Returns the options that run only `execute`.
    pub fn only(execute: Vec<String>) -> Self {
        Statements { execute, ..Statements::default() }
    }

    /// Returns whether the statements come from a person at a terminal.
    pub fn is_interactive(&self) -> bool {
        self.execute.is_empty() && self.file.is_none() && std::io::stdin().is_terminal()
    }
}

/// The format of the shell's results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[value(alias = "aligned")]
    Table,
    Csv,
    Json,
    Markdown,
    Tsv,
}
