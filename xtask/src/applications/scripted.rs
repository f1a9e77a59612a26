//! The applications whose jobs are scripts in `cli/clients/applications`.

use std::fs;

use super::context::{Context, expect_count};
use crate::external::process::Result;

pub(super) fn wagtail(context: &Context) -> Result<()> {
    fs::remove_file(context.directory.join("requirements.txt"))?;
    context.run(&mut context.program("wagtail start website ."))?;
    context.run(&mut context.program("python pages.py"))?;
    context.expect_rows("SELECT count(*) FROM wagtailcore_page WHERE live AND depth = 3", "10")
}

pub(super) fn airflow(context: &Context) -> Result<()> {
    for arguments in ["db migrate", "dags test totals", "scheduler --num-runs 8 --skip-serve-logs"]
    {
        let mut airflow = context.program(&format!("airflow {arguments}"));
        airflow.env("AIRFLOW_HOME", &context.directory).envs([
            (
                "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN",
                context.login.url().replacen(':', "+psycopg2:", 1).as_str(),
            ),
            ("AIRFLOW__CORE__LOAD_EXAMPLES", "false"),
            ("AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION", "false"),
            ("AIRFLOW__CORE__PARALLELISM", "1"),
            ("AIRFLOW__SCHEDULER__SCHEDULER_IDLE_SLEEP_TIME", "0.1"),
        ]);
        context.run(&mut airflow)?;
    }
    let total = "SELECT value FROM xcom_v2 JOIN task_instance t ON t.id = task_instance_id \
        WHERE task_id = 'total'";
    context.expect_rows(total, "14")?;
    let runs = "SELECT dag_id, state, count(*) FROM dag_run GROUP BY 1, 2 ORDER BY 1";
    context.expect_rows(runs, "daily|success|3\ntotals|success|1")
}

fn run_node(context: &Context, script: &str) -> Result<()> {
    let modules = "node_modules";
    std::os::unix::fs::symlink(context.installed.join(modules), context.directory.join(modules))?;
    let mut node = context.command("node");
    node.envs(context.login.ca.iter().map(|ca| ("NODE_EXTRA_CA_CERTS", ca)));
    context.run(node.arg(script)).map(drop)
}

pub(super) fn postgres_meta(context: &Context) -> Result<()> {
    run_node(context, "edit.mjs")?;
    context.expect_rows("SELECT count(*), sum(price) FROM shop.item", "3|8")
}

pub(super) fn pg_boss(context: &Context) -> Result<()> {
    run_node(context, "squares.mjs")?;
    context.expect_rows(
        "SELECT state, count(*), sum((output->>'square')::int), sum(retry_count)
        FROM pgboss.job WHERE name = 'squares' GROUP BY state",
        "completed|200|2686700|4",
    )
}

pub(super) fn procrastinate(context: &Context) -> Result<()> {
    let command = |arguments| context.program(&format!("procrastinate --app jobs.app {arguments}"));
    context.run(&mut command("schema --apply"))?;
    let mut first = context.start(&mut command("worker --name first"))?;
    let _second = context.start(&mut command("worker --name second"))?;
    first.wait_until(|| {
        context.expect_rows("SELECT count(*) FROM procrastinate_workers", "2").is_ok()
    })?;
    context.run(&mut context.program("python jobs.py"))?;
    let unfinished = "SELECT id FROM procrastinate_jobs WHERE status IN ('todo', 'doing') LIMIT 1";
    first.wait_until(|| context.expect_rows(unfinished, "").is_ok())?;
    let done = fs::read_to_string(context.directory.join("done.txt"))?;
    (1..=200).try_for_each(|number| expect_count(&done, &format!(" {number}\n"), 1))?;
    if !done.contains("first") || !done.contains("second") {
        return Err("one worker received no job".into());
    }
    let jobs = "SELECT status, count(*), sum(attempts) FROM procrastinate_jobs GROUP BY status";
    context.expect_rows(jobs, "succeeded|200|204")
}

pub(super) fn dbt(context: &Context) -> Result<()> {
    context.run(&mut context.program("dbt build"))?;
    context.root.sql("UPDATE orders SET amount = 50 WHERE id = 1")?;
    context.run(&mut context.program("dbt build --exclude-resource-type seed"))?;
    context.run(&mut context.program("dbt docs generate --no-compile"))?;
    let catalog = fs::read_to_string(context.directory.join("target/catalog.json"))?;
    expect_count(&catalog, "unique_id", 6)?;
    context.expect_rows("SELECT * FROM revenue ORDER BY 1", "north|70\nsouth|40")?;
    context.expect_rows("SELECT * FROM grand_total", "110")?;
    context.expect_rows("SELECT count(*), count(dbt_valid_to) FROM order_history", "5|1")
}

pub(super) fn pgvector(context: &Context) -> Result<()> {
    // PostgreSQL requires a superuser for this extension.
    context.root.sql("CREATE EXTENSION vector")?;
    context.run(&mut context.program("python neighbors.py"))?;
    context.expect_rows("SELECT count(*), max(vector_dims(embedding)) FROM items", "2001|32")
}
