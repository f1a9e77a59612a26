//! `pg_stat_ssl` and `pg_hba_file_rules`.

use sql_auth::rules::{self, Word};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, TextFormat};

use super::{Builder, SystemTables, text};

/// Adds a row for each of this node's sessions whose role's privileges the reader has.
pub(super) fn tls_sessions(tables: &SystemTables<'_>, rows: &mut Builder<'_>) -> SqlResult<()> {
    for (pid, session) in tables.activities.all() {
        if tables.bound.as_ref().is_some_and(|bound| !bound.has_role(session.role)) {
            continue;
        }
        let tls = session.connection.as_ref().and_then(|connection| connection.tls());
        let mut values = vec![("pid", Datum::Int4(pid)), ("ssl", Datum::Bool(tls.is_some()))];
        if let Some(tls) = tls {
            values.extend([
                ("version", text(tls.version)),
                ("cipher", text(tls.cipher.as_str())),
                ("bits", Datum::Int4(tls.bits)),
            ]);
        }
        if let Some(client) = tls.and_then(|tls| tls.client.as_ref()) {
            let serial =
                Datum::parse_text(SqlType::Numeric(None), &client.serial, &TextFormat::UTC)?;
            values.extend([
                ("client_dn", text(client.subject.as_str())),
                ("client_serial", serial),
                ("issuer_dn", text(client.issuer.as_str())),
            ]);
        }
        rows.add(&values);
    }
    Ok(())
}

/// Adds a row for each access rule. Only superusers see any.
pub(super) fn hba_rules(tables: &SystemTables<'_>, rows: &mut Builder<'_>) -> SqlResult<()> {
    if tables.bound.is_some() {
        return Ok(());
    }
    let list = |words: &[Word]| Datum::Array(words.iter().map(|word| text(&*word.text)).collect());
    for rule in rules::parse(rows.known.roles.logins.rules.as_deref().unwrap_or(rules::DEFAULT))? {
        let options = rule.client_cert.map(|cert| Datum::Array([text(cert.option())].into()));
        rows.add(&[
            ("line_number", Datum::Int4(rule.line as i32)),
            ("type", text(rule.connection_type())),
            ("database", list(&rule.databases)),
            ("user_name", list(&rule.roles)),
            ("address", rule.network.map_or(text("all"), |net| text(net.addr().to_string()))),
            ("netmask", rule.network.map_or(Datum::Null, |net| text(net.netmask().to_string()))),
            ("auth_method", text(rule.method.name())),
            ("options", options.unwrap_or(Datum::Null)),
        ]);
    }
    Ok(())
}
