//! Changes passwords, their expiry, connection limits and the access rules.

use sql_auth::rules;
use sql_auth::verifier::{self, Verifier, random_bytes};
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::logins::Logins;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_exec::sink::Notice;
use sql_parse::{DatabaseOption, LoginSpec, SetHbaRules};
use sql_statement::context::editor::{CatalogEditor, EditorSession};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::secret::Secret;
use sql_values::types::{Datum, SqlType, TextFormat};
use txn::Env;

use crate::change::{self, Done, Run};
use crate::errors::{invalid_value, notice};

const MAX_PASSWORD_BYTES: usize = 1_024;

impl Run for SetHbaRules {
    const NAME: &str = "ALTER SYSTEM";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        cx.current_role.check_superuser("change hba_rules")?;
        self.0.as_deref().map(rules::parse).transpose()?;
        change_logins(cx, |logins| logins.rules.clone_from(&self.0)).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Applies a role's login options. The caller has checked the privileges.
pub(super) async fn set_role_login(
    cx: &mut CatalogEditor<'_>,
    role: u32,
    spec: &LoginSpec,
) -> SqlResult<Vec<Notice>> {
    if spec.password.is_none() && !spec.has_limits() {
        return Ok(Vec::new());
    }
    let env = cx.session.engine.env.clone();
    let mut notices = Vec::new();
    let valid_until =
        spec.valid_until.as_deref().map(|text| expiry(&cx.session, text)).transpose()?;
    let limit = spec.connection_limit.as_deref().map(connection_limit).transpose()?;
    let mut verifier = None;
    if let Some(Some(password)) = &spec.password {
        // Hashing takes milliseconds, so other sessions must not wait for this thread.
        env.tasks.hand_over();
        verifier = verifier_of(&password.0, &env)?;
        if verifier.is_none() {
            notices.push(notice("empty string is not a valid password, clearing password".into()));
        }
    }
    let changed = change_logins(cx, |logins| {
        if verifier.is_some() && logins.mock_key.0.is_empty() {
            logins.mock_key = Secret(random_bytes::<32>(|| env.rng.next_u64()).to_vec());
        }
        let mut login = logins.of_role(role);
        if spec.password.is_some() {
            login.verifier = verifier.map(|verifier| Secret(verifier.encode()));
        }
        login.valid_until = valid_until.or(login.valid_until);
        login.connection_limit = limit.unwrap_or(login.connection_limit);
        if login != logins.of_role(role) {
            logins.roles.set(role, Some(login));
        }
    });
    changed.await.map(|()| notices)
}

/// Sets root's password unless its login options were changed before. Returns whether root has
/// `password` afterwards.
#[txn::boxed]
pub async fn set_initial_root_password(
    cx: &mut CatalogEditor<'_>,
    password: &str,
) -> SqlResult<bool> {
    change::enter(cx).await?;
    let table = cx.roles().await?;
    let roles = table.as_ref().and_then(|table| table.roles());
    let known = roles.and_then(|roles| roles.logins.roles.get(BOOTSTRAP_ROLE).cloned());
    if let Some(known) = known {
        let verifier = known.verifier.and_then(|text| Verifier::parse(&text.0));
        return Ok(verifier.is_some_and(|verifier| verifier.matches(password)));
    }
    let spec = LoginSpec { password: Some(Some(Secret(password.into()))), ..LoginSpec::default() };
    Ok(set_role_login(cx, BOOTSTRAP_ROLE, &spec).await?.is_empty())
}

/// Applies the CONNECTION LIMIT among a database's options, if there is one.
pub(crate) async fn set_database_limit(
    cx: &mut CatalogEditor<'_>,
    database: DatabaseId,
    options: &[DatabaseOption],
) -> SqlResult<()> {
    let Some(option) = options.iter().find(|option| option.name == "connection_limit") else {
        return Ok(());
    };
    let limit = option.value.as_deref().map_or(Ok(None), connection_limit)?;
    let changed = change_logins(cx, |logins| {
        logins.database_limits.remove(&database);
        logins.database_limits.extend(limit.map(|limit| (database, limit)));
    });
    changed.await
}

async fn change_logins(
    cx: &mut CatalogEditor<'_>,
    change: impl FnOnce(&mut Logins),
) -> SqlResult<()> {
    cx.change_roles(|roles| {
        change(&mut roles.logins);
        Ok(())
    })
    .await
}

/// Hashes a password, or reads a verifier that the client computed. An empty password has none.
fn verifier_of(password: &str, env: &Env) -> SqlResult<Option<Verifier>> {
    if password.len() > MAX_PASSWORD_BYTES {
        let text = format!("password exceeds the limit of {MAX_PASSWORD_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    let digest = password.strip_prefix("md5").unwrap_or_default();
    if digest.len() == 32 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(SqlError::unsupported("an MD5 password hash")
            .hint("Give the password itself, or a SCRAM-SHA-256 verifier."));
    }
    if !password.starts_with(verifier::PREFIX) {
        let hash = || Verifier::new(password, random_bytes(|| env.rng.next_u64()));
        return Ok((!password.is_empty()).then(hash));
    }
    let invalid = || invalid_value("invalid SCRAM verifier");
    let verifier = Verifier::parse(password).ok_or_else(invalid)?;
    Ok((!verifier.matches("")).then_some(verifier))
}

fn expiry(session: &EditorSession<'_>, text: &str) -> SqlResult<i64> {
    let present = session.settings.present();
    let format = TextFormat::new(&present.time_zone, session.statement_time);
    match Datum::parse_text(SqlType::TimestampTz(None), text, &format.with_style(present.style))? {
        Datum::TimestampTz(micros) => Ok(micros),
        _ => Err(SqlError::internal("VALID UNTIL is not a timestamp")),
    }
}

/// Parses a limit. `None` stands for -1, which is unlimited.
fn connection_limit(text: &str) -> SqlResult<Option<u32>> {
    match text.parse::<i32>() {
        Ok(limit @ -1..) => Ok(u32::try_from(limit).ok()),
        _ => Err(invalid_value(format!("invalid connection limit: {text}"))),
    }
}
