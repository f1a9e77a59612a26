//! Searches through inverted indexes on `jsonb`, arrays, text and trigrams.

use fastrand::Rng;

use crate::connection::Connection;
use crate::options::scaled;
use crate::query::Query;

const ROWS: u64 = 100_000;
/// The ranks of all words and of frequent ones. Stop words would have the first ranks.
const ANY: f64 = 30_000.0;
const FREQUENT: f64 = 500.0;
const FIRST_RANK: f64 = 50.0;
/// Different queries of each kind.
pub(crate) const VARIANTS: u32 = 50;

/// Joins words whose probabilities are inversely proportional to their ranks.
fn words(rng: &mut Rng, count: usize, last_rank: f64, separator: &str) -> String {
    let letters = b"eeeeetttaaaooiiinnnsssrrhhllddcumwfgypbvk";
    let word = |_| -> String {
        let rank = FIRST_RANK * (last_rank / FIRST_RANK).powf(rng.f64());
        let mut rng = Rng::with_seed(rank as u64);
        (0..rng.usize(5..10)).map(|_| char::from(letters[rng.usize(..letters.len())])).collect()
    };
    (0..count).map(word).collect::<Vec<_>>().join(separator)
}

fn title(id: u64) -> String {
    words(&mut Rng::with_seed(id), 3, ANY, " ")
}

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    db.query("CREATE EXTENSION IF NOT EXISTS pg_trgm SCHEMA public").await?;
    db.query(
        "CREATE TABLE doc (id int PRIMARY KEY, title text, meta jsonb, tags text[], body tsvector)",
    )
    .await?;
    let rng = &mut Rng::with_seed(u64::MAX);
    let row = |id| {
        let owner = rng.u32(..2_000);
        let kind = rng.u32(..10);
        let city = rng.u32(..100);
        let meta = format!(r#"{{"owner": {owner}, "kind": {kind}, "at": {{"city": {city}}}}}"#);
        let tags = words(rng, 3, ANY, ",");
        let body = words(rng, 20, ANY, " ");
        format!("{id}|{}|{meta}|{{{tags}}}|{body}", title(id))
    };
    db.copy("doc", (0..scaled(ROWS, scale)).map(row)).await?;
    for key in ["title gin_trgm_ops", "body", "meta", "tags"] {
        db.script(&format!("CREATE INDEX ON doc USING gin ({key})")).await?;
    }
    Ok(())
}

pub(crate) fn queries(scale: f64, seed: u64) -> Vec<Query> {
    let mut rng = Rng::with_seed(seed);
    let mut query = |name: &str, condition: &dyn Fn(&mut Rng) -> String| {
        let select = "SELECT count(*), sum(id), max(title) FROM doc WHERE";
        let templates = (0..VARIANTS).map(|_| format!("{select} {}", condition(&mut rng)));
        Query { name: name.into(), templates: templates.collect() }
    };
    let word = |rng: &mut Rng| words(rng, 1, ANY, "");
    let matching = |query: String| format!("body @@ to_tsquery('simple', '{query}')");
    vec![
        query("jsonb-one-key", &|_| r#"meta @> '{"owner": ?1999?}'"#.into()),
        query("jsonb-two-keys", &|_| r#"meta @> '{"kind": ?9?, "at": {"city": ?99?}}'"#.into()),
        query("array-contains", &|rng| format!("tags @> '{{{}}}'", word(rng))),
        query("array-overlaps", &|rng| format!("tags && '{{{}}}'", words(rng, 3, ANY, ","))),
        query("text-one-word", &|rng| matching(word(rng))),
        query("text-two-words", &|rng| matching(words(rng, 2, FREQUENT, " & "))),
        query("text-prefix", &|rng| matching(format!("{}:*", &word(rng)[..4]))),
        query("like", &|rng| format!("title LIKE '%{}%'", word(rng))),
        query("ilike", &|rng| format!("title ILIKE '%{}%'", word(rng).to_uppercase())),
        query("similarity", &|rng| {
            format!("title % '{}'", &title(rng.u64(..scaled(ROWS, scale)))[1..])
        }),
    ]
}
