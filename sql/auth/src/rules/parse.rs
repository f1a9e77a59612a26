//! Parses rule text. Stored text is parsed at every login, so the grammar may only grow.

use std::net::IpAddr;

use ipnet::IpNet;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{ClientCert, Method, Rule, Word};

const MAX_BYTES: usize = 64 << 10;

/// Comma-separated words.
type Field = Vec<Word>;

/// Parses a list of rules. An error names the first invalid line.
pub fn parse(text: &str) -> SqlResult<Vec<Rule>> {
    if text.len() > MAX_BYTES {
        let text = format!("hba_rules exceeds the limit of {MAX_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    let invalid = |text: String| SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text);
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).zip(1..);
    let mut rules = Vec::new();
    while let Some((first, number)) = lines.next() {
        let mut line = first.to_owned();
        while line.ends_with('\\') {
            line.pop();
            line.push_str(lines.next().map_or("", |(next, _)| next));
        }
        let located = |why: String| {
            invalid(format!("invalid hba_rules, line {number}: {why}"))
                .hint("A rule has the form: TYPE DATABASE ROLE ADDRESS METHOD [OPTION].")
        };
        let fields = split(&line).map_err(located)?;
        if !fields.is_empty() {
            rules.push(rule(number, fields.into_iter()).map_err(located)?);
        }
    }
    if rules.is_empty() {
        return Err(invalid("hba_rules contains no rule".into())
            .hint("ALTER SYSTEM RESET hba_rules restores the default."));
    }
    Ok(rules)
}

/// Splits a line into fields, up to its comment.
fn split(line: &str) -> Result<Vec<Field>, String> {
    let mut fields: Vec<Field> = Vec::new();
    let mut chars = line.chars().peekable();
    let is_separator = |c: char| c.is_whitespace() || c == ',';
    loop {
        let mut continues_list = false;
        while let Some(separator) = chars.next_if(|c| is_separator(*c)) {
            continues_list |= separator == ',';
        }
        let mut word = match chars.peek() {
            None | Some('#') => return Ok(fields),
            Some(first) => Word { text: String::new(), is_quoted: *first == '"' },
        };
        let mut in_quotes = false;
        while let Some(c) = chars.next_if(|c| in_quotes || !(is_separator(*c) || *c == '#')) {
            match c {
                '"' if in_quotes && chars.next_if_eq(&'"').is_some() => word.text.push(c),
                '"' => in_quotes = !in_quotes,
                // Other quotes and invisible characters would make a rule silently match nobody.
                '\'' | '\u{2018}'..='\u{201f}' | '\u{200b}' | '\u{feff}' if !in_quotes => {
                    return Err(format!("unexpected character {c:?}: quote names with \""));
                }
                _ => word.text.push(c),
            }
        }
        if in_quotes {
            return Err("unterminated quoted name".into());
        }
        match fields.last_mut() {
            Some(list) if continues_list => list.push(word),
            _ => fields.push(vec![word]),
        }
    }
}

fn rule(line: usize, mut fields: impl Iterator<Item = Field>) -> Result<Rule, String> {
    let tls = match single(fields.next(), "connection type")?.as_str() {
        "host" => None,
        "hostssl" => Some(true),
        "hostnossl" => Some(false),
        "local" => {
            return Err(
                "Unix-domain sockets follow the rules for 127.0.0.1: remove the \"local\" rule"
                    .into(),
            );
        }
        other => return Err(format!("expected host, hostssl or hostnossl, found \"{other}\"")),
    };
    let databases = names(fields.next(), "database")?;
    let roles = names(fields.next(), "role")?;
    let network = network(&mut fields)?;
    let method = match single(fields.next(), "method")?.as_str() {
        // As in PostgreSQL, `md5` means SCRAM for a role with a SCRAM verifier.
        "md5" => Method::Scram,
        name => Method::ALL.into_iter().find(|method| method.name() == name).ok_or_else(|| {
            let known = Method::ALL.map(Method::name).join(", ");
            format!("unsupported method \"{name}\": use one of {known}")
        })?,
    };
    let mut client_cert = None;
    for word in fields.flatten() {
        let known = [ClientCert::VerifyCa, ClientCert::VerifyFull];
        client_cert = known.into_iter().find(|known| known.option() == word.text);
        if client_cert.is_none() {
            return Err(format!(
                "the only options are {}",
                known.map(ClientCert::option).join(", ")
            ));
        }
    }
    if (method == Method::Cert || client_cert.is_some()) && tls != Some(true) {
        return Err("only a hostssl rule can require a certificate".into());
    }
    if method == Method::Jwt && tls != Some(true) {
        return Err("only a hostssl rule can use jwt, because the client sends the token".into());
    }
    Ok(Rule { line, tls, databases, roles, network, method, client_cert })
}

fn single(field: Option<Field>, what: &str) -> Result<String, String> {
    match field.as_deref() {
        Some([word]) => Ok(word.text.clone()),
        Some(_) => Err(format!("the {what} cannot be a list")),
        None => Err(format!("the {what} is missing")),
    }
}

fn names(field: Option<Field>, what: &str) -> Result<Field, String> {
    let field = field.ok_or_else(|| format!("the {what} is missing"))?;
    for word in &field {
        let text = &word.text;
        let keyword = word.keyword().unwrap_or_default();
        if keyword.starts_with('@') || text.starts_with('/') {
            return Err(format!("files and regular expressions are not supported: \"{text}\""));
        }
        if keyword == "*" || keyword != "all" && keyword.eq_ignore_ascii_case("all") {
            return Err(format!("write all for every {what}, or quote the name \"{text}\""));
        }
    }
    Ok(field)
}

/// Reads `all`, a CIDR block, or an address and a netmask.
fn network(fields: &mut impl Iterator<Item = Field>) -> Result<Option<IpNet>, String> {
    let text = single(fields.next(), "address")?;
    if text == "all" {
        return Ok(None);
    }
    let network = match text.parse::<IpAddr>() {
        Ok(address) => {
            let mask = single(fields.next(), "netmask")?.parse::<IpAddr>().ok();
            let mask = mask.filter(|mask| mask.is_ipv4() == address.is_ipv4());
            mask.and_then(|mask| IpNet::with_netmask(address, mask).ok())
        }
        Err(_) => text.parse().ok(),
    };
    // Clients are matched by their canonical address, so an IPv4-mapped block would match none.
    match network.filter(|network| network.addr() == network.addr().to_canonical()) {
        Some(network) => Ok(Some(network)),
        None => Err(format!("expected all or a network such as 10.0.0.0/8, found \"{text}\"")),
    }
}
