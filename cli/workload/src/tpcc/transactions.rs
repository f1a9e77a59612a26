//! The five transactions.

use anyhow::Context;
use fastrand::Rng;

use super::data::{DISTRICTS, Sizes, money, non_uniform};
use crate::connection::{Connection, first};

/// Runs one transaction of the standard mix and returns its name.
pub(crate) async fn operation(
    db: &mut Connection,
    rng: &mut Rng,
    scale: f64,
) -> anyhow::Result<&'static str> {
    let sizes = Sizes::new(scale);
    let choice = rng.u32(..100);
    let w = rng.u64(1..=sizes.warehouses);
    let d = rng.u64(1..=DISTRICTS);
    db.query(if choice < 92 { "BEGIN" } else { "BEGIN READ ONLY" }).await?;
    let mut terminal = Terminal { db: &mut *db, rng, sizes, w, d };
    let name = match choice {
        0..45 => match terminal.new_order().await? {
            true => "new-order",
            false => return db.roll_back().await.map(|()| "new-order"),
        },
        45..88 => terminal.payment().await.map(|()| "payment")?,
        88..92 => terminal.delivery().await.map(|()| "delivery")?,
        92..96 => terminal.order_status().await.map(|()| "order-status")?,
        _ => terminal.stock_level().await.map(|()| "stock-level")?,
    };
    db.query("COMMIT").await.map(|_| name)
}

/// An open transaction in district `d` of warehouse `w`.
struct Terminal<'a> {
    db: &'a mut Connection,
    rng: &'a mut Rng,
    sizes: Sizes,
    w: u64,
    d: u64,
}

impl Terminal<'_> {
    /// Returns the home warehouse, or in `remote_percent` of the calls another one.
    fn warehouse(&mut self, remote_percent: u32) -> u64 {
        let count = self.sizes.warehouses;
        if count == 1 || self.rng.u32(..100) >= remote_percent {
            return self.w;
        }
        (self.w - 1 + self.rng.u64(1..count)) % count + 1
    }

    /// Chooses a customer, by last name in 60% of the calls.
    async fn customer(&mut self, w: u64, d: u64) -> anyhow::Result<String> {
        if self.rng.u32(..100) >= 60 {
            return Ok(non_uniform(self.rng, 1_023, self.sizes.customers).to_string());
        }
        let name = self.sizes.random_name(self.rng);
        let sql = "SELECT c_id FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3
            ORDER BY c_first";
        let mut rows = self.db.execute(sql, &[&w, &d, &name]).await?;
        let middle = rows.len().saturating_sub(1) / 2;
        first(rows.split_off(middle)).with_context(|| format!("no customer is named {name}"))
    }

    /// Returns false for the 1% of orders that name an unknown item and must roll back.
    async fn new_order(&mut self) -> anyhow::Result<bool> {
        let Terminal { w, d, sizes, .. } = *self;
        let c = non_uniform(self.rng, 1_023, sizes.customers);
        let count = self.rng.usize(5..=15);
        let mut lines: Vec<(u64, u64)> = (0..count)
            .map(|_| (non_uniform(self.rng, 8_191, sizes.items), self.warehouse(1)))
            .collect();
        // A common lock order avoids deadlocks.
        lines.sort_unstable();
        if self.rng.u32(..100) == 0 {
            lines[count - 1].0 = sizes.items + 1;
        }
        let is_local = lines.iter().all(|(_, supplier)| *supplier == w);
        let sql =
            "UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2
            RETURNING d_next_o_id - 1, d_tax";
        let o: u64 = self.db.value(sql, &[&w, &d]).await?;
        let sql = "SELECT c_discount, c_last, c_credit, w_tax FROM customer, warehouse
            WHERE w_id = $1 AND c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
        self.db.value::<f64>(sql, &[&w, &d, &c]).await?;
        let sql = "INSERT INTO orders VALUES ($1, $2, $3, $4, localtimestamp, NULL, $5, $6)";
        self.db.execute(sql, &[&w, &d, &o, &c, &count, &is_local]).await?;
        self.db.execute("INSERT INTO new_order VALUES ($1, $2, $3)", &[&w, &d, &o]).await?;
        for (number, (item, from)) in (1_u32..).zip(lines) {
            let quantity = self.rng.u32(1..=10);
            let remote = u8::from(from != w);
            let sql = "SELECT i_price * $2, i_name, i_data FROM item WHERE i_id = $1";
            let Some(amount) = first(self.db.execute(sql, &[&item, &quantity]).await?) else {
                return Ok(false);
            };
            let sql = "UPDATE stock SET s_ytd = s_ytd + $3, s_order_cnt = s_order_cnt + 1,
                s_quantity = s_quantity - $3 + CASE WHEN s_quantity - $3 < 10 THEN 91 ELSE 0 END,
                s_remote_cnt = s_remote_cnt + $4 WHERE s_w_id = $1 AND s_i_id = $2
                RETURNING substr(s_dist, 24 * $5 - 23, 24), s_data";
            let info: String = self.db.value(sql, &[&from, &item, &quantity, &remote, &d]).await?;
            let sql = "INSERT INTO order_line VALUES ($1, $2, $3, $4, $5, $6, NULL, $7, $8, $9)";
            self.db
                .execute(sql, &[&w, &d, &o, &number, &item, &from, &quantity, &amount, &info])
                .await?;
        }
        Ok(true)
    }

    async fn payment(&mut self) -> anyhow::Result<()> {
        let Terminal { w, d, .. } = *self;
        let amount = money(self.rng, 5_000);
        let c_w = self.warehouse(15);
        let c_d = if c_w == w { d } else { self.rng.u64(1..=DISTRICTS) };
        let sql = "UPDATE warehouse SET w_ytd = w_ytd + $2 WHERE w_id = $1
            RETURNING w_name, w_address";
        let warehouse: String = self.db.value(sql, &[&w, &amount]).await?;
        let sql = "UPDATE district SET d_ytd = d_ytd + $3 WHERE d_w_id = $1 AND d_id = $2
            RETURNING d_name, d_address";
        let district: String = self.db.value(sql, &[&w, &d, &amount]).await?;
        let c = self.customer(c_w, c_d).await?;
        let note = format!("{c} {c_d} {c_w} {d} {w} {amount} ");
        let sql = "UPDATE customer SET c_balance = c_balance - $4,
            c_ytd_payment = c_ytd_payment + $4, c_payment_cnt = c_payment_cnt + 1,
            c_data = CASE c_credit WHEN 'BC' THEN left($5 || c_data, 500) ELSE c_data END
            WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3
            RETURNING c_balance, c_first, c_last, c_address";
        self.db.value::<f64>(sql, &[&c_w, &c_d, &c, &amount, &note]).await?;
        let names = format!("{warehouse}    {district}");
        let sql = "INSERT INTO history VALUES ($1, $2, $3, $4, $5, localtimestamp, $6, $7)";
        self.db.execute(sql, &[&c_w, &c_d, &c, &w, &d, &amount, &names]).await.map(drop)
    }

    async fn delivery(&mut self) -> anyhow::Result<()> {
        let w = self.w;
        let carrier = self.rng.u32(1..=10);
        for d in 1..=DISTRICTS {
            let sql = "SELECT no_o_id FROM new_order WHERE no_w_id = $1 AND no_d_id = $2
                ORDER BY no_o_id LIMIT 1 FOR UPDATE";
            let Some(o) = first(self.db.execute(sql, &[&w, &d]).await?) else { continue };
            let sql = "DELETE FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3";
            self.db.execute(sql, &[&w, &d, &o]).await?;
            let sql = "UPDATE orders SET o_carrier_id = $4
                WHERE o_w_id = $1 AND o_d_id = $2 AND o_id = $3 RETURNING o_c_id";
            let c: u64 = self.db.value(sql, &[&w, &d, &o, &carrier]).await?;
            let sql = "WITH lines AS (UPDATE order_line SET ol_delivery_d = localtimestamp
                WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3 RETURNING ol_amount)
                SELECT sum(ol_amount) FROM lines";
            let total: String = self.db.value(sql, &[&w, &d, &o]).await?;
            let sql = "UPDATE customer
                SET c_balance = c_balance + $4, c_delivery_cnt = c_delivery_cnt + 1
                WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
            self.db.execute(sql, &[&w, &d, &c, &total]).await?;
        }
        Ok(())
    }

    async fn order_status(&mut self) -> anyhow::Result<()> {
        let Terminal { w, d, .. } = *self;
        let c = self.customer(w, d).await?;
        let sql = "SELECT c_balance, c_first, c_last FROM customer
            WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3";
        self.db.value::<f64>(sql, &[&w, &d, &c]).await?;
        let sql = "SELECT o_id, o_entry_d, o_carrier_id FROM orders
            WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 ORDER BY o_id DESC LIMIT 1";
        let o: u64 = self.db.value(sql, &[&w, &d, &c]).await?;
        let sql = "SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d
            FROM order_line WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3";
        self.db.value::<u64>(sql, &[&w, &d, &o]).await.map(drop)
    }

    async fn stock_level(&mut self) -> anyhow::Result<()> {
        let w = self.w;
        let d = self.d;
        let threshold = self.rng.u32(10..=20);
        let sql = "SELECT d_next_o_id FROM district WHERE d_w_id = $1 AND d_id = $2";
        let next: u64 = self.db.value(sql, &[&w, &d]).await?;
        let sql = "SELECT count(DISTINCT s_i_id) FROM order_line, stock
            WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id < $3 AND ol_o_id >= $3 - 20
            AND s_w_id = $1 AND s_i_id = ol_i_id AND s_quantity < $4";
        self.db.value::<u64>(sql, &[&w, &d, &next, &threshold]).await.map(drop)
    }
}
