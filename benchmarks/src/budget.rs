//! Instruction budgets: compares the instruction counts of the hot paths with recorded values.
//! Unlike timings, the counts are the same on a busy machine and an idle one.

pub mod cases;
mod count;
mod record;
pub mod routing;
pub mod rows;

use anyhow::Context;
use cases::CASES;
use clap::Args as ClapArgs;
use record::{BudgetFile, Verdict};
use std::{
    path::PathBuf,
    process::{Command, ExitCode},
};

/// Check or record the instruction budgets
#[derive(Clone, Debug, ClapArgs)]
pub struct Args {
    /// Record the current instruction counts as the budgets
    #[arg(long, conflicts_with = "check")]
    record: bool,
    /// Fail if a case exceeds its budget by more than the margin (the default)
    #[arg(long)]
    check: bool,
    /// Path of the budget file
    #[arg(long, default_value = "benchmarks/budgets.json")]
    file: PathBuf,
    /// Allowed excess in percent [default: 5, or 15 if the compiler differs from the file's]
    #[arg(long)]
    margin: Option<u64>,
    /// Run only this case (used internally under valgrind)
    #[arg(long, hide = true, requires = "rounds")]
    case: Option<String>,
    /// Number of iterations of --case
    #[arg(long, hide = true)]
    rounds: Option<usize>,
}

/// Checks or records the budgets.
///
/// # Errors
/// Counting fails, or the budget file cannot be read or written.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let (Some(case), Some(rounds)) = (&args.case, args.rounds) {
        return cases::run(case, rounds).map(|()| ExitCode::SUCCESS);
    }
    let compiler = compiler()?;
    if args.record { record(&args, compiler) } else { check(&args, &compiler) }
}

/// Returns the output of `rustc --version`.
fn compiler() -> anyhow::Result<String> {
    let output = Command::new("rustc").arg("--version").output().context("running rustc")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn record(args: &Args, compiler: String) -> anyhow::Result<ExitCode> {
    let mut record = BudgetFile { compiler, ..BudgetFile::default() };
    for case in CASES {
        let count = count::instructions(case)?;
        println!("{:>26} {count:>9}  {}", case.name, case.about);
        record.instructions.insert(case.name.to_owned(), count);
    }
    record.write(&args.file)?;
    println!("recorded in {}", args.file.display());
    Ok(ExitCode::SUCCESS)
}

fn check(args: &Args, compiler: &str) -> anyhow::Result<ExitCode> {
    let again = "shardline-bench budget --record";
    let record = BudgetFile::read(&args.file)?;
    let margin = args.margin.unwrap_or_else(|| record.margin_percent(compiler));
    if compiler != record.compiler {
        println!(
            "warning: the budgets were recorded with {}, but this is {compiler}; using a margin \
             of {margin}%",
            record.compiler
        );
    }
    let (mut failed, mut stale) = (false, false);
    println!("{:>26} {:>9} {:>9}", "case (instructions)", "now", "budget");
    for case in CASES {
        let count = count::instructions(case)?;
        let verdict = record.verdict(case.name, count, margin);
        let budget = record.instructions.get(case.name).copied().unwrap_or_default();
        let remark = match verdict {
            Verdict::WithinBudget => "",
            Verdict::Better => "  better",
            Verdict::Unknown => "  has no budget",
            Verdict::Exceeded => "  EXCEEDED",
        };
        failed |= matches!(verdict, Verdict::Exceeded | Verdict::Unknown);
        stale |= verdict == Verdict::Better;
        println!("{:>26} {count:>9} {budget:>9}{remark}", case.name);
    }
    if stale {
        println!("well below budget: run `{again}` to lock in the improvement");
    }
    if failed {
        println!(
            "more than {margin}% over budget: find the cause; if the cost is intended, run \
             `{again}` and justify it in the commit message"
        );
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}
