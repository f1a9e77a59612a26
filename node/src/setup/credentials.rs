//! A member's part in listing, using and revoking credentials.

use std::time::Duration;

use ring::digest::{SHA256, digest};
use sql::credentials::{self, Change, TokenRecord};
use sql::error::{SqlError, SqlState};
use tonic::Status;

use super::proto::credentials_request::Revoke;
use super::proto::{CredentialsReply, ListedToken};
use crate::pki::{Serial, TokenId, format_time, unix_now};
use crate::real::revocation::{Revocations, record_of};

/// How long a request waits for a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

async fn with_quorum<T>(work: impl Future<Output = Result<T, SqlError>>) -> Result<T, Status> {
    let result = tokio::time::timeout(QUORUM_TIMEOUT, work).await;
    let late = |_| Status::unavailable("the cluster has no quorum, and the outcome is unknown");
    result.map_err(late)?.map_err(|error| match error.state {
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION => another_token(&error.message),
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE | SqlState::PROGRAM_LIMIT_EXCEEDED => {
            Status::failed_precondition(error.message)
        }
        _ => Status::unavailable(error.message),
    })
}

fn another_token(why: &str) -> Status {
    Status::permission_denied(format!("{why}: create another with \"meridian node token\""))
}

async fn apply(revocations: &Revocations, change: Change) -> Result<(), Status> {
    with_quorum(credentials::apply(&revocations.db, change, unix_now())).await
}

/// Fails if a token has expired, or if the node's copy of the list revokes it.
pub(super) fn check_token(revocations: Option<&Revocations>, id: &TokenId) -> Result<(), Status> {
    if id.expires < unix_now() {
        return Err(another_token(&format!(
            "the join token expired at {}",
            format_time(id.expires)
        )));
    }
    match revocations.is_some_and(|known| known.list.has_token(id.as_str())) {
        true => Err(another_token("the join token has been revoked")),
        false => Ok(()),
    }
}

/// Gives a single-use token to the process that presents `nonce`, unless another has it. That
/// process may repeat its requests, because it must both join and fetch the CA.
pub(super) async fn use_token(
    revocations: &Revocations,
    id: &TokenId,
    nonce: Option<String>,
) -> Result<(), Status> {
    let nonce = nonce.ok_or_else(|| Status::permission_denied("the request carries no claim"))?;
    // The record must not let its readers repeat the requests.
    let nonce = digest(&SHA256, nonce.as_bytes()).as_ref().to_vec();
    apply(revocations, Change::UseToken(TokenRecord { nonce, ..record_of(id) })).await
}

/// Lists a new token.
pub(super) async fn add_token(revocations: &Revocations, id: &TokenId) -> Result<(), Status> {
    match apply(revocations, Change::AddToken(record_of(id))).await {
        // An ordinary token works without a record, which needs a quorum.
        Err(why) if !id.is_single_use => {
            tracing::warn!(token = id.as_str(), "a join token is not listed: {}", why.message());
            Ok(())
        }
        result => result,
    }
}

/// Revokes a credential if asked, and lists the tokens and the revoked certificates.
pub(super) async fn serve(
    revocations: &Revocations,
    revoke: Option<Revoke>,
) -> Result<CredentialsReply, Status> {
    let list_tokens = || with_quorum(credentials::tokens(&revocations.db));
    let parse = |id: &str| {
        TokenId::parse(id).ok_or_else(|| Status::failed_precondition("that is not a token's ID"))
    };
    let change = match revoke {
        None => None,
        Some(Revoke::Certificate(serial)) => {
            let serial = serial.parse::<Serial>();
            let serial = serial.map_err(|why| Status::failed_precondition(why.to_string()))?;
            Some(Change::RevokeCertificate(serial.to_string()))
        }
        Some(Revoke::HeldToken(id)) => Some(Change::RevokeToken(record_of(&parse(&id)?))),
        Some(Revoke::ListedToken(id)) => {
            // A mistyped ID would report success and leave the token valid.
            let listed = list_tokens().await?.into_iter().any(|token| token.id == id);
            if !listed {
                let why = "no such token is listed: check the ID, or give the whole token";
                return Err(Status::failed_precondition(why));
            }
            Some(Change::RevokeToken(record_of(&parse(&id)?)))
        }
    };
    if let Some(change) = change {
        apply(revocations, change).await?;
    }
    let tokens = list_tokens().await?.into_iter().filter(|token| token.expires >= unix_now());
    let tokens = tokens.map(|TokenRecord { id, is_revoked, nonce, .. }| ListedToken {
        id,
        revoked: is_revoked,
        used: !nonce.is_empty(),
    });
    let tokens = tokens.collect();
    with_quorum(revocations.read()).await?;
    Ok(CredentialsReply { tokens, revoked_certificates: revocations.list.certificates() })
}
