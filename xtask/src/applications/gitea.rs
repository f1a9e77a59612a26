//! Gitea: repositories with issues, through the REST API.

use super::context::{Context, expect_count};
use crate::external::process::{Result, free_port, unprivileged};
use crate::external::servers::Login;

/// Occurs once for each issue in a response.
const TITLE: &str = r#""title":"#;

/// Sends a request with a body, and returns the response.
type Call<'a> = &'a dyn Fn(&str, &str) -> Result<String>;

pub(super) fn run(context: &Context) -> Result<()> {
    let http_port = free_port()?;
    let Login { port, user, password, database, .. } = &context.login;
    let ssl_mode = context.login.ssl_mode();
    let settings = format!(
        "[database]
        DB_TYPE = postgres
        HOST = 127.0.0.1:{port}
        NAME = {database}
        USER = {user}
        PASSWD = {password}
        SSL_MODE = {ssl_mode}
        DB_RETRIES = 1
        [server]
        HTTP_ADDR = 127.0.0.1
        HTTP_PORT = {http_port}
        DISABLE_SSH = true
        OFFLINE_MODE = true
        [security]
        INSTALL_LOCK = true
        [indexer]
        ISSUE_INDEXER_TYPE = db
        [cron.update_checker]
        ENABLED = false
        [federation]
        ENABLED = false"
    );
    context.write("template.ini", &settings)?;
    let as_owner = |command| unprivileged(command, &context.directory);
    // Gitea adds its secrets to the file, so it must own it.
    context.run(as_owner(context.command("cp")).args(["template.ini", "app.ini"]))?;
    let gitea = |arguments: &str| {
        let mut gitea = as_owner(context.program(&format!("gitea -c app.ini {arguments}")));
        gitea.env("GITEA_WORK_DIR", &context.directory);
        gitea
    };
    context.run(&mut gitea("migrate"))?;
    let account = "--username owner --email owner@example.com --must-change-password=false";
    context.run(&mut gitea(&format!("admin user create --random-password {account}")))?;
    let output = context.run(&mut gitea("admin user generate-access-token -u owner --raw"))?;
    let token = output.lines().last().unwrap_or_default();
    let mut server = context.start(&mut gitea("web"))?;
    server.wait_for_port(http_port)?;

    let call = |request: &str, json: &str| context.http(http_port, token, request, json);
    let totals = "SELECT num_issues, num_closed_issues, num_pulls FROM repository";
    fill(&call, "first")?;
    expect_open_crashes(&call, "first", 4)?;
    context.distribute("issue")?;
    fill(&call, "second")?;
    expect_open_crashes(&call, "second", 4)?;
    context.expect_rows(totals, "10|1|1\n10|1|1")?;
    call("PATCH /api/v1/repos/owner/first/issues/4", r#"{"state": "closed"}"#)?;
    expect_open_crashes(&call, "first", 3)?;
    expect_count(&call("GET /api/v1/repos/issues/search?q=crash&state=open", "")?, TITLE, 7)?;
    call("DELETE /api/v1/repos/owner/second", "")?;
    context.expect_rows("SELECT count(*) FROM issue", "11")?;
    context.expect_rows(totals, "10|2|1")
}

/// Creates a repository with a label, ten issues and a pull request.
fn fill(call: Call<'_>, name: &str) -> Result<()> {
    call("POST /api/v1/user/repos", &format!(r#"{{"name": "{name}", "auto_init": true}}"#))?;
    let repo = format!("/api/v1/repos/owner/{name}");
    let label = call(&format!("POST {repo}/labels"), r#"{"name": "bug", "color": "ff0000"}"#)?;
    let id = label.split([':', ',']).nth(1).ok_or("the label has no ID")?;
    call(&format!("POST {repo}/contents/a.txt"), r#"{"content": "YQo=", "new_branch": "topic"}"#)?;
    for number in 1..=10 {
        let title = ["Crash", "Typo"][number % 2];
        call(
            &format!("POST {repo}/issues"),
            &format!(r#"{{"title": "{title}", "labels": [{id}]}}"#),
        )?;
        call(&format!("POST {repo}/issues/{number}/comments"), r#"{"body": "Confirmed"}"#)?;
    }
    call(&format!("PATCH {repo}/issues/2"), r#"{"state": "closed"}"#)?;
    let pull = r#"{"title": "Fix", "head": "topic", "base": "main"}"#;
    call(&format!("POST {repo}/pulls"), pull).map(drop)
}

fn expect_open_crashes(call: Call<'_>, name: &str, expected: usize) -> Result<()> {
    let search = format!("GET /api/v1/repos/owner/{name}/issues?q=crash&labels=bug&state=open");
    expect_count(&call(&search, "")?, TITLE, expected)
}
