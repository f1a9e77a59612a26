//! Table sizes, value distributions and the initial rows.

use fastrand::Rng;

use crate::connection::Connection;
use crate::options::scaled;
use crate::random::text;

pub(super) const DISTRICTS: u64 = 10;
const LOADED_AT: &str = "2025-01-01";
const NULL: &str = "\\N";

/// A scale above 1 adds warehouses. A scale below 1 shrinks the only one.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub warehouses: u64,
    pub items: u64,
    /// Per district.
    pub customers: u64,
}

impl Sizes {
    pub(super) fn new(scale: f64) -> Sizes {
        let warehouses = scaled(1, scale);
        let share = scale.min(1.0);
        Sizes { warehouses, items: scaled(100_000, share), customers: scaled(3_000, share) }
    }

    /// Returns a last name that at least one customer of every district has.
    pub(super) fn random_name(self, rng: &mut Rng) -> String {
        last_name(non_uniform(rng, 255, self.customers / 3) - 1)
    }
}

/// Returns a skewed number from 1 to `max` (the specification's NURand).
pub(super) fn non_uniform(rng: &mut Rng, mask: u64, max: u64) -> u64 {
    (rng.u64(..=mask) | rng.u64(1..=max)) % max + 1
}

/// Formats a random amount from 1.00 to `max`.
pub(super) fn money(rng: &mut Rng, max: u64) -> String {
    let cents = rng.u64(100..=max * 100);
    format!("{}.{:02}", cents / 100, cents % 100)
}

fn last_name(number: u64) -> String {
    const SYLLABLES: [&str; 10] =
        ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
    [100, 10, 1].map(|unit| SYLLABLES[(number / unit % 10) as usize]).concat()
}

fn name_address_tax(rng: &mut Rng) -> String {
    format!("{}|{}|0.{:04}", text(rng, 6..=10), text(rng, 41..=71), rng.u32(..=2_000))
}

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    let sizes = Sizes::new(scale);
    let rng = &mut Rng::with_seed(1);
    db.script(include_str!("schema.sql")).await?;
    let item = |i| format!("{i}|{}|{}|{}", text(rng, 14..=24), money(rng, 100), text(rng, 26..=50));
    db.copy("item", (1..=sizes.items).map(item)).await?;
    // Every customer has paid 10.00.
    let paid = 10 * sizes.customers;
    let next_order = sizes.customers + 1;
    let warehouse = |w| format!("{w}|{}|{}", name_address_tax(rng), paid * DISTRICTS);
    db.copy("warehouse", (1..=sizes.warehouses).map(warehouse)).await?;
    for w in 1..=sizes.warehouses {
        let district = |d| format!("{w}|{d}|{}|{paid}|{next_order}", name_address_tax(rng));
        db.copy("district", (1..=DISTRICTS).map(district)).await?;
        let stock = |i| {
            let quantity = rng.u32(10..=100);
            let districts = text(rng, 240..=240);
            format!("{w}|{i}|{quantity}|{districts}|0|0|0|{}", text(rng, 26..=50))
        };
        db.copy("stock", (1..=sizes.items).map(stock)).await?;
        load_customers(db, rng, sizes, w).await?;
        load_orders(db, rng, sizes, w).await?;
    }
    Ok(())
}

async fn load_customers(
    db: &mut Connection,
    rng: &mut Rng,
    sizes: Sizes,
    w: u64,
) -> anyhow::Result<()> {
    let keys = (1..=DISTRICTS).flat_map(|d| (1..=sizes.customers).map(move |c| (d, c)));
    let customers = keys.clone().map(|(d, c)| {
        let last = if c <= sizes.customers / 3 { last_name(c - 1) } else { sizes.random_name(rng) };
        let [first, address, data] = [8..=16, 57..=87, 300..=500].map(|length| text(rng, length));
        let credit = if rng.u32(..10) == 0 { "BC" } else { "GC" };
        let discount = rng.u32(..=5_000);
        format!("{w}|{d}|{c}|{first}|{last}|{address}|{credit}|0.{discount:04}|-10|10|1|0|{data}")
    });
    db.copy("customer", customers).await?;
    let payment = |(d, c)| format!("{w}|{d}|{c}|{w}|{d}|{LOADED_AT}|10|{}", text(rng, 12..=24));
    db.copy("history", keys.map(payment)).await
}

/// Loads one order for each customer. The last 30% are not delivered yet.
async fn load_orders(
    db: &mut Connection,
    rng: &mut Rng,
    sizes: Sizes,
    w: u64,
) -> anyhow::Result<()> {
    let mut orders = Vec::new();
    let mut new_orders = Vec::new();
    let mut lines = Vec::new();
    for d in 1..=DISTRICTS {
        let mut customers: Vec<u64> = (1..=sizes.customers).collect();
        rng.shuffle(&mut customers);
        for (o, c) in (1_u64..).zip(customers) {
            let is_new = o * 10 > sizes.customers * 7;
            let count = rng.u32(5..=15);
            let carrier = if is_new { NULL.into() } else { rng.u32(1..=10).to_string() };
            orders.push(format!("{w}|{d}|{o}|{c}|{LOADED_AT}|{carrier}|{count}|t"));
            new_orders.extend(is_new.then(|| format!("{w}|{d}|{o}")));
            for number in 1..=count {
                let (date, amount) =
                    if is_new { (NULL, money(rng, 9_999)) } else { (LOADED_AT, "0".into()) };
                let item = rng.u64(1..=sizes.items);
                let info = text(rng, 24..=24);
                lines.push(format!("{w}|{d}|{o}|{number}|{item}|{w}|{date}|5|{amount}|{info}"));
            }
        }
    }
    db.copy("orders", orders.iter()).await?;
    db.copy("new_order", new_orders.iter()).await?;
    db.copy("order_line", lines.iter()).await
}
