//! Gitea: a repository with issues, through the REST API.

use super::context::{Context, expect_count};
use crate::external::process::{Result, free_port, unprivileged};
use crate::external::servers::Login;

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
    call("POST /api/v1/user/repos", r#"{"name": "demo", "auto_init": true}"#)?;
    let repo = "/api/v1/repos/owner/demo";
    call(&format!("POST {repo}/labels"), r#"{"name": "bug", "color": "ff0000"}"#)?;
    call(&format!("POST {repo}/contents/a.txt"), r#"{"content": "YQo=", "new_branch": "topic"}"#)?;
    for number in 1..=10 {
        let title = ["Crash", "Typo"][number % 2];
        call(&format!("POST {repo}/issues"), &format!(r#"{{"title": "{title}", "labels": [1]}}"#))?;
        call(&format!("POST {repo}/issues/{number}/comments"), r#"{"body": "Confirmed"}"#)?;
    }
    call(&format!("PATCH {repo}/issues/2"), r#"{"state": "closed"}"#)?;
    call(&format!("POST {repo}/pulls"), r#"{"title": "Fix", "head": "topic", "base": "main"}"#)?;
    let found = call(&format!("GET {repo}/issues?q=crash&labels=bug&state=open"), "")?;
    expect_count(&found, r#""title":"#, 4)?;
    context.expect_rows("SELECT num_issues, num_closed_issues, num_pulls FROM repository", "10|1|1")
}
