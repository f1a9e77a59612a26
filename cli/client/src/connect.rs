//! Opens a connection: chooses a server, negotiates TLS and logs in.

use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use boxed::boxed;
use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{
    ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256,
};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use tokio::net::{TcpStream, UnixStream};

use crate::config::{Binding, Config, Server};
use crate::password::{self, Password};
use crate::tls::Socket;
use crate::{Client, report, tls};

const UNBOUND: &str = "channel_binding=require, but the server does not use channel binding";

/// Connects to the first server that answers.
#[boxed]
pub async fn connect(config: Config) -> anyhow::Result<Client> {
    let config = Arc::new(config);
    let mut failure = anyhow!("the URL names no host");
    for server in &config.servers {
        match dial(&config, server).await {
            Ok(socket) => return log_in(socket, &config, server).await,
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

pub(crate) async fn dial(config: &Config, server: &Server) -> anyhow::Result<Socket> {
    let Server { address, port, .. } = server;
    if address.starts_with('/') {
        let path = format!("{address}/.s.PGSQL.{port}");
        let socket = UnixStream::connect(&path).await.map(Socket::Right);
        return socket.with_context(|| format!("cannot connect to {path}"));
    }
    let socket = async { Ok(Socket::Left(TcpStream::connect((address.as_str(), *port)).await?)) };
    in_time(config, socket).await.with_context(|| format!("cannot connect to {address}:{port}"))
}

async fn in_time<T>(
    config: &Config,
    step: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    match config.timeout {
        Some(limit) => {
            tokio::time::timeout(limit, step).await.context("connect_timeout expired")?
        }
        None => step.await,
    }
}

async fn log_in(socket: Socket, config: &Arc<Config>, server: &Server) -> anyhow::Result<Client> {
    let attempt = start(socket, config, server, || password::find(config, server));
    if let Some(client) = in_time(config, Box::pin(attempt)).await? {
        return Ok(client);
    }
    let user = config.user();
    let missing =
        || format!("user \"{user}\" needs a password: use PGPASSWORD, ~/.pgpass or the URL");
    let label = format!("Password for user {user}: ");
    let typed = if config.may_prompt { crate::prompt_password(&label)? } else { None };
    let typed = Password::from(typed.with_context(missing)?.as_str());
    // The server does not wait for a person to type, so this needs a new connection.
    let attempt = start(dial(config, server).await?, config, server, || Some(typed));
    in_time(config, Box::pin(attempt)).await?.with_context(missing)
}

/// Runs the startup exchange. Returns `None` if the server asks for a password and there is none.
async fn start(
    socket: Socket,
    config: &Arc<Config>,
    server: &Server,
    password: impl FnOnce() -> Option<Password>,
) -> anyhow::Result<Option<Client>> {
    let mut client = Client {
        address: match &socket {
            Socket::Left(tcp) => Some(tcp.peer_addr()?),
            Socket::Right(_) => None,
        },
        stream: tls::negotiate(socket, &server.host, config).await?,
        server: server.clone(),
        password: None,
        config: config.clone(),
        input: BytesMut::new(),
        key: (0, 0),
        database: config.database().to_owned(),
        version: String::new(),
        status: b'I',
    };
    client.send(&mut startup_message(config)?).await?;
    match reply(&mut client).await? {
        Message::AuthenticationOk => ensure!(config.binding != Binding::Require, UNBOUND),
        Message::AuthenticationSasl(body) => {
            let offers_plus = body.mechanisms().any(|name| Ok(name == SCRAM_SHA_256_PLUS))?;
            let Some(Password { bytes, origin }) = password() else { return Ok(None) };
            scram(&mut client, &bytes, offers_plus).await.map_err(|error| match origin {
                Some(origin) => error.context(format!("with the password from {origin}")),
                None => error,
            })?;
            client.password = Some(bytes);
        }
        Message::AuthenticationCleartextPassword => {
            let Some(Password { bytes, .. }) = password() else { return Ok(None) };
            send_token(&mut client, &bytes).await?;
            client.password = Some(bytes);
        }
        Message::AuthenticationMd5Password(body) if config.accepts_md5 => {
            ensure!(config.binding != Binding::Require, UNBOUND);
            let Some(Password { bytes, .. }) = password() else { return Ok(None) };
            let hash = md5_hash(config.user().as_bytes(), &bytes, body.salt());
            send_password(&mut client, hash.as_bytes()).await?;
            client.password = Some(bytes);
        }
        _ => bail!("the server requires an unsupported authentication method"),
    }
    loop {
        match reply(&mut client).await? {
            Message::ParameterStatus(body) if body.name()? == "server_version" => {
                client.version = body.value()?.to_owned();
            }
            Message::BackendKeyData(body) => client.key = (body.process_id(), body.secret_key()),
            Message::ReadyForQuery(body) => {
                client.status = body.status();
                return Ok(Some(client));
            }
            _ => {}
        }
    }
}

fn startup_message(config: &Config) -> anyhow::Result<BytesMut> {
    let mut parameters = vec![
        ("user", config.user()),
        ("database", config.database()),
        ("application_name", config.get("application_name").unwrap_or("meridian sql")),
        ("client_encoding", "UTF8"),
    ];
    parameters.extend(config.get("options").map(|options| ("options", options)));
    parameters.extend(config.settings.iter().map(|(name, value)| (*name, value.as_str())));
    let mut out = BytesMut::new();
    frontend::startup_message(parameters, &mut out)?;
    Ok(out)
}

/// Sends a JSON Web Token. Any other password stays secret, because an impostor could ask for it.
async fn send_token(client: &mut Client, token: &[u8]) -> anyhow::Result<()> {
    ensure!(client.config.binding != Binding::Require, UNBOUND);
    let is_private = client.encryption().is_some() || client.address.is_none();
    ensure!(is_private, "the server asks for a password without TLS");
    // A token starts with the base64 form of a JSON object.
    let is_token =
        matches!(token, [b'e', b'y' | b'w', ..]) && token.split(|byte| *byte == b'.').count() == 3;
    ensure!(is_token, "the server asks for a JSON Web Token, and the password is not one");
    send_password(client, token).await
}

async fn send_password(client: &mut Client, password: &[u8]) -> anyhow::Result<()> {
    let mut out = BytesMut::new();
    frontend::password_message(password, &mut out)?;
    client.send(&mut out).await?;
    ensure!(matches!(reply(client).await?, Message::AuthenticationOk), "unexpected login message");
    Ok(())
}

/// Proves the password, and requires the server to prove that it has the verifier.
async fn scram(client: &mut Client, password: &[u8], offers_plus: bool) -> anyhow::Result<()> {
    let wanted = client.config.binding;
    let data = tls::channel_binding(&client.stream).filter(|_| wanted != Binding::Disable);
    let (mechanism, binding) = match data {
        Some(data) if offers_plus => {
            (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(data))
        }
        _ if wanted == Binding::Require => bail!(UNBOUND),
        Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
    };
    let mut exchange = ScramSha256::new(password, binding);
    let mut out = BytesMut::new();
    frontend::sasl_initial_response(mechanism, exchange.message(), &mut out)?;
    client.send(&mut out).await?;
    let Message::AuthenticationSaslContinue(challenge) = reply(client).await? else {
        bail!("the server sent no SCRAM challenge");
    };
    exchange.update(challenge.data())?;
    frontend::sasl_response(exchange.message(), &mut out)?;
    client.send(&mut out).await?;
    let Message::AuthenticationSaslFinal(signature) = reply(client).await? else {
        bail!("the server sent no SCRAM signature");
    };
    Ok(exchange.finish(signature.data())?)
}

/// Reads the next startup message. Skips notices and fails on an error.
async fn reply(client: &mut Client) -> anyhow::Result<Message> {
    loop {
        match client.message().await? {
            Message::NoticeResponse(_) => {}
            Message::ErrorResponse(body) => {
                let report = report(body.fields())?;
                let hint = report.hint.map(|hint| format!("\nHINT: {hint}")).unwrap_or_default();
                bail!("{} (SQLSTATE {}){hint}", report.message, report.code);
            }
            message => return Ok(message),
        }
    }
}
