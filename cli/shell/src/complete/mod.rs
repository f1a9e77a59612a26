//! Tab completion.
//!
//! Names are read on demand over a second connection, so that a slow or failed lookup can neither
//! block the session nor abort its transaction.

mod context;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cli_client::{Client, Config, connect};
use postgres_protocol::escape::escape_literal;
use reedline::{Completer, CompletionResult, Span, Suggestion};
use tokio::runtime::Handle;

use crate::keywords::KEYWORDS;
use crate::{Shell, files, help};
use context::Names;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SUGGESTIONS: usize = 1_000;

/// Completes the input of one prompt.
pub(crate) struct SqlCompleter {
    runtime: Handle,
    /// `None` after a timeout, so that the user waits only once.
    config: Option<Config>,
    client: Option<Client>,
    /// Results by query.
    cache: BTreeMap<String, Vec<String>>,
}

impl SqlCompleter {
    pub(crate) fn new(shell: &Shell<'_>) -> SqlCompleter {
        let mut config = shell.client.sibling();
        config.settings.extend(shell.search_path.clone().map(|path| ("search_path", path)));
        let runtime = shell.runtime.handle().clone();
        SqlCompleter { runtime, config: Some(config), client: None, cache: BTreeMap::new() }
    }

    fn names(&mut self, names: &Names, word: &str) -> Vec<String> {
        let within = |column: &str, schema: &Option<String>| match schema {
            Some(schema) => format!("{column} = to_regnamespace({})", escape_literal(schema)),
            None => {
                // Hundreds of catalog names would otherwise hide the user's own.
                let with_catalog = word.starts_with("pg") || column == "pronamespace";
                format!(
                    "{column} IN (SELECT oid FROM pg_namespace WHERE nspname = ANY (current_schemas({with_catalog})))"
                )
            }
        };
        let relations = |kinds: &str, schema| {
            format!(
                "quote_ident(relname) FROM pg_class WHERE relkind IN ({kinds}) AND {}",
                within("relnamespace", schema)
            )
        };
        let query = match names {
            Names::Keywords if word.starts_with(char::is_lowercase) => {
                return KEYWORDS.iter().map(|keyword| keyword.to_lowercase()).collect();
            }
            Names::Keywords => return KEYWORDS.iter().copied().map(String::from).collect(),
            Names::Commands => return help::command_names().map(String::from).collect(),
            Names::Words(words) => return words.split(' ').map(String::from).collect(),
            Names::Files => return file_names(word),
            Names::Schemas(suffix) => format!(
                "quote_ident(nspname) || '{suffix}' FROM pg_namespace WHERE nspname !~ '^pg_t'"
            ),
            Names::Relations(schema) => relations("'r', 'p', 'v', 'm', 'S'", schema),
            Names::Indexes => relations("'i', 'I'", &None),
            Names::Columns(relation) => format!(
                "quote_ident(attname) FROM pg_attribute WHERE attrelid = to_regclass({}) \
                 AND attnum > 0 AND NOT attisdropped",
                escape_literal(relation)
            ),
            Names::Functions(schema) => format!(
                "DISTINCT CASE WHEN proname ~ '^[a-z_]+$' THEN proname::text \
                 ELSE quote_ident(proname) END || '(' FROM pg_proc WHERE {}",
                within("pronamespace", schema)
            ),
            Names::Databases => "quote_ident(datname) FROM pg_database WHERE datallowconn".into(),
            Names::Roles => "quote_ident(rolname) FROM pg_roles".into(),
            Names::Publications => "quote_ident(pubname) FROM pg_publication".into(),
            Names::Settings => "lower(name) FROM pg_settings".into(),
            Names::ClusterSettings => return self.first_column("SHOW CLUSTER SETTINGS".into()),
        };
        self.first_column(format!("SELECT {query}"))
    }

    fn first_column(&mut self, query: String) -> Vec<String> {
        if let Some(names) = self.cache.get(&query) {
            return names.clone();
        }
        let names = self.look_up(&query).unwrap_or_default();
        self.cache.entry(query).or_insert(names).clone()
    }

    fn look_up(&mut self, query: &str) -> Option<Vec<String>> {
        let config = self.config.take()?;
        let client = self.client.take();
        let lookup = Box::pin(async {
            let mut client = match client {
                Some(client) => client,
                None => connect(config.clone()).await.ok()?,
            };
            Some((client.rows(query).await, client))
        });
        let (rows, client) = self
            .runtime
            .block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await })
            .ok()??;
        self.config = Some(config);
        self.client = Some(client);
        Some(rows.ok()?.into_iter().filter_map(|row| row.into_iter().next().flatten()).collect())
    }
}

impl Completer for SqlCompleter {
    fn complete(&mut self, line: &str, cursor: usize) -> CompletionResult {
        let (start, groups) = context::analyze(line, cursor);
        let word = &line[start..cursor];
        let fold = |name: &str| name.trim_start_matches('"').to_lowercase();
        let prefix = fold(word);
        let mut found = BTreeSet::new();
        for group in groups {
            let names = group.iter().flat_map(|names| self.names(names, word));
            found.extend(names.filter(|name| {
                fold(name).starts_with(&prefix) && !name.contains(char::is_control)
            }));
            if !found.is_empty() {
                break;
            }
        }
        let suggest = |mut value: String| {
            if line.starts_with("\\df") || line.starts_with("\\sf") {
                value.truncate(value.trim_end_matches('(').len());
            }
            let append_whitespace = !value.ends_with(['.', '(', '/']) && cursor == line.len();
            if append_whitespace && line[..start].ends_with('\'') {
                value.push('\'');
            }
            Suggestion {
                value,
                span: Span::new(start, cursor),
                append_whitespace,
                ..Suggestion::default()
            }
        };
        CompletionResult::fresh(
            found.into_iter().take(MAX_SUGGESTIONS).map(suggest).collect::<Vec<_>>(),
        )
    }
}

/// Lists the directory that `word` has named so far.
fn file_names(word: &str) -> Vec<String> {
    let directory = &word[..word.rfind('/').map_or(0, |at| at + 1)];
    let entries = std::fs::read_dir(files::path(&format!("{directory}."))).into_iter().flatten();
    let name = |entry: std::fs::DirEntry| {
        let suffix = if entry.path().is_dir() { "/" } else { "" };
        Some(format!("{directory}{}{suffix}", entry.file_name().to_str()?))
    };
    entries.flatten().filter_map(name).collect()
}
