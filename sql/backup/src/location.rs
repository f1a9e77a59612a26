//! Parses the location in a statement. Errors never quote it, because it may hold credentials.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use sql_statement::object_store::{Credentials, Location, S3Location};
use sql_values::error::SqlResult;
use sql_values::secret::Secret;

use crate::errors::invalid;

const PARAMETERS: [&str; 6] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_ENDPOINT",
    "AUTH",
];

pub(crate) fn parse(text: &str) -> SqlResult<Location> {
    if let Some(rest) = text.strip_prefix("s3://") {
        return parse_s3(rest).map(Location::S3);
    }
    let path = text.strip_prefix("file://").map_or_else(|| Ok(text.to_owned()), decoded)?;
    if !path.starts_with('/') {
        return Err(invalid("a backup location must be an absolute path or an s3:// URL"));
    }
    Ok(Location::Directory(format!("/{}", normalized(&path)?)))
}

/// Returns the location without its parameters.
pub(crate) fn display(location: &Location) -> String {
    match location {
        Location::Directory(path) => path.clone(),
        Location::S3(s3) => format!("s3://{}/{}", s3.bucket, s3.prefix),
    }
}

fn decoded(text: &str) -> SqlResult<String> {
    let text = percent_decode_str(text).decode_utf8();
    text.map(String::from).map_err(|_| invalid("the backup location is not valid UTF-8"))
}

fn normalized(path: &str) -> SqlResult<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if parts.contains(&"..") || path.contains(char::is_control) {
        return Err(invalid("a backup location cannot contain \"..\" or control characters"));
    }
    // A mistyped URL must not turn its keys into a directory name.
    if PARAMETERS.iter().any(|name| path.to_ascii_uppercase().contains(&format!("{name}="))) {
        return Err(invalid("S3 parameters must follow \"?\" in an s3:// URL"));
    }
    Ok(parts.join("/"))
}

fn parse_s3(text: &str) -> SqlResult<S3Location> {
    let (path, query) = text.split_once('?').unwrap_or((text, ""));
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    if bucket.is_empty() || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
    {
        return Err(invalid("the S3 URL has no valid bucket name"));
    }
    let mut values = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(name) = PARAMETERS.into_iter().find(|known| known.eq_ignore_ascii_case(name))
        else {
            return Err(invalid("the S3 URL has an unknown parameter")
                .hint(format!("The parameters are {}.", PARAMETERS.join(", "))));
        };
        if value.is_empty() || values.insert(name, decoded(value)?).is_some() {
            return Err(invalid(format!("the S3 parameter {name} is empty or repeated")));
        }
    }
    let [id, secret, token, region, endpoint, auth] = PARAMETERS.map(|name| values.remove(name));
    let credentials = match (id.map(Secret), secret.map(Secret), token.map(Secret), auth.as_deref())
    {
        (Some(id), Some(secret), token, None) => Credentials::Keys { id, secret, token },
        (None, None, None, None) => Credentials::Environment,
        (None, None, None, Some("instance")) => Credentials::Instance,
        _ => {
            return Err(invalid("the S3 URL has incomplete or conflicting credentials")
                .hint("Give AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AUTH=instance."));
        }
    };
    let bucket = bucket.to_owned();
    let prefix = normalized(&decoded(prefix)?)?;
    Ok(S3Location { bucket, prefix, endpoint, region, credentials })
}
