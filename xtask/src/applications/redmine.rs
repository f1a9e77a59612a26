//! Redmine: a job through its models, and its own tests.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::context::{Context, expect_count};
use crate::external::install::{cache, cached, debian, debian_source, run_installer};
use crate::external::process::Result;

const VERSION: &str = "5.0.4";
/// The unit tests of projects and of the tables that have their ID.
const TESTS: [&str; 14] = [
    "activity",
    "board",
    "enabled_module",
    "issue",
    "issue_category",
    "issue_subtasking",
    "member",
    "news",
    "project",
    "project_copy",
    "query",
    "search",
    "time_entry",
    "version",
];
/// This test needs another locale than C, also on PostgreSQL.
const EXCLUDED: &str = "case_insensitive_with_accented_characters";
const TESTS_DEADLINE: Duration = Duration::from_secs(3600);

pub(super) fn install() -> Result<PathBuf> {
    debian("redmine", VERSION, &["ruby-pg"])
}

/// Also unpacks the tests, which only the source package has.
pub(super) fn install_tests(name: &str) -> Result<PathBuf> {
    cached(name, VERSION, |directory| {
        fs::create_dir_all(directory)?;
        debian_source("redmine", "bookworm", directory)?;
        let archive = format!("redmine_{VERSION}.orig.tar.xz");
        let unpack = ["--strip-components=1", "--no-same-owner", "-xf", &archive];
        run_installer(Command::new("tar").args(unpack).current_dir(directory))
    })?;
    install()
}

fn ruby(context: &Context, environment: &str, arguments: &str) -> Command {
    let mut ruby = context.command("ruby");
    ruby.envs([("RAILS_ENV", environment), ("REDMINE_LANG", "en"), ("SCHEMA", "schema.rb")]);
    ruby.env("SECRET_KEY_BASE", &context.login.password).args(arguments.split(' '));
    ruby
}

fn migrate(context: &Context, environment: &str) -> Result<()> {
    context.copy(&context.installed.join("usr/share/redmine/."))?;
    // Debian links these to system directories.
    for link in ["Gemfile.lock", "instances", "config/database.yml"] {
        fs::remove_file(context.directory.join(link))?;
    }
    fs::create_dir_all(context.directory.join("instances/default/config"))?;
    let settings = format!("{environment}: {{adapter: postgresql}}");
    context.write("instances/default/config/database.yml", &settings)?;
    context.write("Gemfile.local", "gem 'pg'")?;
    context.run(&mut ruby(context, environment, "bin/rake db:migrate")).map(drop)
}

pub(super) fn run(context: &Context) -> Result<()> {
    migrate(context, "production")?;
    let run = |script: &str| {
        context.run(&mut ruby(context, "production", &format!("bin/rails runner {script}")))
    };
    expect_count(&run("issues.rb first")?, "found 10, open 16, hours 30.0", 1)?;
    context.distribute("issues")?;
    expect_count(&run("issues.rb second")?, "found 10, open 16, hours 30.0", 1)?;
    expect_count(&run("move.rb")?, "found 20, open 32, hours 60.0", 1)?;
    let issues = "SELECT count(*), max(rgt), count(DISTINCT project_id) FROM issues";
    context.expect_rows(issues, "42|42|1")
}

/// Runs the tests. A run that distributes the database, with their fixtures, then repeats them.
pub(super) fn run_tests(context: &Context) -> Result<()> {
    migrate(context, "test")?;
    // Rails would create the database again from this dump of its schema.
    fs::remove_file(context.directory.join("schema.rb"))?;
    context.copy(&cache().join("redmine-tests/test"))?;
    let files = TESTS.map(|name| format!("test/unit/{name}_test.rb")).join(" ");
    let test = || {
        let arguments = format!("bin/rails test --seed 1 --exclude /{EXCLUDED}/ {files}");
        let mut tests = context.start(&mut ruby(context, "test", &arguments))?;
        tests.deadline = TESTS_DEADLINE;
        Result::Ok(tests.finish()?)
    };
    test()?;
    if context.tenant.is_some() {
        context.distribute("issues")?;
        test()?;
    }
    let passes = 1 + usize::from(context.tenant.is_some());
    expect_count(&fs::read_to_string(&context.log)?, " 0 failures, 0 errors", passes)
}
