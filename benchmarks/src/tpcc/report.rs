//! TPC-C results as Markdown.

use super::{
    Args,
    fixture::{SHARDLINE, THREE_SERVERS},
};
use crate::{macro_run::results::spread, statements::median};
use std::time::Duration;

/// Target: maximum server CPU time per transaction, relative to three servers without a proxy.
const SERVER_CPU_MAX: f64 = 1.1;

/// One system's run in one round.
#[derive(Default)]
pub(super) struct Round {
    pub(super) time: Duration,
    pub(super) completed: u64,
    pub(super) new_orders: u64,
    pub(super) aborted: u64,
    pub(super) servers_us: u64,
    pub(super) proxy_us: u64,
}

impl Round {
    fn each(&self, total: u64) -> f64 {
        total as f64 / self.completed as f64
    }

    fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.time.as_secs_f64()
    }
}

pub(super) fn markdown(args: &Args, systems: &[(&str, Vec<Round>)]) -> String {
    let mut text = format!(
        "# TPC-C\n\n{} warehouses and {} clients; medians of {} rounds of {} s. CPU time is per \
         transaction. The consistency conditions hold on every system. The three plain servers and \
         Spider have no foreign keys between warehouses, and do not commit atomically.\n\n\
         | System | Transactions/s | Spread | New orders/min | Aborted | Server CPU (µs) \
         | Proxy CPU (µs) |\n|---|---|---|---|---|---|---|\n",
        args.warehouses, args.clients, args.turns, args.seconds
    );
    for (name, rounds) in systems {
        let of = |figure: fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
        let rates: Vec<f64> = rounds.iter().map(|it| it.per_second(it.completed)).collect();
        text += &format!(
            "| {name} | {:.0} | ±{:.0}% | {:.0} | {:.1}% | {:.0} | {:.0} |\n",
            median(rates.clone()),
            spread(&rates) * 100.0,
            of(|it| it.per_second(it.new_orders) * 60.0),
            of(|it| it.each(it.aborted) * 100.0),
            of(|it| it.each(it.servers_us)),
            of(|it| it.each(it.proxy_us)),
        );
    }
    let server_cpu = |wanted: &'static str| {
        let rounds = systems.iter().filter(move |(name, _)| *name == wanted);
        rounds.flat_map(|(_, rounds)| rounds).map(|it| it.each(it.servers_us))
    };
    let ratios =
        server_cpu(SHARDLINE).zip(server_cpu(THREE_SERVERS)).map(|(own, plain)| own / plain);
    let ratio = median(ratios.collect());
    text + &format!(
        "\nShardline's server CPU time is {ratio:.2}x that of three servers without a proxy \
         (target: at most {SERVER_CPU_MAX}x).\n"
    )
}
