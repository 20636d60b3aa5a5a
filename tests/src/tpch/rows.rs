//! Generates TPC-H rows as SQL value lists. A row is a function of its key, so orders and their
//! line items agree.

use crate::random::Random;

/// Row counts. Each part has 4 suppliers and each order has 1 to 7 line items.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) suppliers: i64,
    pub(super) parts: i64,
    pub(super) customers: i64,
    pub(super) orders: i64,
}

/// Returns the row counts for a scale factor; 1 is 1 GB.
pub(super) fn counts(scale: f64) -> Counts {
    let of = |one: f64| ((one * scale) as i64).max(5);
    Counts {
        suppliers: of(10_000.0),
        parts: of(200_000.0),
        customers: of(150_000.0),
        orders: of(1_500_000.0),
    }
}

const REGIONS: [&str; 5] = ["AFRICA", "AMERICA", "ASIA", "EUROPE", "MIDDLE EAST"];
/// Nations with the indexes of their regions.
const NATIONS: [(&str, usize); 25] = [
    ("ALGERIA", 0),
    ("ARGENTINA", 1),
    ("BRAZIL", 1),
    ("CANADA", 1),
    ("EGYPT", 4),
    ("ETHIOPIA", 0),
    ("FRANCE", 3),
    ("GERMANY", 3),
    ("INDIA", 2),
    ("INDONESIA", 2),
    ("IRAN", 4),
    ("IRAQ", 4),
    ("JAPAN", 2),
    ("JORDAN", 4),
    ("KENYA", 0),
    ("MOROCCO", 0),
    ("MOZAMBIQUE", 0),
    ("PERU", 1),
    ("CHINA", 2),
    ("ROMANIA", 3),
    ("SAUDI ARABIA", 4),
    ("VIETNAM", 2),
    ("RUSSIA", 3),
    ("UNITED KINGDOM", 3),
    ("UNITED STATES", 1),
];
const COLOURS: [&str; 12] = [
    "almond",
    "azure",
    "blush",
    "cornflower",
    "forest",
    "green",
    "indian",
    "lime",
    "navy",
    "plum",
    "salmon",
    "tomato",
];
const TYPES: [[&str; 6]; 3] = [
    ["STANDARD", "SMALL", "MEDIUM", "LARGE", "ECONOMY", "PROMO"],
    ["ANODIZED", "BURNISHED", "PLATED", "POLISHED", "BRUSHED", "PLATED"],
    ["TIN", "NICKEL", "BRASS", "STEEL", "COPPER", "BRASS"],
];
const SIZES: [&str; 5] = ["SM", "MED", "LG", "JUMBO", "WRAP"];
const CONTAINERS: [&str; 8] = ["CASE", "BOX", "BAG", "JAR", "PKG", "PACK", "CAN", "DRUM"];
const SEGMENTS: [&str; 5] = ["AUTOMOBILE", "BUILDING", "FURNITURE", "MACHINERY", "HOUSEHOLD"];
const PRIORITIES: [&str; 5] = ["1-URGENT", "2-HIGH", "3-MEDIUM", "4-NOT SPECIFIED", "5-LOW"];
const INSTRUCTIONS: [&str; 4] = ["DELIVER IN PERSON", "COLLECT COD", "NONE", "TAKE BACK RETURN"];
const MODES: [&str; 7] = ["REG AIR", "AIR", "RAIL", "SHIP", "TRUCK", "MAIL", "FOB"];

/// The first order date, the last order date and the current date, in days since 1970.
const FIRST_ORDER: i64 = 8_035;
const LAST_ORDER: i64 = 10_440;
const TODAY: i64 = 9_298;

/// Returns a table's rows in key order.
pub(super) fn of(table: &str, scale: f64) -> Box<dyn Iterator<Item = String>> {
    let counts = counts(scale);
    match table {
        "region" => {
            Box::new((0..5).map(|key: usize| format!("{key}, '{}', 'a region'", REGIONS[key])))
        }
        "nation" => Box::new((0..25).map(|key: usize| {
            let (name, region) = NATIONS[key];
            format!("{key}, '{name}', {region}, 'a nation'")
        })),
        "supplier" => Box::new((1..=counts.suppliers).map(supplier)),
        "part" => Box::new((1..=counts.parts).map(part)),
        "customer" => Box::new((1..=counts.customers).map(customer)),
        "partsupp" => Box::new((1..=counts.parts).flat_map(move |part| offers(part, &counts))),
        "orders" => Box::new((1..=counts.orders).map(move |order| self::order(order, &counts))),
        _ => Box::new((1..=counts.orders).flat_map(move |order| lines(order, &counts).1)),
    }
}

fn random(table: u64, key: i64) -> Random {
    Random::part(table, key.unsigned_abs())
}

fn cents(amount: i64) -> String {
    let sign = if amount < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", amount.abs() / 100, amount.abs() % 100)
}

fn phone(nation: i64, random: &mut Random) -> String {
    format!("{}-{}-{}", nation + 10, random.between(100, 999), random.between(1_000, 9_999))
}

fn supplier(key: i64) -> String {
    let random = &mut random(1, key);
    let nation = random.between(0, 24);
    let comment = match key % 20 {
        7 => "slow Customer at times, many Complaints",
        9 => "good Customer, sends Recommends",
        _ => "delivers",
    };
    format!(
        "{key}, 'Supplier#{key:09}', 'street {}', {nation}, '{}', {}, '{comment}'",
        random.between(1, 999),
        phone(nation, random),
        cents(random.between(-99_999, 999_999))
    )
}

fn price(part: i64) -> i64 {
    90_000 + part / 10 % 20_001 + 100 * (part % 1_000)
}

fn part(key: i64) -> String {
    let random = &mut random(2, key);
    let maker = random.between(1, 5);
    format!(
        "{key}, '{} {} {}', 'Manufacturer#{maker}', 'Brand#{maker}{}', '{} {} {}', {}, '{} {}', {}, 'a part'",
        random.of(&COLOURS),
        random.of(&COLOURS),
        random.of(&COLOURS),
        random.between(1, 5),
        random.of(&TYPES[0]),
        random.of(&TYPES[1]),
        random.of(&TYPES[2]),
        random.between(1, 50),
        random.of(&SIZES),
        random.of(&CONTAINERS),
        cents(price(key))
    )
}

/// Returns one of a part's suppliers, which are all distinct.
fn supplier_of(part: i64, which: i64, counts: &Counts) -> i64 {
    (part + which * (counts.suppliers / 4).max(1)) % counts.suppliers + 1
}

fn offers(part: i64, counts: &Counts) -> Vec<String> {
    let random = &mut random(3, part);
    let offer = |which| {
        let supplier = supplier_of(part, which, counts);
        let (stock, cost) = (random.between(1, 9_999), random.between(100, 100_000));
        format!("{part}, {supplier}, {stock}, {}, 'an offer'", cents(cost))
    };
    (0..4).map(offer).collect()
}

fn customer(key: i64) -> String {
    let random = &mut random(4, key);
    let nation = random.between(0, 24);
    format!(
        "{key}, 'Customer#{key:09}', 'road {}', {nation}, '{}', {}, '{}', 'buys'",
        random.between(1, 999),
        phone(nation, random),
        cents(random.between(-99_999, 999_999)),
        random.of(&SEGMENTS)
    )
}

fn order(key: i64, counts: &Counts) -> String {
    let (order, _) = lines(key, counts);
    let random = &mut random(6, key);
    // A third of the customers never order.
    let customer = loop {
        let customer = random.between(1, counts.customers);
        if customer % 3 != 0 {
            break customer;
        }
    };
    let comment = match random.percent(2) {
        true => "with special care, and requests",
        false => "as usual",
    };
    format!(
        "{key}, {customer}, '{}', {}, '{}', '{}', 'Clerk#{:09}', 0, '{comment}'",
        order.status,
        cents(order.total),
        date(order.day),
        random.of(&PRIORITIES),
        random.between(1, 1_000)
    )
}

/// The columns of an order that derive from its line items.
struct Order {
    day: i64,
    status: char,
    /// Total price, in cents.
    total: i64,
}

fn lines(order: i64, counts: &Counts) -> (Order, Vec<String>) {
    let random = &mut random(5, order);
    let day = random.between(FIRST_ORDER, LAST_ORDER);
    let (mut total, mut open, mut rows) = (0, 0, Vec::new());
    for number in 1..=random.between(1, 7) {
        let part = random.between(1, counts.parts);
        let supplier = supplier_of(part, random.between(0, 3), counts);
        let quantity = random.between(1, 50);
        let (discount, tax) = (random.between(0, 10), random.between(0, 8));
        let shipped = day + random.between(1, 121);
        let received = shipped + random.between(1, 30);
        let returned = match received <= TODAY {
            true => *random.of(&[&'R', &'A']),
            false => 'N',
        };
        let status = if shipped > TODAY { 'O' } else { 'F' };
        open += i64::from(status == 'O');
        let full = quantity * price(part);
        total += full * (100 - discount) * (100 + tax) / 10_000;
        rows.push(format!(
            "{order}, {part}, {supplier}, {number}, {quantity}, {}, {}, {}, '{returned}', '{status}', '{}', '{}', '{}', '{}', '{}', 'a line'",
            cents(full),
            cents(discount),
            cents(tax),
            date(shipped),
            date(day + random.between(30, 90)),
            date(received),
            random.of(&INSTRUCTIONS),
            random.of(&MODES)
        ));
    }
    let status = match open {
        0 => 'F',
        all if all == rows.len() as i64 => 'O',
        _ => 'P',
    };
    (Order { day, status, total }, rows)
}

/// Formats days since 1970 as `YYYY-MM-DD`; valid for the years 1970 to 2099.
fn date(day: i64) -> String {
    let (mut year, mut rest) = (1970, day);
    let days = |year: i64| if year % 4 == 0 { 366 } else { 365 };
    while rest >= days(year) {
        rest -= days(year);
        year += 1;
    }
    let february = days(year) - 337;
    let mut month = 1;
    for length in [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
        if rest < length {
            break;
        }
        rest -= length;
        month += 1;
    }
    format!("{year}-{month:02}-{:02}", rest + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_right() {
        assert_eq!(date(FIRST_ORDER), "1992-01-01");
        assert_eq!(date(LAST_ORDER), "1998-08-02");
        assert_eq!(date(TODAY), "1995-06-17");
        assert_eq!(date(789), "1972-02-29");
    }
}
