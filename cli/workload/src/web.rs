//! The requests of a web application, with its generated keys, indexes and foreign keys.

use anyhow::ensure;
use clap::ValueEnum;
use fastrand::Rng;

use crate::connection::Connection;
use crate::options::{Request, scaled};
use crate::random::text;

const USERS: u64 = 5_000;
const POSTS: u64 = 100_000;
const PAGE_ROWS: usize = 10;

/// The secondary indexes that `--split` divides: the name, the table and the first column.
pub(crate) const INDEXES: [[&str; 3]; 5] = [
    ["users_email_key", "users", "email"],
    ["posts_token", "posts", "token"],
    ["posts_author", "posts", "author_id"],
    ["posts_created", "posts", "created_at"],
    ["comments_post", "comments", "post_id"],
];

const PAGE: &str = "SELECT p.id, p.title, u.name, t.name FROM posts p \
    JOIN users u ON u.id = p.author_id JOIN tenants t ON t.id = u.tenant_id \
    WHERE p.author_id = $1 ORDER BY p.created_at DESC LIMIT 10";
// The oldest posts keep their comments, so the work does not depend on earlier inserts.
const NESTED: &str = "SELECT p.id, p.title, \
    (SELECT json_agg(json_build_object('body', c.body, 'author', \
        (SELECT u.name FROM users u WHERE u.id = c.author_id))) \
    FROM comments c WHERE c.post_id = p.id) \
    FROM posts p WHERE p.author_id = $1 ORDER BY p.created_at LIMIT 10";
const TAKE_JOB: &str = "DELETE FROM jobs \
    WHERE id = (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING payload";

/// Runs the request, or a random one, and returns its name.
pub(crate) async fn run(
    db: &mut Connection,
    rng: &mut Rng,
    scale: f64,
    request: Option<Request>,
) -> anyhow::Result<&'static str> {
    let user = rng.u64(1..=scaled(USERS, scale));
    let post = rng.u64(1..=scaled(POSTS, scale));
    let all = Request::value_variants();
    let (name, statement, key, rows) = match request.unwrap_or(all[rng.usize(..all.len())]) {
        Request::Read => ("read", "SELECT * FROM posts WHERE id = $1", post, 1),
        Request::Lookup => {
            let lookup = "SELECT * FROM users WHERE email = 'user' || $1::text || '@example.com'";
            ("lookup", lookup, user, 1)
        }
        Request::Page => ("page", PAGE, user, PAGE_ROWS),
        Request::Nested => ("nested", NESTED, user, PAGE_ROWS),
        Request::Update => {
            ("update", "UPDATE posts SET views = views + 1 WHERE id = $1 RETURNING views", post, 1)
        }
        Request::Insert => return add_post(db, rng, user).await.map(|_| "insert"),
        Request::Block => return open_thread(db, rng, user).await.map(|()| "block"),
        Request::Queue => {
            let payload = format!(r#"{{"post": {post}}}"#);
            db.execute("INSERT INTO jobs (payload) VALUES ($1)", &[&payload]).await?;
            // Other clients may hold all jobs that this one's snapshot shows.
            return db.execute(TAKE_JOB, &[]).await.map(|_| "queue");
        }
    };
    let found = db.execute(statement, &[&key]).await?.len();
    ensure!(found == rows, "the request {name} returned {found} rows for {key}, not {rows}");
    Ok(name)
}

async fn add_post(db: &mut Connection, rng: &mut Rng, user: u64) -> anyhow::Result<u64> {
    let insert =
        "INSERT INTO posts (author_id, title, body) VALUES ($1, $2, $3) RETURNING id, token";
    db.value(insert, &[&user, &text(rng, 10..=30), &text(rng, 128..=128)]).await
}

/// Adds a post with its first comment, and counts it for its author.
async fn open_thread(db: &mut Connection, rng: &mut Rng, user: u64) -> anyhow::Result<()> {
    db.execute("BEGIN", &[]).await?;
    let name: String = db.value("SELECT name FROM users WHERE id = $1", &[&user]).await?;
    let post = add_post(db, rng, user).await?;
    db.execute("UPDATE users SET threads = threads + 1 WHERE id = $1", &[&user]).await?;
    let comment = "INSERT INTO comments (post_id, author_id, body) VALUES ($1, $2, $3)";
    db.execute(comment, &[&post, &user, &name]).await?;
    db.execute("COMMIT", &[]).await.map(drop)
}

/// Fails unless each block took effect whole.
pub(crate) async fn check(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    let surplus = "SELECT (SELECT sum(threads) FROM users) - count(*) \
        FROM comments c JOIN posts p ON p.id = c.post_id WHERE c.post_id > $1";
    let surplus: i64 = db.value(surplus, &[&scaled(POSTS, scale)]).await?;
    ensure!(surplus == 0, "the users' counters differ from their threads by {surplus}");
    Ok(())
}
