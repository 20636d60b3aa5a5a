//! The initial rows (clause 4.3.3), which are the same on every system.

use super::{
    generator::{Generator, money},
    schema::{DISTRICTS, Scale},
};
use anyhow::{Context, Result};
use mysql_async::{Conn, prelude::Queryable};

/// Rows per INSERT.
const INSERT_ROWS: usize = 1_000;
const LOADED_AT: &str = "'2026-01-01 00:00:00'";

/// The SQL values of a table's rows, without parentheses.
type Rows = (&'static str, Vec<String>);

/// Inserts the items and the rows of some warehouses. Like a dump, it skips foreign key checks.
pub(super) async fn load(session: &mut Conn, scale: Scale, warehouses: &[u32]) -> Result<()> {
    session.query_drop("SET foreign_key_checks = 0").await?;
    insert(session, items(scale)).await?;
    for warehouse in warehouses.iter().copied() {
        let mut random = Generator::new(scale, warehouse);
        for rows in warehouse_and_stock(&mut random, scale, warehouse) {
            insert(session, rows).await?;
        }
        for district in 1..=DISTRICTS {
            let key = format!("{warehouse},{district}");
            let customers = district_and_customers(&mut random, scale, &key);
            for rows in customers.into_iter().chain(orders(&mut random, scale, warehouse, &key)) {
                insert(session, rows).await?;
            }
        }
    }
    let tables: Vec<String> = session.query("SHOW TABLES").await?;
    Ok(session.query_drop(format!("ANALYZE TABLE {}", tables.join(","))).await?)
}

async fn insert(session: &mut Conn, (table, rows): Rows) -> Result<()> {
    for rows in rows.chunks(INSERT_ROWS) {
        let insert = format!("INSERT INTO {table} VALUES ({})", rows.join("),("));
        session.query_drop(insert).await.with_context(|| format!("populating {table}"))?;
    }
    Ok(())
}

fn items(scale: Scale) -> Rows {
    let mut random = Generator::new(scale, 0);
    let item = |id: u32| {
        let (image, name) = (random.between(1, 10_000), random.letters(14, 24));
        format!("{id},{image},'{name}',{},'{}'", money(random.between(100, 10_000)), random.data())
    };
    ("item", (1..=scale.items).map(item).collect())
}

/// Returns the name, address, tax and year-to-date balance of a warehouse or a district.
fn branch(random: &mut Generator, customers: u32) -> String {
    let (name, address) = (random.letters(6, 10), random.address());
    format!("'{name}',{address},0.{:04},{}", random.between(0, 2_000), customers * 10)
}

fn warehouse_and_stock(random: &mut Generator, scale: Scale, warehouse: u32) -> [Rows; 2] {
    let row = format!("{warehouse},{}", branch(random, scale.customers * DISTRICTS));
    let stock = |item: u32| {
        let districts = [(); DISTRICTS as usize].map(|()| random.letters(24, 24)).join("','");
        let (quantity, data) = (random.between(10, 100), random.data());
        format!("{warehouse},{item},{quantity},'{districts}',0,0,0,'{data}'")
    };
    [("warehouse", vec![row]), ("stock", (1..=scale.items).map(stock).collect())]
}

fn district_and_customers(random: &mut Generator, scale: Scale, district: &str) -> [Rows; 3] {
    let row = format!("{district},{},{}", branch(random, scale.customers), scale.customers + 1);
    let (mut customers, mut history) = (Vec::new(), Vec::new());
    for id in 1..=scale.customers {
        let (first, last) = (random.letters(8, 16), random.last_name_of(id));
        let (address, phone) = (random.address(), random.digits(16));
        let credit = if random.percent(10) { "BC" } else { "GC" };
        let (discount, data) = (random.between(0, 5_000), random.letters(300, 500));
        customers.push(format!(
            "{district},{id},'{first}','OE','{last}',{address},'{phone}',{LOADED_AT},'{credit}',\
             50000,0.{discount:04},-10,10,1,0,'{data}'"
        ));
        let data = random.letters(12, 24);
        history.push(format!("{district},{district},{id},{LOADED_AT},10,'{data}'"));
    }
    [("district", vec![row]), ("customer", customers), ("history", history)]
}

fn orders(random: &mut Generator, scale: Scale, warehouse: u32, district: &str) -> [Rows; 3] {
    let mut customers: Vec<u32> = (1..=scale.customers).collect();
    for last in 1..scale.customers {
        customers.swap(last as usize, random.between(0, last) as usize);
    }
    let (mut orders, mut new_orders, mut lines) = (Vec::new(), Vec::new(), Vec::new());
    for (id, customer) in (1..).zip(customers) {
        let is_delivered = id <= scale.customers * 7 / 10;
        let (carrier, delivered_at) = match is_delivered {
            true => (random.between(1, 10).to_string(), LOADED_AT),
            false => ("NULL".to_owned(), "NULL"),
        };
        let count = random.between(5, 15);
        orders.push(format!("{district},{id},{customer},{LOADED_AT},{carrier},{count},1"));
        new_orders.extend((!is_delivered).then(|| format!("{district},{id}")));
        for number in 1..=count {
            let amount = money(if is_delivered { 0 } else { random.between(1, 999_999) });
            let (item, info) = (random.between(1, scale.items), random.letters(24, 24));
            lines.push(format!(
                "{district},{id},{number},{warehouse},{item},{delivered_at},5,{amount},'{info}'"
            ));
        }
    }
    [("orders", orders), ("new_order", new_orders), ("order_line", lines)]
}
