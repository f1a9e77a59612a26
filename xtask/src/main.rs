//! `cargo xtask`: lists and runs the project's checks, long tests and benchmarks.

#![expect(clippy::print_stdout, reason = "the task list is this program's output")]

mod applications;
mod bench;
mod consumers;
mod external;
mod hot_functions;
mod lint;
mod package;
mod package_tests;
mod parallel_reads;
mod suites;
mod tasks;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use tasks::{GROUPS, Task};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let name = args.first().map_or("list", String::as_str);
    if matches!(name, "list" | "help" | "--help" | "-h") {
        list();
        return ExitCode::SUCCESS;
    }
    let Some(task) = tasks::all().find(|task| task.name == name) else {
        eprintln!("unknown task \"{name}\": run `cargo xtask` to list the tasks");
        return ExitCode::from(2);
    };
    let outcome = match name {
        "package" => build_packages(task, &args[1..]),
        "applications" => run_applications(task, &args[1..]).map_err(|error| error.to_string()),
        "consumers" => run_consumers(task, &args[1..]).map_err(|error| error.to_string()),
        "parallel-reads" => run_recipes(task).map_err(|error| error.to_string()),
        "bench" => run_benchmarks(task, &args[1..]).map_err(|error| error.to_string()),
        "lint-packages" => lint::packages(&workspace_root()).map_err(|error| error.to_string()),
        "test-packages" => build_default(task)
            .and_then(|()| package_tests::test_sources(&workspace_root()))
            .map_err(|error| error.to_string()),
        "check-packages" => {
            package_tests::check_installed(&workspace_root(), &args[1..], || build_default(task))
                .map_err(|error| error.to_string())
        }
        "hot-functions" => hot_functions::write(&workspace_root(), &args[1..]),
        "suites" => {
            suites::run(&args[1..], || Ok(run(task, &[])?)).map_err(|error| error.to_string())
        }
        "lint-scripts" => run(task, &[])
            .and_then(|()| lint::scripts(&workspace_root()).map_err(|error| error.to_string())),
        _ => run(task, &args[1..]),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("task {name} failed: {message}");
            ExitCode::FAILURE
        }
    }
}

fn list() {
    println!("Usage: cargo xtask TASK [ARGUMENTS]\nArguments go to the task's last command.");
    for (title, tasks) in GROUPS {
        println!("\n{title}:");
        for task in *tasks {
            println!("  {:<20}{}", task.name, task.about);
        }
    }
}

fn workspace_root() -> PathBuf {
    // `cargo run` sets the variable. The compiled-in path is stale if the checkout has moved.
    let own = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
    Path::new(&own).parent().expect("xtask is inside the workspace").to_owned()
}

/// Builds the binary with the task's commands, unless `MERIDIAN` names one.
fn build_default(task: &Task) -> external::process::Result<()> {
    if std::env::var_os("MERIDIAN").is_none() {
        run(task, &[])?;
    }
    Ok(())
}

/// Builds the binary with the task's commands, unless one was given, and packages it.
fn build_packages(task: &Task, args: &[String]) -> Result<(), String> {
    let options = package::Options::parse(&workspace_root(), args)?;
    if options.needs_build {
        run(task, &[])?;
    }
    package::build(&workspace_root(), &options).map_err(|error| error.to_string())
}

/// Builds the binary with the task's commands, unless `MERIDIAN` names one, and runs applications.
fn run_applications(task: &Task, args: &[String]) -> external::process::Result<()> {
    let options = applications::Options::parse(args)?;
    build_default(task)?;
    applications::run(&options)
}

/// Builds the binary with the task's commands, unless `MERIDIAN` names one, and runs consumers.
fn run_consumers(task: &Task, args: &[String]) -> external::process::Result<()> {
    let options = consumers::Options::parse(args)?;
    build_default(task)?;
    consumers::run(&options)
}

/// Builds the binary with the task's commands, unless `MERIDIAN` names one, and runs the recipes.
fn run_recipes(task: &Task) -> external::process::Result<()> {
    build_default(task)?;
    parallel_reads::run(&workspace_root())
}

/// Builds the binary with the task's commands, unless one was given, and runs benchmarks.
fn run_benchmarks(task: &Task, args: &[String]) -> external::process::Result<()> {
    let options = bench::Options::parse(args)?;
    if options.binary.is_none() && std::env::var_os("MERIDIAN").is_none() {
        run(task, &[])?;
    }
    bench::run(&options)
}

/// Runs the task's commands in order and stops at the first failure.
fn run(task: &Task, args: &[String]) -> Result<(), String> {
    for (index, line) in task.commands.iter().enumerate() {
        let args = if index + 1 == task.commands.len() { args } else { &[] };
        eprintln!("+ {line} {}", args.join(" "));
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{line} \"$@\""), "sh"]).args(args);
        // Build scripts that watch the variables set by `cargo run` would otherwise run again.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
                shell.env_remove(&name);
            }
        }
        let status = shell.current_dir(workspace_root()).status();
        let status = status.map_err(|error| format!("cannot start sh: {error}"))?;
        if !status.success() {
            return Err(format!("`{line}` ended with {status}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_have_distinct_names_and_existing_scripts() {
        for task in tasks::all() {
            assert_eq!(tasks::all().filter(|other| other.name == task.name).count(), 1);
            let words = task.commands.iter().flat_map(|line| line.split(' '));
            for script in words.filter(|word| word.ends_with(".sh") || word.ends_with(".py")) {
                assert!(workspace_root().join(script).is_file(), "{script}");
            }
        }
    }

    #[test]
    fn only_the_last_command_receives_the_arguments_unexpanded() {
        let task = Task { name: "t", about: "", commands: &["test $# = 0", "test 'a $b' ="] };
        assert_eq!(run(&task, &["a $b".into()]), Ok(()));
        assert!(run(&task, &["other".into()]).is_err());
    }

    #[test]
    fn a_failed_command_fails_the_task() {
        let task = Task { name: "t", about: "", commands: &["false", "true"] };
        assert!(run(&task, &[]).unwrap_err().contains("`false`"));
    }
}
