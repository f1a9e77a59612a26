//! The consistency conditions that must hold after any run.

use anyhow::ensure;

use crate::connection::Connection;

/// Each condition, with two queries that must return the same rows.
const CONDITIONS: &[(&str, &str, &str)] = &[
    (
        "a warehouse's revenue is the sum of its districts'",
        "SELECT w_id, w_ytd FROM warehouse",
        "SELECT d_w_id, sum(d_ytd) FROM district GROUP BY 1",
    ),
    (
        "a district's orders are numbered without gaps up to its next number",
        "SELECT d_w_id, d_id, d_next_o_id - 1, d_next_o_id - 1 FROM district",
        "SELECT o_w_id, o_d_id, max(o_id), count(*) FROM orders GROUP BY 1, 2",
    ),
    (
        "a district's new orders are its latest orders",
        "SELECT no_w_id, no_d_id, min(no_o_id) + count(*) FROM new_order GROUP BY 1, 2",
        "SELECT d_w_id, d_id, d_next_o_id FROM district
         WHERE (d_w_id, d_id) IN (SELECT no_w_id, no_d_id FROM new_order)",
    ),
    (
        "exactly the new orders lack a carrier",
        "SELECT * FROM new_order",
        "SELECT o_w_id, o_d_id, o_id FROM orders WHERE o_carrier_id IS NULL",
    ),
    (
        "an order has all its lines, which are delivered with it",
        "SELECT o_w_id, o_d_id, o_id, o_carrier_id IS NULL, o_ol_cnt FROM orders",
        "SELECT ol_w_id, ol_d_id, ol_o_id, ol_delivery_d IS NULL, count(*) FROM order_line
         GROUP BY 1, 2, 3, 4",
    ),
    (
        "a district's revenue is the sum of its payments",
        "SELECT d_w_id, d_id, d_ytd FROM district",
        "SELECT h_w_id, h_d_id, sum(h_amount) FROM history GROUP BY 1, 2",
    ),
    (
        "a customer's payments are in the history",
        "SELECT c_w_id, c_d_id, c_id, c_ytd_payment, c_payment_cnt FROM customer",
        "SELECT h_c_w_id, h_c_d_id, h_c_id, sum(h_amount), count(*) FROM history GROUP BY 1, 2, 3",
    ),
    (
        "a customer's balance is deliveries less payments",
        "SELECT c_w_id, c_d_id, c_id, c_balance + c_ytd_payment FROM customer",
        "SELECT o_w_id, o_d_id, o_c_id,
         coalesce(sum(ol_amount) FILTER (WHERE ol_delivery_d IS NOT NULL), 0) FROM order_line
         JOIN orders ON o_w_id = ol_w_id AND o_d_id = ol_d_id AND o_id = ol_o_id GROUP BY 1, 2, 3",
    ),
];

pub(crate) async fn check(db: &mut Connection) -> anyhow::Result<()> {
    for (condition, left, right) in CONDITIONS {
        let sql = format!(
            "WITH l AS ({left}), r AS ({right}) SELECT count(*) FROM
             ((SELECT * FROM l EXCEPT SELECT * FROM r)
              UNION ALL (SELECT * FROM r EXCEPT SELECT * FROM l)) differences"
        );
        let rows: u64 = db.value(&sql, &[]).await?;
        ensure!(rows == 0, "consistency check failed ({rows} rows): {condition}");
    }
    Ok(())
}
