//! `/metrics`. It names roles and replication slots, so a secure node serves it only to members of
//! `pg_monitor`, who send their password or JSON Web Token by HTTP's basic authentication.

use std::net::IpAddr;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sql::catalog::descriptor::roles::MONITOR;

use super::{Console, MAX_LOGIN_BYTES, MAX_USER_BYTES, NOT_RUNNING, explained};

const CHALLENGE: &str = r#"Basic realm="Meridian metrics", charset="UTF-8""#;

impl Console {
    /// Answers a scrape.
    pub(crate) async fn metrics(&self, headers: &HeaderMap, client: IpAddr) -> Response {
        if let Some(refusal) = self.refuse_scrape(headers, client).await {
            return refusal;
        }
        match self.monitor.clone().scrape().await {
            Some(Ok(text)) => {
                ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response()
            }
            Some(Err(why)) => (StatusCode::INTERNAL_SERVER_ERROR, why).into_response(),
            None => NOT_RUNNING.into_response(),
        }
    }

    /// Returns the response for a client that may not read the metrics.
    async fn refuse_scrape(&self, headers: &HeaderMap, client: IpAddr) -> Option<Response> {
        let logins = self.logins.clone()?;
        let challenge = |why: String| {
            (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, CHALLENGE)], why).into_response()
        };
        let Some((user, password)) = basic_login(headers) else {
            let why =
                "send the name and password of a member of pg_monitor by basic authentication";
            return Some(challenge(why.into()));
        };
        let work = Box::pin(async move { logins.scraper(&user, &password, client).await });
        Some(match self.monitor.run(&self.login_permits, work).await {
            Some(Ok(Some(viewer))) if viewer.authority.has_role(MONITOR) => return None,
            Some(Ok(_)) => {
                (StatusCode::FORBIDDEN, "permission denied: grant pg_monitor to this role")
                    .into_response()
            }
            Some(Err(error)) => challenge(explained(error)),
            None => NOT_RUNNING.into_response(),
        })
    }
}

/// Returns the user and the password of an `Authorization: Basic` header (RFC 7617).
fn basic_login(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let login = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = login.split_once(':')?;
    let fits = user.len() <= MAX_USER_BYTES && login.len() <= MAX_LOGIN_BYTES;
    (fits && scheme.eq_ignore_ascii_case("basic")).then(|| (user.to_owned(), password.to_owned()))
}
