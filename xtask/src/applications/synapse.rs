//! Synapse: two users exchange and search messages, through the Matrix client API.

use super::context::{Context, expect_count};
use crate::external::process::{Result, free_port};

pub(super) fn run(context: &Context) -> Result<()> {
    let port = free_port()?;
    let secret = &context.login.password;
    let settings = format!(
        "
        server_name: localhost
        report_stats: false
        trusted_key_servers: []
        federation_domain_whitelist: []
        signing_key: ed25519 a {secret}AAAAAAAAAAA
        listeners:
          - port: {port}
            bind_addresses: [127.0.0.1]
            type: http
            resources: [names: [client]]
        database: {{name: psycopg2, args: {{cp_min: 2, cp_max: 5}}}}
        background_updates: {{sleep_enabled: false}}
        enable_registration: true
        enable_registration_without_verification: true
        bcrypt_rounds: 4
        caches: {{sync_response_cache_duration: 0}}
        rc_message: {{per_second: 1000, burst_count: 1000}}"
    );
    context.write("homeserver.yaml", &settings)?;
    let mut server =
        context.start(&mut context.program("synapse_homeserver -c homeserver.yaml"))?;
    server.wait_for_port(port)?;
    // Many migrations run in the background, and Synapse only logs their failures.
    let check_updates = || context.expect_rows("SELECT update_name FROM background_updates", "");
    let has_failed = || {
        std::fs::read_to_string(&context.log).is_ok_and(|log| log.contains("Error doing update"))
    };
    server.wait_until(|| check_updates().is_ok() || has_failed())?;
    check_updates()?;

    let call = |token: &str, method: &str, path: &str, json: &str| {
        context.http(port, token, &format!("{method} /_matrix/client/v3/{path}"), json)
    };
    let register = |name: &str| {
        let auth = r#""auth": {"type": "m.login.dummy"}"#;
        let account = format!(r#"{{"username": "{name}", "password": "{secret}", {auth}}}"#);
        field(&call("", "POST", "register", &account)?, "access_token")
    };
    let (sender, reader) = (register("sender")?, register("reader")?);
    let converse = |name: &str| {
        let room = call(&sender, "POST", "createRoom", r#"{"preset": "public_chat"}"#)?;
        let room = format!("rooms/{}", field(&room, "room_id")?);
        call(&reader, "POST", &format!("{room}/join"), "{}")?;
        for number in 0..20 {
            let body = ["The ranges are splitting", "Lunch is ready"][number % 2];
            let message = format!(r#"{{"msgtype": "m.text", "body": "{body}"}}"#);
            call(&sender, "PUT", &format!("{room}/send/m.room.message/{name}{number}"), &message)?;
        }
        Result::Ok(room)
    };
    let check = |rooms: &[&str]| {
        expect_count(&call(&reader, "GET", "sync", "")?, "m.text", 10 * rooms.len())?;
        for room in rooms {
            let history = call(&reader, "GET", &format!("{room}/messages?dir=b&limit=50"), "")?;
            expect_count(&history, "m.text", 20)?;
        }
        let search = r#"{"search_categories": {"room_events":
            {"search_term": "split range", "filter": {"limit": 50}}}}"#;
        let found = call(&reader, "POST", "search", search)?;
        expect_count(&found, "ranges are splitting", 10 * rooms.len())
    };
    let first = converse("first")?;
    check(&[&first])?;
    context.distribute("events")?;
    let second = converse("second")?;
    check(&[&first, &second])
}

/// Extracts a string without escapes from a response.
fn field(response: &str, name: &str) -> Result<String> {
    let value = response.split('"').skip_while(|part| *part != name).nth(2);
    Ok(value.ok_or_else(|| format!("no {name} in {response}"))?.to_owned())
}
