//! Parses libpq connection strings: a URL or `name=value` pairs. Errors never quote the text,
//! because it may contain a password.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};

/// Connection parameters by name.
pub(crate) type Parameters = BTreeMap<String, String>;

/// Returns the part of a URL after its scheme, or `None` for other text.
pub(crate) fn strip_scheme(text: &str) -> Option<&str> {
    text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"))
}

/// Returns the parameters that have a value. Hosts and ports are comma-separated lists. As in
/// libpq, the last of several values for one name applies. Unlike there, repeated hosts and their
/// ports form lists, which existing connection strings rely on.
pub(crate) fn parse(text: &str) -> anyhow::Result<Parameters> {
    let pairs = strip_scheme(text).map_or_else(|| pairs(text), url)?;
    let mut parameters = Parameters::new();
    let hosts = pairs.iter().filter(|(name, value)| name == "host" && !value.is_empty());
    let has_several_hosts = hosts.flat_map(|(_, list)| list.split(',')).count() > 1;
    for (name, value) in pairs.into_iter().filter(|(_, value)| !value.is_empty()) {
        let is_list = has_several_hosts && (name == "host" || name == "port");
        match parameters.get_mut(&name) {
            Some(list) if is_list => list.extend([",", &value]),
            _ => drop(parameters.insert(name, value)),
        }
    }
    Ok(parameters)
}

fn url(text: &str) -> anyhow::Result<Vec<(String, String)>> {
    // As in libpq, an `@` before the first `/` ends credentials, which may contain a `?`.
    let start = text.find(['@', '/']).unwrap_or(0);
    let start = if text[start..].starts_with('@') { start } else { 0 };
    let (text, query) = text.split_at(text[start..].find('?').map_or(text.len(), |at| start + at));
    let query = query.strip_prefix('?').unwrap_or(query);
    let (credentials, location) = text.rsplit_once('@').unwrap_or(("", text));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (servers, database) = location.split_once('/').unwrap_or((location, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(host_and_port).unzip();
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let mut all = vec![("user", user), ("password", password), ("dbname", database)];
    all.extend([("host", hosts.as_str()), ("port", ports.as_str())]);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        all.push(pair.split_once('=').context("a parameter has no \"=\" (write ? as %3F)")?);
    }
    all.into_iter().map(|(name, value)| Ok((decode(name)?, decode(value)?))).collect()
}

fn host_and_port(server: &str) -> (&str, &str) {
    match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) => (host, port.trim_start_matches(':')),
        None => server.split_once(':').unwrap_or((server, "")),
    }
}

fn decode(text: &str) -> anyhow::Result<String> {
    Ok(percent_encoding::percent_decode_str(text).decode_utf8()?.into_owned())
}

fn pairs(mut text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut all = Vec::new();
    while !text.trim().is_empty() {
        let (name, rest) =
            text.split_once('=').context("expected postgresql://... or name=value pairs")?;
        let quoted = rest.trim_start().strip_prefix('\'');
        let mut chars = quoted.unwrap_or(rest.trim_start()).chars();
        let mut value = String::new();
        loop {
            match chars.next() {
                Some('\\') => value.extend(chars.next()),
                Some('\'') if quoted.is_some() => break,
                Some(c) if quoted.is_some() || !c.is_whitespace() => value.push(c),
                _ => {
                    ensure!(quoted.is_none(), "a quoted value is not terminated");
                    break;
                }
            }
        }
        all.push((name.trim().to_owned(), value));
        text = chars.as_str();
    }
    Ok(all)
}
