//! Gives a missing target the source's locale, and finds where the two order text differently.
//!
//! Meridian orders every language with ICU, which only approximates the C library. Only the data can
//! tell whether that matters.

use anyhow::Context;
use cli_client::Config;

use crate::connection::{Connection, Endpoint};
use crate::findings::Findings;
use crate::options::Migrate;
use crate::text::{list, literal, quote, shown};

/// The database that every cluster has.
const FIRST_DATABASE: &str = node::sessions::DATABASE;
/// The leading characters of a value that are compared.
const PREFIX_CHARS: usize = 256;
/// The values that the source compares in one query.
const BATCH_VALUES: usize = 2_000;

/// The locale of a connection's database.
struct Locale {
    /// As in `datlocprovider`.
    provider: String,
    collate: String,
    ctype: String,
    /// The locale of a provider other than the C library.
    name: String,
}

impl Locale {
    async fn of(server: &mut Connection) -> anyhow::Result<Locale> {
        // The columns differ between versions.
        let sql = "SELECT coalesce(fields ->> 'datlocprovider', 'c'), datcollate, datctype, \
            coalesce(fields ->> 'daticulocale', fields ->> 'datlocale', '') \
            FROM (SELECT *, to_jsonb(d) AS fields FROM pg_database d) AS d \
            WHERE datname = current_database()";
        let [provider, collate, ctype, name] = server.row(sql).await?;
        Ok(Locale { provider, collate, ctype, name })
    }

    /// Returns the name of the language's order, or `None` for byte order.
    fn order(&self) -> Option<&str> {
        match self.provider.as_str() {
            "i" => Some(&self.name),
            "c" if !matches!(self.collate.split('.').next(), Some("C" | "POSIX")) => {
                Some(&self.collate)
            }
            _ => None,
        }
    }

    /// Returns the options of CREATE DATABASE that give Meridian this locale.
    fn options(&self) -> String {
        let [collate, ctype] = [&self.collate, &self.ctype].map(|name| literal(&in_utf8(name)));
        match self.provider.as_str() {
            "i" => {
                let icu = literal(&self.name);
                format!(
                    "LOCALE_PROVIDER icu ICU_LOCALE {icu} LC_COLLATE {collate} LC_CTYPE {ctype}"
                )
            }
            "b" if self.name == "C" => "LOCALE 'C'".to_owned(),
            "b" => "LOCALE 'C.UTF-8'".to_owned(),
            _ => format!("LC_COLLATE {collate} LC_CTYPE {ctype}"),
        }
    }
}

/// Replaces any other encoding in a name such as `de_DE.ISO-8859-15@euro`.
fn in_utf8(name: &str) -> String {
    let (rest, modifier) = name.split_at(name.find('@').unwrap_or(name.len()));
    match rest.split_once('.') {
        Some((tag, encoding)) if !encoding.replace('-', "").eq_ignore_ascii_case("utf8") => {
            format!("{tag}.UTF-8{modifier}")
        }
        _ => name.to_owned(),
    }
}

/// Logs in to the target, and creates its database if a new migration lacks one. Returns whether it
/// has done so.
pub(crate) async fn open_target(
    options: &Migrate,
    source: &Endpoint,
) -> anyhow::Result<(Endpoint, bool)> {
    let url = &options.to;
    let prompts = !options.no_password;
    let may_start = !(options.status || options.abandon || options.finish || options.switch_back);
    match Endpoint::new("target", url, prompts).await {
        Err(error) if may_start && format!("{error:#}").contains("(SQLSTATE 3D000)") => {}
        outcome => return outcome.map(|target| (target, false)),
    }
    let name = Config::new(url, |name| std::env::var(name).ok())?.database().to_owned();
    let separator = match (url.starts_with("postgres") && url.contains("://"), url.contains('?')) {
        (true, true) => '&',
        (true, false) => '?',
        (false, _) => ' ',
    };
    let locale = Locale::of(&mut source.connect().await?).await?.options();
    let create = async {
        let url = format!("{url}{separator}dbname={FIRST_DATABASE}");
        let target = Endpoint::new("target", &url, prompts).await?;
        target.connect().await?.run(&format!("CREATE DATABASE {} {locale}", quote(&name))).await?;
        anyhow::Ok(target)
    };
    let failure = || format!("the target has no database {}, and cannot create it", shown(&name));
    let mut target = create.await.with_context(failure)?;
    eprintln!("Created the database {} with {}.", shown(&name), shown(&locale));
    target.config.set_database(&name);
    Ok((target, true))
}

/// Drops the database that [`open_target`] has created, unless a migration has begun in it.
pub(crate) async fn drop_if_unused(mut target: Endpoint) {
    let name = target.config.database().to_owned();
    let remove = async {
        let is_empty = "NOT EXISTS (SELECT FROM pg_class WHERE relnamespace NOT IN \
            ('pg_catalog'::regnamespace, 'information_schema'::regnamespace))";
        if target.connect().await?.holds(is_empty).await? {
            target.config.set_database(FIRST_DATABASE);
            target.connect().await?.run(&format!("DROP DATABASE {}", quote(&name))).await?;
            eprintln!("Dropped the empty database {} again.", shown(&name));
        }
        anyhow::Ok(())
    };
    if let Err(error) = remove.await {
        eprintln!("The database {} remains, because {error:#}", shown(&name));
    }
}

/// Reports what the two locales themselves tell.
pub(crate) async fn check(
    source: &mut Connection,
    target: &mut Connection,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let from = Locale::of(source).await?;
    let to = Locale::of(target).await?;
    let recreate =
        "Drop the target database. The command then creates it with the source's locale.";
    let own = from.order().map(in_utf8);
    let other = to.order();
    if own.as_deref() != other {
        let [own, other] = [from.order(), other]
            .map(|name| name.map_or("bytes".to_owned(), |name| format!("the locale {name}")));
        findings.differ(
            format!(
                "The source sorts text by {own}, and Meridian by {other}. ORDER BY, comparisons, \
                 min and max can give other results, and rows can fall outside range partitions."
            ),
            recreate,
        );
    } else if let (Some(name), "c") = (from.order(), from.provider.as_str()) {
        findings.differ(
            format!(
                "The source sorts text by the C library's {name}, which Meridian approximates \
                 with ICU. They can differ for rare characters, and for values that differ only \
                 in punctuation."
            ),
            "--check compares the order of all stored text, and names each column that differs.",
        );
    }
    // A database without a locale reports "C" but knows all letters, so only its behaviour tells.
    let has_only_ascii = match from.provider.as_str() {
        "c" => matches!(from.ctype.as_str(), "C" | "POSIX"),
        provider => provider == "b" && from.name == "C",
    };
    if has_only_ascii && target.holds("lower('É') = 'é'").await? {
        findings.differ(
            "The source treats only ASCII characters as letters. On Meridian, upper, lower, ILIKE \
             and regular expressions know all of Unicode.",
            recreate,
        );
    }
    Ok(())
}

/// Reports each column whose values, which the target's open transaction has loaded, sort
/// differently in the source.
pub(crate) async fn compare_orders(
    source: &mut Connection,
    target: &mut Connection,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    if Locale::of(source).await?.order().is_none() && Locale::of(target).await?.order().is_none() {
        return Ok(());
    }
    let columns = "SELECT c.oid::regclass, quote_ident(attname), relkind \
        FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid \
        WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND NOT relispartition AND attnum > 0 \
        AND attcollation = 100 AND typcategory = 'S' AND attgenerated <> 'v' ORDER BY c.oid, attnum";
    for [table, column, kind] in target.rows(columns).await? {
        let only = if kind == "r" { "ONLY" } else { "" };
        let values = format!(
            "SELECT DISTINCT left({column}::text, {PREFIX_CHARS}) FROM {only} {table} \
             WHERE {column} IS NOT NULL ORDER BY 1"
        );
        let declare = format!("DECLARE ordered NO SCROLL CURSOR FOR {values}");
        if let Some(error) = target.attempt(&declare).await? {
            let what = format!("The order of {table}.{column} is unknown: {}.", error.message);
            findings.differ(what, "Compare it after the copy.");
            continue;
        }
        if let Some([first, second]) = first_inversion(source, target).await? {
            findings.differ(
                format!(
                    "{table}.{column} sorts differently: Meridian puts {} before {}, and the source \
                     after it.",
                    literal(&first),
                    literal(&second)
                ),
                "If applications rely on that order, give the column the same ICU collation, or \
                 COLLATE \"C\", in the source first.",
            );
        }
        target.run("CLOSE ordered").await?;
    }
    Ok(())
}

/// Returns the first neighbours in the target's cursor that the source orders the other way. Two
/// orders that agree on all neighbours are the same. The source reads none of its tables for this,
/// so it runs no owner's code.
async fn first_inversion(
    source: &mut Connection,
    target: &mut Connection,
) -> anyhow::Result<Option<[String; 2]>> {
    let mut values = Vec::new();
    loop {
        let batch = target.column(&format!("FETCH {BATCH_VALUES} FROM ordered")).await?;
        if batch.is_empty() {
            return Ok(None);
        }
        values = values.pop().into_iter().chain(batch).collect();
        let sql = format!(
            "SELECT earlier, value FROM (SELECT lag(value) OVER (ORDER BY place), value, place \
             FROM unnest(ARRAY[{}]::text[]) WITH ORDINALITY AS v (value, place)) \
             AS pairs (earlier, value, place) WHERE earlier > value ORDER BY place LIMIT 1",
            list(values.iter().map(|value| literal(value)))
        );
        if let Some(pair) = source.rows(&sql).await?.pop() {
            return Ok(Some(pair));
        }
    }
}
