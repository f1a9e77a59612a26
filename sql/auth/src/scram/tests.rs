//! Runs the exchange against the client of `postgres-protocol`.

use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

use super::*;

const CERTIFICATE: &[u8] = b"hash of the certificate";

fn verifier() -> Verifier {
    Verifier::new("pa\u{df}wort \u{2168}", [7; 16])
}

fn log_in(
    verifier: Verifier,
    password: &str,
    mechanism: &str,
    binding: ChannelBinding,
) -> SqlResult<bool> {
    let mut client = ScramSha256::new(password.as_bytes(), binding);
    let exchange = Exchange::begin(verifier, mechanism, client.message(), Some(CERTIFICATE), "s")?;
    client.update(exchange.challenge().as_bytes()).unwrap();
    let last = exchange.finish(client.message())?;
    Ok(last.map(|last| client.finish(last.as_bytes()).unwrap()).is_some())
}

#[test]
fn only_the_normalized_password_is_accepted() {
    for (password, expected) in [("pa\u{df}wort IX", true), ("passwort IX", false), ("", false)] {
        assert_eq!(
            log_in(verifier(), password, PLAIN, ChannelBinding::unsupported()),
            Ok(expected)
        );
        assert_eq!(verifier().matches(password), expected);
    }
}

#[test]
fn channel_binding_detects_another_certificate_and_a_downgrade() {
    let attempt = |mechanism, binding| {
        log_in(verifier(), "pa\u{df}wort IX", mechanism, binding).map_err(|error| error.state)
    };
    let bound = |data: &[u8]| ChannelBinding::tls_server_end_point(data.to_vec());
    assert_eq!(attempt(PLUS, bound(CERTIFICATE)), Ok(true));
    assert_eq!(attempt(PLUS, bound(b"another")), Err(SqlState::new("28000")));
    assert_eq!(attempt(PLAIN, ChannelBinding::unrequested()), Err(SqlState::new("28000")));
    assert_eq!(attempt(PLUS, ChannelBinding::unsupported()), Err(SqlState::new("08P01")));
    assert_eq!(attempt(PLAIN, bound(CERTIFICATE)), Err(SqlState::new("08P01")));
}

#[test]
fn a_proof_cannot_be_replayed_or_truncated() {
    let verifier = Verifier::new("secret", [1; 16]);
    let mut client = ScramSha256::new(b"secret", ChannelBinding::unsupported());
    let first = client.message().to_vec();
    let begin = |nonce| Exchange::begin(verifier.clone(), PLAIN, &first, None, nonce).unwrap();
    client.update(begin("one").challenge().as_bytes()).unwrap();
    let proof = client.message();
    assert!(begin("one").finish(proof).unwrap().is_some());
    assert!(begin("two").finish(proof).is_err());
    assert!((0..proof.len()).all(|end| begin("one").finish(&proof[..end]).is_err()));
}

#[test]
fn a_mock_verifier_looks_real_and_matches_nothing() {
    let (mock, real) = (Verifier::mock(b"key", "ann"), verifier());
    assert_eq!((mock.iterations, mock.salt.len()), (real.iterations, real.salt.len()));
    assert_eq!(mock.salt, Verifier::mock(b"key", "ann").salt);
    assert_ne!(mock.salt, Verifier::mock(b"key", "bob").salt);
    assert_ne!(mock.salt, Verifier::mock(b"other", "ann").salt);
    assert_eq!(log_in(mock, "", PLAIN, ChannelBinding::unsupported()), Ok(false));
}

#[test]
fn a_clients_verifier_is_read_and_written_unchanged() {
    let text = postgres_protocol::password::scram_sha_256(b"secret");
    let verifier = Verifier::parse(&text).unwrap();
    assert!(verifier.matches("secret"));
    assert_eq!(verifier.encode(), text);
    assert!(Verifier::parse(&text.replace("$4096:", "$0:")).is_none());
    assert!(Verifier::parse(&text[..text.len() - 4]).is_none());
}
