//! The nine tables (clause 1.3), and their definitions on each kind of system.

use crate::peers::spider;

/// Number of servers that share the warehouses.
pub(super) const SERVERS: u32 = spider::SERVERS as u32;
pub(super) const DISTRICTS: u32 = 10;

/// The cardinalities of the initial population.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    pub(super) warehouses: u32,
    pub(super) items: u32,
    /// Customers, and also orders, of each district.
    pub(super) customers: u32,
}

impl Scale {
    /// The specified cardinalities, or a hundredth of them.
    pub(super) fn new(warehouses: u32, is_small: bool) -> Self {
        let divisor = if is_small { 100 } else { 1 };
        Self { warehouses, items: 100_000 / divisor, customers: 3_000 / divisor }
    }

    /// Number of distinct last names in a district.
    pub(super) fn last_names(self) -> u32 {
        self.customers / 3
    }

    /// Returns which of `servers` servers stores a warehouse.
    pub(super) fn server_of(self, warehouse: u32, servers: usize) -> usize {
        (warehouse as usize - 1) * servers / self.warehouses as usize
    }
}

/// Where the tables are created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// One server with all warehouses.
    OneServer,
    /// A server with some warehouses. It cannot have foreign keys to the others.
    SomeWarehouses,
    /// Shardline, with all foreign keys.
    Sharded,
    /// Spider, in front of servers with [`Layout::SomeWarehouses`].
    Spider,
}

struct Table {
    name: &'static str,
    /// The column with the warehouse that owns the row; `None` for the item table.
    warehouse: Option<&'static str>,
    columns: &'static str,
    local_keys: &'static [&'static str],
    /// A foreign key that may reference another warehouse.
    remote_key: Option<&'static str>,
}

const TABLES: [Table; 9] = [
    Table {
        name: "item",
        warehouse: None,
        columns: "i_id INT NOT NULL PRIMARY KEY, i_im_id INT, i_name VARCHAR(24), \
                  i_price DECIMAL(5,2), i_data VARCHAR(50)",
        local_keys: &[],
        remote_key: None,
    },
    Table {
        name: "warehouse",
        warehouse: Some("w_id"),
        columns: "w_id INT NOT NULL PRIMARY KEY, w_name VARCHAR(10), w_street_1 VARCHAR(20), \
                  w_street_2 VARCHAR(20), w_city VARCHAR(20), w_state CHAR(2), w_zip CHAR(9), \
                  w_tax DECIMAL(4,4), w_ytd DECIMAL(12,2)",
        local_keys: &[],
        remote_key: None,
    },
    Table {
        name: "stock",
        warehouse: Some("s_w_id"),
        columns: "s_w_id INT NOT NULL, s_i_id INT NOT NULL, s_quantity SMALLINT, \
                  s_dist_01 CHAR(24), s_dist_02 CHAR(24), s_dist_03 CHAR(24), s_dist_04 CHAR(24), \
                  s_dist_05 CHAR(24), s_dist_06 CHAR(24), s_dist_07 CHAR(24), s_dist_08 CHAR(24), \
                  s_dist_09 CHAR(24), s_dist_10 CHAR(24), s_ytd INT, s_order_cnt INT, \
                  s_remote_cnt INT, s_data VARCHAR(50), PRIMARY KEY (s_w_id, s_i_id)",
        local_keys: &["(s_w_id) REFERENCES warehouse (w_id)", "(s_i_id) REFERENCES item (i_id)"],
        remote_key: None,
    },
    Table {
        name: "district",
        warehouse: Some("d_w_id"),
        columns: "d_w_id INT NOT NULL, d_id INT NOT NULL, d_name VARCHAR(10), \
                  d_street_1 VARCHAR(20), d_street_2 VARCHAR(20), d_city VARCHAR(20), \
                  d_state CHAR(2), d_zip CHAR(9), d_tax DECIMAL(4,4), d_ytd DECIMAL(12,2), \
                  d_next_o_id INT, PRIMARY KEY (d_w_id, d_id)",
        local_keys: &["(d_w_id) REFERENCES warehouse (w_id)"],
        remote_key: None,
    },
    Table {
        name: "customer",
        warehouse: Some("c_w_id"),
        columns: "c_w_id INT NOT NULL, c_d_id INT NOT NULL, c_id INT NOT NULL, \
                  c_first VARCHAR(16), c_middle CHAR(2), c_last VARCHAR(16), \
                  c_street_1 VARCHAR(20), c_street_2 VARCHAR(20), c_city VARCHAR(20), \
                  c_state CHAR(2), c_zip CHAR(9), c_phone CHAR(16), c_since DATETIME, \
                  c_credit CHAR(2), c_credit_lim DECIMAL(12,2), c_discount DECIMAL(4,4), \
                  c_balance DECIMAL(12,2), c_ytd_payment DECIMAL(12,2), c_payment_cnt INT, \
                  c_delivery_cnt INT, c_data VARCHAR(500), PRIMARY KEY (c_w_id, c_d_id, c_id), \
                  KEY by_name (c_w_id, c_d_id, c_last, c_first)",
        local_keys: &["(c_w_id, c_d_id) REFERENCES district (d_w_id, d_id)"],
        remote_key: None,
    },
    Table {
        name: "history",
        warehouse: Some("h_w_id"),
        columns: "h_w_id INT NOT NULL, h_d_id INT NOT NULL, h_c_w_id INT NOT NULL, \
                  h_c_d_id INT NOT NULL, h_c_id INT NOT NULL, h_date DATETIME, \
                  h_amount DECIMAL(6,2), h_data VARCHAR(24), KEY (h_c_w_id, h_c_d_id, h_c_id)",
        local_keys: &["(h_w_id, h_d_id) REFERENCES district (d_w_id, d_id)"],
        remote_key: Some("(h_c_w_id, h_c_d_id, h_c_id) REFERENCES customer (c_w_id, c_d_id, c_id)"),
    },
    Table {
        name: "orders",
        warehouse: Some("o_w_id"),
        columns: "o_w_id INT NOT NULL, o_d_id INT NOT NULL, o_id INT NOT NULL, \
                  o_c_id INT NOT NULL, o_entry_d DATETIME, o_carrier_id INT, o_ol_cnt INT, \
                  o_all_local INT, PRIMARY KEY (o_w_id, o_d_id, o_id), \
                  KEY by_customer (o_w_id, o_d_id, o_c_id, o_id)",
        local_keys: &["(o_w_id, o_d_id, o_c_id) REFERENCES customer (c_w_id, c_d_id, c_id)"],
        remote_key: None,
    },
    Table {
        name: "new_order",
        warehouse: Some("no_w_id"),
        columns: "no_w_id INT NOT NULL, no_d_id INT NOT NULL, no_o_id INT NOT NULL, \
                  PRIMARY KEY (no_w_id, no_d_id, no_o_id)",
        local_keys: &["(no_w_id, no_d_id, no_o_id) REFERENCES orders (o_w_id, o_d_id, o_id)"],
        remote_key: None,
    },
    Table {
        name: "order_line",
        warehouse: Some("ol_w_id"),
        columns: "ol_w_id INT NOT NULL, ol_d_id INT NOT NULL, ol_o_id INT NOT NULL, \
                  ol_number INT NOT NULL, ol_supply_w_id INT NOT NULL, ol_i_id INT NOT NULL, \
                  ol_delivery_d DATETIME, ol_quantity INT, ol_amount DECIMAL(6,2), \
                  ol_dist_info CHAR(24), PRIMARY KEY (ol_w_id, ol_d_id, ol_o_id, ol_number), \
                  KEY (ol_supply_w_id, ol_i_id)",
        local_keys: &["(ol_w_id, ol_d_id, ol_o_id) REFERENCES orders (o_w_id, o_d_id, o_id)"],
        remote_key: Some("(ol_supply_w_id, ol_i_id) REFERENCES stock (s_w_id, s_i_id)"),
    },
];

/// Returns the statements that create the database and its tables, and select it.
pub(super) fn create(database: &str, layout: Layout, scale: Scale) -> Vec<String> {
    let mut statements = vec![format!("CREATE DATABASE {database}"), format!("USE {database}")];
    for table in &TABLES {
        let has_remote_key = matches!(layout, Layout::OneServer | Layout::Sharded);
        let keys = table.local_keys.iter().filter(|_| layout != Layout::Spider);
        let keys = keys.chain(table.remote_key.iter().filter(|_| has_remote_key));
        let keys: String = keys.flat_map(|key| [", FOREIGN KEY ", key]).collect();
        let placement = placement(database, table, layout, scale);
        statements
            .push(format!("CREATE TABLE {} ({}{keys}) {placement}", table.name, table.columns));
    }
    statements
}

fn placement(database: &str, table: &Table, layout: Layout, scale: Scale) -> String {
    let ranges = |range: &dyn Fn(u32, u32) -> String| {
        let end = |server: u32| server * scale.warehouses / SERVERS + 1;
        (1..=SERVERS).map(|server| range(server, end(server))).collect::<Vec<_>>().join(", ")
    };
    let link = |server: u32| spider::link(server as usize, database, table.name);
    match (layout, table.warehouse) {
        (Layout::OneServer | Layout::SomeWarehouses, _) => String::new(),
        (Layout::Sharded, None) => "BROADCAST".to_owned(),
        (Layout::Sharded, Some("w_id")) => {
            let ranges = ranges(&|server, end| format!("VALUES LESS THAN ({end}) ON s{server}"));
            format!("SHARD BY RANGE (w_id) ({ranges})")
        }
        (Layout::Sharded, Some(key)) => format!("SHARD BY RANGE ({key}) COLOCATE (warehouse)"),
        (Layout::Spider, None) => format!("ENGINE=SPIDER {}", link(1)),
        (Layout::Spider, Some(key)) => {
            let ranges = ranges(&|server, end| {
                format!("PARTITION p{server} VALUES LESS THAN ({end}) {}", link(server))
            });
            format!("ENGINE=SPIDER PARTITION BY RANGE ({key}) ({ranges})")
        }
    }
}
