//! A help desk with 100 tenants, in an ORM's schema and statements. Nothing in them prepares for
//! distribution: each primary key is `id` alone, and the tenants' IDs interleave.

use anyhow::ensure;
use clap::ValueEnum;
use fastrand::Rng;

use crate::connection::Connection;
use crate::options::{Kind, TicketAction, Variant, scaled};
use crate::query;
use crate::random::text;

const TENANTS: u64 = 100;
const USERS_PER_TENANT: u64 = 10;
/// A tenant has this many tickets that are shown, and as many that get replies. The work of showing
/// one therefore does not depend on earlier runs.
const TICKETS_PER_TENANT: u64 = 50;
/// The comments that each ticket is loaded with. They have different authors.
const COMMENTS: usize = 3;
const CHANNELS: u64 = 4;
/// The role that the policies bind. It cannot log in.
const ROLE: &str = "workload_tenant";

/// Each table's foreign keys: the table, the column and the parent. As in Rails, each has an index.
const FOREIGN_KEYS: [[&str; 3]; 13] = [
    ["users", "account_id", "accounts"],
    ["tickets", "account_id", "accounts"],
    ["tickets", "requester_id", "users"],
    ["tickets", "channel_id", "channels"],
    ["comments", "account_id", "accounts"],
    ["comments", "ticket_id", "tickets"],
    ["comments", "author_id", "users"],
    ["comments", "channel_id", "channels"],
    ["notes", "ticket_id", "tickets"],
    ["notes", "author_id", "users"],
    ["messages", "account_id", "accounts"],
    ["messages", "ticket_id", "tickets"],
    ["messages", "author_id", "users"],
];

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    db.script(&query::sized(include_str!("tenants_schema.sql"), scale)).await?;
    for [table, column, parent] in FOREIGN_KEYS {
        db.query(&format!("CREATE INDEX ON {table} ({column})")).await?;
        db.query(&format!("ALTER TABLE {table} ADD FOREIGN KEY ({column}) REFERENCES {parent}"))
            .await?;
    }
    if db.execute("SELECT 1 FROM pg_roles WHERE rolname = $1", &[&ROLE]).await?.is_empty() {
        db.query(&format!("CREATE ROLE {ROLE}; GRANT {ROLE} TO current_user")).await?;
    }
    let schema = Kind::Tenants.schema();
    db.query(&format!(
        "GRANT USAGE ON SCHEMA {schema} TO {ROLE}; GRANT USAGE ON comments_id_seq TO {ROLE}"
    ))
    .await?;
    for table in ["users", "tickets", "comments"] {
        db.query(&format!(
            "GRANT SELECT, INSERT, UPDATE ON {table} TO {ROLE}; \
             ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; \
             CREATE POLICY own ON {table} \
                USING (account_id = current_setting('app.account_id')::bigint)"
        ))
        .await?;
    }
    Ok(())
}

/// Prepares a client's connection for a variant.
pub(crate) async fn enter(db: &mut Connection, variant: Variant) -> anyhow::Result<()> {
    if variant == Variant::Policy {
        db.query(&format!("SET ROLE {ROLE}")).await?;
    }
    Ok(())
}

/// A user's request about a ticket of the same tenant.
struct Visit {
    variant: Variant,
    account: u64,
    user: u64,
    ticket: u64,
}

/// Runs the action, or a random one, for a random tenant, and returns its name.
pub(crate) async fn run(
    db: &mut Connection,
    rng: &mut Rng,
    scale: f64,
    action: Option<TicketAction>,
    variant: Variant,
) -> anyhow::Result<&'static str> {
    let all = TicketAction::value_variants();
    let action = action.unwrap_or(all[rng.usize(..all.len())]);
    let account = rng.u64(1..=TENANTS);
    let tickets = scaled(TICKETS_PER_TENANT, scale);
    let first = if action == TicketAction::Reply { tickets } else { 0 };
    let user = account + TENANTS * rng.u64(..USERS_PER_TENANT);
    let ticket = account + TENANTS * (first + rng.u64(..tickets));
    let visit = Visit { variant, account, user, ticket };
    if variant == Variant::Policy {
        db.execute("SELECT set_config('app.account_id', $1, false)", &[&account]).await?;
    }
    match action {
        TicketAction::Show => show(db, &visit).await.map(|()| "show"),
        TicketAction::Reply => reply(db, rng, &visit).await.map(|()| "reply"),
    }
}

/// Reads the user, the ticket, its comments and their authors, each in a transaction of its own.
async fn show(db: &mut Connection, visit: &Visit) -> anyhow::Result<()> {
    let Visit { variant, account, user, ticket } = visit;
    let users = db.execute("SELECT * FROM users WHERE id = $1 LIMIT 1", &[user]).await?;
    let tickets = match variant {
        Variant::Policy => {
            db.execute("SELECT * FROM tickets WHERE id = $1 LIMIT 1", &[ticket]).await?
        }
        Variant::Reference => {
            let joined = "SELECT t.*, c.name FROM tickets t JOIN channels c ON c.id = t.channel_id \
                WHERE t.account_id = $1 AND t.id = $2 LIMIT 1";
            db.execute(joined, &[account, ticket]).await?
        }
        Variant::Plain | Variant::Through | Variant::Uuid => {
            let scoped = "SELECT * FROM tickets WHERE account_id = $1 AND id = $2 LIMIT 1";
            db.execute(scoped, &[account, ticket]).await?
        }
    };
    let table = match variant {
        Variant::Through => "notes",
        Variant::Uuid => "messages",
        Variant::Plain | Variant::Policy | Variant::Reference => "comments",
    };
    let children = format!("SELECT author_id, id, body FROM {table} WHERE ticket_id = $1");
    let comments = db.execute(&children, &[ticket]).await?;
    let ids = Vec::from_iter(comments.iter().filter_map(|row| row.first()?.as_deref()));
    let ids = format!("{{{}}}", ids.join(","));
    let authors = db.execute("SELECT * FROM users WHERE id = ANY ($1)", &[&ids]).await?;
    let found = [users, tickets, comments, authors].map(|rows| rows.len());
    ensure!(
        found == [1, 1, COMMENTS, COMMENTS],
        "the user, ticket, comments and authors of ticket {ticket} have {found:?} rows"
    );
    Ok(())
}

/// Adds a comment, and counts it in its ticket.
async fn reply(db: &mut Connection, rng: &mut Rng, visit: &Visit) -> anyhow::Result<()> {
    let Visit { variant, account, user, ticket } = visit;
    let body = text(rng, 128..=128);
    let channel = rng.u64(1..=CHANNELS);
    let (target, count) = match variant {
        Variant::Through => ("notes (ticket_id, author_id, body)", 3),
        Variant::Uuid => ("messages (ticket_id, author_id, body, account_id)", 4),
        Variant::Plain | Variant::Policy => {
            ("comments (ticket_id, author_id, body, account_id)", 4)
        }
        Variant::Reference => ("comments (ticket_id, author_id, body, account_id, channel_id)", 5),
    };
    let places = ["$1", "$2", "$3", "$4", "$5"][..count].join(", ");
    let insert = format!("INSERT INTO {target} VALUES ({places}) RETURNING id");
    let values: [cli_client::Parameter<'_>; 5] = [ticket, user, &body, account, &channel];
    db.execute("BEGIN", &[]).await?;
    db.execute(&insert, &values[..count]).await?;
    let update = "UPDATE tickets SET replies = replies + 1, updated_at = now() WHERE id = $1";
    db.execute(update, &[ticket]).await?;
    db.execute("COMMIT", &[]).await.map(drop)
}

/// Fails unless each reply took effect whole.
pub(crate) async fn check(db: &mut Connection) -> anyhow::Result<()> {
    let surplus = format!(
        "SELECT sum(replies + 3 * {COMMENTS}) - (SELECT count(*) FROM comments) \
         - (SELECT count(*) FROM notes) - (SELECT count(*) FROM messages) FROM tickets"
    );
    let surplus: i64 = db.value(&surplus, &[]).await?;
    ensure!(surplus == 0, "the tickets' counters differ from their replies by {surplus}");
    Ok(())
}
