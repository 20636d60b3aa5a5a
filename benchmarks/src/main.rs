//! `shardline-bench`: benchmarks of whole processes. Each subcommand has a module with its
//! arguments and a `run` function.

use clap::{Parser, Subcommand};
use shardline_benchmarks::{
    budget, copies, idle, macro_run, moves, peers, scaling, scatter, statements, tpcc, tpch,
    transactions,
};
use std::process::ExitCode;

/// The allocator of the `shardline` binary, whose instructions are counted here.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmark Shardline against its peers on this machine
#[derive(Debug, Parser)]
#[command(name = "shardline-bench", version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run sysbench against every target, interleaved, and print a report
    Run(macro_run::Args),
    /// Measure proxy memory with idle connections and with a slow reader of a large result
    Idle(idle::Args),
    /// Compare queries on three shards with a single server and with Spider
    Scatter(scatter::Args),
    /// Relay one TCP port to another, as the baseline for proxy overhead
    #[command(hide = true)]
    Relay(peers::relay::Args),
    /// Compare the instruction counts of the hot paths with their recorded budgets
    Budget(budget::Args),
    /// Measure write throughput and query cost as shards, tables and plans increase
    Scaling(scaling::Args),
    /// Measure the cost of distributed transactions, and of their lock check on other writes
    Transactions(transactions::Args),
    /// Measure cross-shard writers that share shard key values or rows, on slow disks
    Contention(transactions::contention::Args),
    /// Measure what running cross-shard transfers cost keyed statements and cross-shard sums
    Interference(transactions::interference::Args),
    /// Measure what the cluster binlog costs writing clients, and its lag
    Binlog(transactions::binlog::Args),
    /// Measure what statement rules and the SQL audit cost a point select
    Policies(shardline_benchmarks::policies::Args),
    /// Measure an import against `mariadb-dump | mariadb`
    Import(shardline_benchmarks::import::Args),
    /// Compare moves and ALTERs with another build, and imports and restores with one server
    Copies(copies::Args),
    /// Run TPC-C on three shards, one server, HAProxy, Spider and three servers without a proxy
    Tpcc(tpcc::Args),
    /// Measure small statements on two table sizes, beside a single server
    Statements(statements::Args),
    /// Compare the TPC-H queries on three shards with a single server
    Tpch(tpch::Args),
    /// Measure the copy speed of data moves and their effect on client latency
    Moves(moves::Args),
    /// Measure online schema changes of a large table, and their reverts, under load
    Alter(moves::alter::Args),
    /// Measure the connections and memory of a large rebalance onto a new shard
    Growth(moves::growth::Args),
}

fn main() -> ExitCode {
    let result = match Cli::parse().verb {
        Verb::Run(args) => macro_run::run(args),
        Verb::Idle(args) => idle::run(args),
        Verb::Scatter(args) => scatter::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Relay(args) => peers::relay::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Budget(args) => budget::run(args),
        Verb::Scaling(args) => scaling::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Transactions(args) => transactions::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Contention(args) => transactions::contention::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Interference(args) => {
            transactions::interference::run(args).map(|()| ExitCode::SUCCESS)
        }
        Verb::Import(args) => shardline_benchmarks::import::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Policies(args) => {
            shardline_benchmarks::policies::run(args).map(|()| ExitCode::SUCCESS)
        }
        Verb::Binlog(args) => transactions::binlog::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Copies(args) => copies::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Tpcc(args) => tpcc::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Statements(args) => statements::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Tpch(args) => tpch::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Alter(args) => moves::alter::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Growth(args) => moves::growth::run(args).map(|()| ExitCode::SUCCESS),
        Verb::Moves(args) => moves::run(args).map(|()| ExitCode::SUCCESS),
    };
    result.unwrap_or_else(|error| {
        eprintln!("shardline-bench: {error:#}");
        ExitCode::FAILURE
    })
}
