//! Connection settings. Each comes from the URL, else from its `PG*` variable, else a default.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::connection_string::{self, Parameters};

const DEFAULT_PORT: u16 = 26_257;
/// The port of a URL that names a host but no port.
const URL_PORT: u16 = 5_432;

/// The parameters and their environment variables.
const VARIABLES: [(&str, &str); 16] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("user", "PGUSER"),
];

/// Parameters that are accepted without effect, so that an application's URL can be reused.
const IGNORED: &str = "keepalives keepalives_count keepalives_idle keepalives_interval \
    keepalives_retries load_balance_hosts target_session_attrs tcp_user_timeout";

/// Values of `sslmode`, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SslMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Values of `channel_binding`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binding {
    Disable,
    Prefer,
    Require,
}

/// A server to try.
#[derive(Clone, PartialEq, Eq)]
pub struct Server {
    /// The name that the certificate and the password file must match.
    pub host: String,
    /// The name or address to dial.
    pub address: String,
    /// The TCP port, or the number in a Unix socket's name.
    pub port: u16,
}

impl Server {
    /// Parses `host:port`.
    pub fn parse(text: &str) -> Option<Server> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']).to_owned();
        Some(Server { address: host.clone(), host, port: port.parse().ok()? })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Validated connection settings.
#[derive(Clone)]
pub struct Config {
    parameters: Parameters,
    home: Option<PathBuf>,
    /// The servers, in the order in which they are tried.
    pub servers: Vec<Server>,
    pub(crate) ssl_mode: SslMode,
    pub(crate) binding: Binding,
    /// Start TLS without an SSLRequest.
    pub(crate) is_direct: bool,
    pub(crate) timeout: Option<Duration>,
    /// Session settings from the environment.
    pub settings: Vec<(&'static str, String)>,
    /// The password of an earlier login, which overrides all other sources.
    pub known_password: Option<Vec<u8>>,
    /// Ask for a missing password on the terminal.
    pub may_prompt: bool,
    /// Answer a request for an MD5 hash. Meridian never sends one, but an impostor could, and would
    /// get a hash that is easy to crack.
    pub accepts_md5: bool,
}

impl Config {
    /// Reads a connection string, which may be empty. `variable` looks up the environment.
    pub fn new(url: &str, variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Self> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let mut parameters =
            connection_string::parse(url).and_then(check_names).context("cannot read the URL")?;
        let has_host = parameters.contains_key("host");
        let has_authority =
            connection_string::strip_scheme(url).is_some_and(|rest| !rest.contains("host="));
        for (name, source) in VARIABLES {
            // The environment must not redirect a URL that names its host.
            if let Some(value) = variable(source).filter(|_| name != "hostaddr" || !has_host) {
                parameters.entry(name.to_owned()).or_insert(value);
            }
        }
        let modes = [
            ("prefer", SslMode::Prefer),
            ("disable", SslMode::Disable),
            ("allow", SslMode::Prefer),
            ("require", SslMode::Require),
            ("verify-ca", SslMode::VerifyCa),
            ("verify-full", SslMode::VerifyFull),
        ];
        let bindings = [
            ("prefer", Binding::Prefer),
            ("disable", Binding::Disable),
            ("require", Binding::Require),
        ];
        let ssl_mode = choice(&parameters, "sslmode", &modes)?;
        let direct =
            choice(&parameters, "sslnegotiation", &[("postgres", false), ("direct", true)])?;
        let seconds = parameters.get("connect_timeout").map_or(Ok(0), |text| text.trim().parse());
        let seconds: i32 = seconds.context("invalid connect_timeout")?;
        let settings = [("TimeZone", "PGTZ"), ("DateStyle", "PGDATESTYLE")].into_iter();
        let port = if has_host && has_authority { URL_PORT } else { DEFAULT_PORT };
        Ok(Config {
            servers: servers(&parameters, port)?,
            ssl_mode,
            binding: choice(&parameters, "channel_binding", &bindings)?,
            // Only an SSLRequest lets the client fall back to plaintext.
            is_direct: direct && ssl_mode >= SslMode::Require,
            timeout: (seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs().into())),
            settings: settings
                .filter_map(|(name, source)| Some((name, variable(source)?)))
                .collect(),
            home: variable("HOME").map(PathBuf::from),
            parameters,
            known_password: None,
            may_prompt: false,
            accepts_md5: false,
        })
    }

    /// Returns these settings with another database, user, host or port. The password carries over
    /// only to the same user on the same server.
    pub fn retarget(mut self, target: [Option<&str>; 4]) -> anyhow::Result<Config> {
        let [database, user, host, port] = target;
        let before = (self.user().to_owned(), self.servers.clone());
        for (name, value) in [("dbname", database), ("user", user)] {
            self.parameters.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        }
        for server in &mut self.servers {
            if let Some(host) = host {
                server.host = host.to_owned();
                server.address = host.to_owned();
            }
            server.port = port.map_or(Ok(server.port), str::parse).context("invalid port")?;
        }
        if before.0 != self.user() || before.1 != self.servers {
            self.parameters.remove("password");
            self.known_password = None;
        }
        Ok(self)
    }

    /// Like [`Config::retarget`], with the target in a connection string.
    pub fn retarget_to(self, text: &str) -> anyhow::Result<Config> {
        let mut given = connection_string::parse(text)?;
        let target = ["dbname", "user", "host", "port"].map(|name| given.remove(name));
        ensure!(given.is_empty(), "only dbname, user, host and port can be replaced");
        self.retarget(target.each_ref().map(Option::as_deref))
    }

    /// Returns the variables that make a libpq program connect to the first server with these
    /// settings. Unlike arguments, they are hidden from other users.
    pub fn environment(&self) -> BTreeMap<&'static str, OsString> {
        let given = VARIABLES.iter().filter_map(|(name, key)| Some((*key, self.get(name)?.into())));
        let mut all: BTreeMap<_, OsString> = given.collect();
        all.extend([("PGUSER", self.user().into()), ("PGDATABASE", self.database().into())]);
        all.remove("PGHOSTADDR");
        if let Some(Server { host, address, port }) = self.servers.first() {
            all.extend([("PGHOST", host.into()), ("PGPORT", port.to_string().into())]);
            all.extend((address != host).then(|| ("PGHOSTADDR", address.into())));
        }
        all.extend(self.known_password.clone().map(|it| ("PGPASSWORD", OsString::from_vec(it))));
        all
    }

    /// Returns a connection parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// Returns the role to log in as.
    pub fn user(&self) -> &str {
        self.get("user").unwrap_or(node::sessions::USER)
    }

    /// Returns the database to connect to.
    pub fn database(&self) -> &str {
        self.get("dbname").unwrap_or(node::sessions::DATABASE)
    }

    /// Chooses another database.
    pub fn set_database(&mut self, name: &str) {
        self.parameters.insert("dbname".into(), name.to_owned());
    }

    /// Returns the file that a parameter names, or `default` in the home directory if it exists.
    pub(crate) fn file(&self, name: &str, default: &str) -> Option<PathBuf> {
        let default = || Some(self.home.as_ref()?.join(default)).filter(|path| path.exists());
        self.get(name).map(PathBuf::from).or_else(default)
    }
}

fn check_names(parameters: Parameters) -> anyhow::Result<Parameters> {
    for name in parameters.keys() {
        let mut known = VARIABLES.iter().map(|(name, _)| *name).chain(IGNORED.split(' '));
        // A mistyped URL reads as one long name, which may contain the password.
        let is_word = name.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
        ensure!(is_word, "expected postgresql://... or name=value pairs");
        ensure!(known.any(|known| known == name), "unknown parameter \"{name}\"");
    }
    Ok(parameters)
}

/// Reads a parameter with fixed values. The first is the default.
fn choice<T: Copy>(parameters: &Parameters, name: &str, all: &[(&str, T)]) -> anyhow::Result<T> {
    let given = parameters.get(name);
    match all.iter().find(|(text, _)| given.is_none_or(|given| given == text)) {
        Some((_, value)) => Ok(*value),
        None => {
            let names: Vec<_> = all.iter().map(|(text, _)| *text).collect();
            bail!("invalid {name}: expected one of {}", names.join(", "))
        }
    }
}

fn servers(parameters: &Parameters, default_port: u16) -> anyhow::Result<Vec<Server>> {
    let list = |name: &str| -> Option<Vec<&str>> {
        Some(parameters.get(name)?.split(',').map(str::trim).collect())
    };
    let hosts = list("host").or_else(|| list("hostaddr")).unwrap_or_else(|| vec!["127.0.0.1"]);
    let (addresses, ports) =
        (list("hostaddr").unwrap_or_default(), list("port").unwrap_or_default());
    let server = |(index, host): (usize, &str)| {
        let port = ports.get(index).or(ports.first()).filter(|port| !port.is_empty());
        let port = port.map_or(Ok(default_port), |port| port.parse());
        let address = addresses.get(index).copied().filter(|address| !address.is_empty());
        Ok(Server {
            host: host.to_owned(),
            address: address.unwrap_or(host).to_owned(),
            port: port.context("invalid port in the URL or PGPORT")?,
        })
    };
    hosts.into_iter().enumerate().map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(url: &str, variables: &[(&str, &str)]) -> String {
        let variable =
            |name: &str| Some(variables.iter().find(|pair| pair.0 == name)?.1.to_owned());
        let config = Config::new(url, variable).unwrap();
        let servers = config.servers.iter().map(|at| format!("{}:{}", at.address, at.port));
        let (servers, password) =
            (servers.collect::<Vec<_>>(), config.get("password").unwrap_or(""));
        format!("{}:{password}@{}/{}", config.user(), servers.join(","), config.database())
    }

    #[test]
    fn the_url_precedes_variables_which_precede_defaults() {
        assert_eq!(target("", &[]), "root:@127.0.0.1:26257/defaultdb");
        assert_eq!(target("postgres://a,[::1]:7/d", &[]), "root:@a:5432,::1:7/d");
        assert_eq!(target(r"host = a password='x \' y' dbname=d", &[]), "root:x ' y@a:26257/d");
        let variables =
            [("PGHOSTADDR", "::1"), ("PGPORT", "1"), ("PGUSER", "u"), ("PGPASSWORD", "p")];
        assert_eq!(target("", &variables), "u:p@::1:1/defaultdb");
        assert_eq!(
            target("postgresql://v:a%3F@b/@a:2/d?keepalives=1", &variables),
            "v:a?@b/@a:2/d"
        );
    }

    #[test]
    fn a_password_may_contain_a_question_mark() {
        assert_eq!(target("postgres://u:x?y@a:1/d?dbname=e", &[]), "u:x?y@a:1/e");
        assert_eq!(target("postgres://a:1/d?user=u@v", &[]), "u@v:@a:1/d");
    }

    #[test]
    fn the_last_value_of_a_repeated_keyword_applies() {
        assert_eq!(target("host=a port=1 port=2", &[]), "root:@a:2/defaultdb");
        assert_eq!(target("postgres://a:1/d?port=2&dbname=e", &[]), "root:@a:2/e");
        assert_eq!(target("host=a host=b port=1 port=2", &[]), "root:@a:1,b:2/defaultdb");
    }

    #[test]
    fn a_password_is_reused_only_for_the_same_user_and_server() {
        let config = Config::new("postgres://u:p@a:1/d", |_| None).unwrap();
        let is_reused = |to| config.clone().retarget_to(to).unwrap().get("password").is_some();
        let targets = ["dbname=e user=u", "user=v", "host=b", "port=2"];
        assert_eq!(targets.map(is_reused), [true, false, false, false]);
    }

    #[test]
    fn errors_do_not_repeat_the_password() {
        for url in [
            "postgresql://u:secret@a/d?sslmode=strict",
            "postgresql://u:secret@a/d?sslcrl=x",
            "postgresql://u:secret",
            "postgresql://u:x/?secret@a/d?sslmode=require",
            "postgre://u:secret@a/d?sslmode=require",
            "password='secret",
        ] {
            let error = format!("{:#}", Config::new(url, |_| None).err().unwrap());
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
