//! `meridian generate`: man pages and shell completions.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory;

use crate::args::{Args, Generate};

/// Runs the subcommand.
pub(crate) fn run(generate: Generate) -> anyhow::Result<ExitCode> {
    match generate {
        Generate::Man { directory } => std::fs::create_dir_all(&directory)
            .and_then(|()| clap_mangen::generate_to(Args::command(), &directory))
            .with_context(|| format!("cannot write man pages to {}", directory.display()))?,
        Generate::Completions { shell } => {
            // The generator panics on a write error, such as a closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "meridian", &mut script);
            std::io::stdout().write_all(&script)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
