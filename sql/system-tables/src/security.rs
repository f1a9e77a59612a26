//! `pg_stat_ssl` and `pg_hba_file_rules`.

use sql_auth::rules::{self, Word};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, TextFormat};

use super::{Builder, SystemTables, text};

/// Adds a row for each session that the current role may see.
pub(super) fn tls_sessions(tables: &SystemTables<'_>, rows: &mut Builder<'_>) -> SqlResult<()> {
    let sessions = tables.cluster.iter().flat_map(|cluster| &cluster.sessions);
    for session in sessions.filter(|session| tables.may_see(session.role)) {
        let mut values =
            vec![("pid", Datum::Int4(session.pid)), ("ssl", Datum::Bool(!session.tls.is_empty()))];
        for column in &rows.table.columns {
            if let Some((name, value)) = session.tls.get_key_value(&column.name) {
                values
                    .push((name.as_str(), Datum::parse_text(column.ty, value, &TextFormat::UTC)?));
            }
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
    let all = rules::parse(rows.known.roles.logins.rules.as_deref().unwrap_or(rules::DEFAULT))?;
    for (rule, number) in all.into_iter().zip(1..) {
        let options = rule.client_cert.map(|cert| Datum::Array([text(cert.option())].into()));
        rows.add(&[
            ("rule_number", Datum::Int4(number)),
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
