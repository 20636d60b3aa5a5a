//! A client that runs the five transactions (clauses 2.4 to 2.8) in the minimum mix of clause 5.2.3.

use super::{
    generator::{Generator, money},
    schema::{DISTRICTS, Scale},
    sessions::Sessions,
};
use anyhow::{Context, Result};
use mysql_async::Opts;
use shardline_tests::sql::error_number;
use std::time::Instant;

/// Lock wait timeout and deadlock.
const RETRYABLE: [u16; 2] = [1205, 1213];

/// The transactions of one run.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) completed: u64,
    pub(super) new_orders: u64,
    /// Lost a deadlock or timed out.
    pub(super) aborted: u64,
}

pub(super) struct Terminal {
    sessions: Sessions,
    random: Generator,
    scale: Scale,
    home: u32,
    /// The district of its Stock-Level transactions.
    district: u32,
}

impl Terminal {
    pub(super) async fn connect(
        endpoints: &[Opts],
        scale: Scale,
        number: u32,
        turn: u32,
    ) -> Result<Self> {
        Ok(Self {
            sessions: Sessions::connect(endpoints, scale).await?,
            random: Generator::new(scale, (turn + 1) << 16 | number),
            scale,
            home: number % scale.warehouses + 1,
            district: number / scale.warehouses % DISTRICTS + 1,
        })
    }

    pub(super) async fn run(mut self, until: Instant) -> Result<Counts> {
        let mut counts = Counts::default();
        while Instant::now() < until {
            let choice = self.random.between(1, 100);
            let done = match choice {
                1..=45 => self.new_order().await,
                46..=88 => self.payment().await,
                89..=92 => self.order_status().await,
                93..=96 => self.delivery().await,
                _ => self.stock_level().await,
            };
            match done {
                Ok(()) => {
                    counts.completed += 1;
                    counts.new_orders += u64::from(choice <= 45);
                }
                Err(error) if is_retryable(&error) => {
                    counts.aborted += 1;
                    self.sessions.end("ROLLBACK").await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(counts)
    }

    async fn new_order(&mut self) -> Result<()> {
        let (w, d, c) = (self.home, self.random.between(1, DISTRICTS), self.random.customer());
        let count = self.random.between(5, 15);
        let line = |_| (self.random.warehouse(w, 1), self.random.item());
        let mut lines: Vec<(u32, u32)> = (0..count).map(line).collect();
        // Locking the stock in one order avoids deadlocks.
        lines.sort_unstable();
        if let Some(last) = lines.last_mut().filter(|_| self.random.percent(1)) {
            last.1 = self.scale.items + 1;
        }
        let is_local = u8::from(lines.iter().all(|(supplier, _)| *supplier == w));
        let sql = format!(
            "SELECT c_discount, c_last, c_credit, w_tax FROM customer JOIN warehouse \
             ON w_id = c_w_id WHERE c_w_id = {w} AND c_d_id = {d} AND c_id = {c}"
        );
        self.sessions.row(w, sql).await?;
        let district = format!("d_w_id = {w} AND d_id = {d}");
        let sql = format!("SELECT d_next_o_id, d_tax FROM district WHERE {district} FOR UPDATE");
        let order = format!("{w}, {d}, {}", self.sessions.row(w, sql).await?[0]);
        for sql in [
            format!("UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE {district}"),
            format!("INSERT INTO orders VALUES ({order}, {c}, NOW(), NULL, {count}, {is_local})"),
            format!("INSERT INTO new_order VALUES ({order})"),
        ] {
            self.sessions.run(w, sql).await?;
        }
        for (number, (supplier, item)) in (1..).zip(lines) {
            let sql = format!("SELECT i_price, i_name, i_data FROM item WHERE i_id = {item}");
            let Some(found) = self.sessions.run(w, sql).await?.pop() else {
                return self.sessions.end("ROLLBACK").await;
            };
            let quantity = self.random.between(1, 10);
            let amount = money(found[0].replace('.', "").parse::<u32>()? * quantity);
            let info = self.take_stock(supplier, item, d, quantity).await?;
            let sql = format!(
                "INSERT INTO order_line VALUES \
                 ({order}, {number}, {supplier}, {item}, NULL, {quantity}, {amount}, '{info}')"
            );
            self.sessions.run(w, sql).await?;
        }
        self.sessions.end("COMMIT").await
    }

    /// Takes an order line's quantity from the stock, and returns its district information.
    async fn take_stock(&mut self, w: u32, item: u32, d: u32, quantity: u32) -> Result<String> {
        let stock = format!("s_w_id = {w} AND s_i_id = {item}");
        let sql =
            format!("SELECT s_quantity, s_data, s_dist_{d:02} FROM stock WHERE {stock} FOR UPDATE");
        let mut found = self.sessions.row(w, sql).await?;
        let before: u32 = found[0].parse()?;
        let left = if before >= quantity + 10 { before } else { before + 91 } - quantity;
        let remote = u8::from(w != self.home);
        let sql = format!(
            "UPDATE stock SET s_quantity = {left}, s_ytd = s_ytd + {quantity}, \
             s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + {remote} WHERE {stock}"
        );
        self.sessions.run(w, sql).await?;
        Ok(found.swap_remove(2))
    }

    async fn payment(&mut self) -> Result<()> {
        let (w, d) = (self.home, self.random.between(1, DISTRICTS));
        let amount = money(self.random.between(100, 500_000));
        let mut names = Vec::new();
        for (table, x, key) in [
            ("warehouse", 'w', format!("w_id = {w}")),
            ("district", 'd', format!("d_w_id = {w} AND d_id = {d}")),
        ] {
            let sql = format!("UPDATE {table} SET {x}_ytd = {x}_ytd + {amount} WHERE {key}");
            self.sessions.run(w, sql).await?;
            let sql = format!(
                "SELECT {x}_name, {x}_street_1, {x}_street_2, {x}_city, {x}_state, {x}_zip \
                 FROM {table} WHERE {key}"
            );
            names.push(self.sessions.row(w, sql).await?.swap_remove(0));
        }
        let c_w = self.random.warehouse(w, 15);
        let c_d = if c_w == w { d } else { self.random.between(1, DISTRICTS) };
        let c = self.find_customer(c_w, c_d).await?;
        let customer = format!("c_w_id = {c_w} AND c_d_id = {c_d} AND c_id = {c}");
        let sql = format!(
            "SELECT c_credit, c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, \
             c_zip, c_phone, c_since, c_credit_lim, c_discount, c_balance \
             FROM customer WHERE {customer} FOR UPDATE"
        );
        let data = match self.sessions.row(c_w, sql).await?[0].as_str() {
            "BC" => {
                format!(", c_data = LEFT(CONCAT('{c} {c_d} {c_w} {d} {w} {amount} ', c_data), 500)")
            }
            _ => String::new(),
        };
        let sql = format!(
            "UPDATE customer SET c_balance = c_balance - {amount}, c_ytd_payment = c_ytd_payment + \
             {amount}, c_payment_cnt = c_payment_cnt + 1{data} WHERE {customer}"
        );
        self.sessions.run(c_w, sql).await?;
        let names = names.join("    ");
        let sql = format!(
            "INSERT INTO history VALUES ({w}, {d}, {c_w}, {c_d}, {c}, NOW(), {amount}, '{names}')"
        );
        self.sessions.run(w, sql).await?;
        self.sessions.end("COMMIT").await
    }

    /// Chooses a customer by number, or the middle one of those with a last name.
    async fn find_customer(&mut self, w: u32, d: u32) -> Result<u32> {
        if !self.random.percent(60) {
            return Ok(self.random.customer());
        }
        let name = self.random.last_name();
        let sql = format!(
            "SELECT c_id FROM customer WHERE c_w_id = {w} AND c_d_id = {d} AND c_last = '{name}' \
             ORDER BY c_first"
        );
        let found = self.sessions.run(w, sql).await?;
        let middle = found.get(found.len().saturating_sub(1) / 2);
        Ok(middle.with_context(|| format!("no customer is named {name}"))?[0].parse()?)
    }

    async fn order_status(&mut self) -> Result<()> {
        let (w, d) = (self.home, self.random.between(1, DISTRICTS));
        let c = self.find_customer(w, d).await?;
        let sql = format!(
            "SELECT c_balance, c_first, c_middle, c_last FROM customer \
             WHERE c_w_id = {w} AND c_d_id = {d} AND c_id = {c}"
        );
        self.sessions.row(w, sql).await?;
        let sql = format!(
            "SELECT o_id, o_entry_d, o_carrier_id FROM orders \
             WHERE o_w_id = {w} AND o_d_id = {d} AND o_c_id = {c} ORDER BY o_id DESC LIMIT 1"
        );
        let o = self.sessions.row(w, sql).await?.swap_remove(0);
        let sql = format!(
            "SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line \
             WHERE ol_w_id = {w} AND ol_d_id = {d} AND ol_o_id = {o}"
        );
        self.sessions.row(w, sql).await?;
        self.sessions.end("COMMIT").await
    }

    async fn delivery(&mut self) -> Result<()> {
        let (w, carrier) = (self.home, self.random.between(1, 10));
        for d in 1..=DISTRICTS {
            let queue = format!("new_order WHERE no_w_id = {w} AND no_d_id = {d}");
            let sql = format!("SELECT no_o_id FROM {queue} ORDER BY no_o_id LIMIT 1 FOR UPDATE");
            let Some(oldest) = self.sessions.run(w, sql).await?.pop() else { continue };
            let o = &oldest[0];
            let order = format!("o_w_id = {w} AND o_d_id = {d} AND o_id = {o}");
            let lines = format!("ol_w_id = {w} AND ol_d_id = {d} AND ol_o_id = {o}");
            for sql in [
                format!("DELETE FROM {queue} AND no_o_id = {o}"),
                format!("UPDATE orders SET o_carrier_id = {carrier} WHERE {order}"),
                format!("UPDATE order_line SET ol_delivery_d = NOW() WHERE {lines}"),
            ] {
                self.sessions.run(w, sql).await?;
            }
            let sql = format!("SELECT o_c_id FROM orders WHERE {order}");
            let c = self.sessions.row(w, sql).await?.swap_remove(0);
            let sql = format!("SELECT SUM(ol_amount) FROM order_line WHERE {lines}");
            let total = self.sessions.row(w, sql).await?.swap_remove(0);
            let sql = format!(
                "UPDATE customer SET c_balance = c_balance + {total}, c_delivery_cnt = \
                 c_delivery_cnt + 1 WHERE c_w_id = {w} AND c_d_id = {d} AND c_id = {c}"
            );
            self.sessions.run(w, sql).await?;
        }
        self.sessions.end("COMMIT").await
    }

    async fn stock_level(&mut self) -> Result<()> {
        let (w, d, threshold) = (self.home, self.district, self.random.between(10, 20));
        let sql = format!("SELECT d_next_o_id FROM district WHERE d_w_id = {w} AND d_id = {d}");
        let next: u32 = self.sessions.row(w, sql).await?[0].parse()?;
        let sql = format!(
            "SELECT COUNT(DISTINCT s_i_id) FROM order_line JOIN stock \
             ON s_w_id = ol_w_id AND s_i_id = ol_i_id WHERE ol_w_id = {w} AND ol_d_id = {d} \
             AND ol_o_id >= {} AND ol_o_id < {next} AND s_quantity < {threshold}",
            next - 20
        );
        self.sessions.row(w, sql).await?;
        self.sessions.end("COMMIT").await
    }
}

fn is_retryable(error: &anyhow::Error) -> bool {
    let number = error.downcast_ref().and_then(error_number);
    number.is_some_and(|number| RETRYABLE.contains(&number))
}
