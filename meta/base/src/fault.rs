//! Fault injection: named points where a test build crashes, pauses or fails, as configured by an
//! environment variable. Requires the `fault-points` feature.
//!
//! Example: `"settle.before_end=crash,commit.before_decide=pause:3000@2,scan=error@1"`. The actions
//! are `crash`, `pause:MS`, `error` (fail the step) and `panic`. `@n` triggers on the n-th hit
//! only; the default is every hit. `settle.before_end/2` selects only place 2 of a point.

use std::{
    io::Write,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Crash,
    Pause(Duration),
    Error,
    Panic,
}

#[derive(Debug)]
struct Point {
    name: String,
    place: Option<u32>,
    action: Action,
    only: Option<u64>,
    arrivals: AtomicU64,
}

/// The configured fault points and their actions.
#[derive(Debug, Default)]
pub struct FaultPlan(Vec<Point>);

impl FaultPlan {
    /// Reads the plan from an environment variable. An invalid value is logged and ignored.
    pub fn from_environment(variable: &'static str) -> Self {
        let text = std::env::var(variable).unwrap_or_default();
        Self::parse(&text).unwrap_or_else(|part| {
            tracing::error!(variable, part, "invalid fault specification; no fault point is set");
            Self::default()
        })
    }

    /// Parses a plan.
    ///
    /// # Errors
    /// Returns the first invalid entry.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let point = |part: &str| Point::parse(part).ok_or_else(|| part.to_owned());
        parts.map(point).collect::<Result<_, _>>().map(Self)
    }

    /// Hits a fault point, which may crash or pause the process. False means fail the step.
    pub async fn arrive(&self, name: &'static str, place: u32) -> bool {
        match self.action(name, place) {
            None => true,
            Some(Action::Crash) => crash(name, place),
            Some(Action::Panic) => {
                std::panic::resume_unwind(Box::new(format!("a fault at {name}")))
            }
            Some(Action::Pause(time)) => {
                tracing::warn!(name, place, ?time, "pausing at a fault point");
                tokio::time::sleep(time).await;
                true
            }
            Some(Action::Error) => {
                tracing::warn!(name, place, "failing at a fault point");
                false
            }
        }
    }

    fn action(&self, name: &str, place: u32) -> Option<Action> {
        let here =
            |point: &&Point| point.name == name && point.place.is_none_or(|wanted| wanted == place);
        // Every matching entry must count the hit, so do not short-circuit.
        self.0.iter().filter(here).filter_map(Point::arrive).last()
    }
}

impl Point {
    fn parse(part: &str) -> Option<Self> {
        let (name, what) = part.split_once('=')?;
        let (name, place) = match name.split_once('/') {
            Some((name, place)) => (name, Some(place.parse().ok()?)),
            None => (name, None),
        };
        let (what, only) = match what.split_once('@') {
            Some((what, only)) => (what, Some(only.parse().ok().filter(|nth| *nth > 0)?)),
            None => (what, None),
        };
        let action = match what.split_once(':') {
            Some(("pause", time)) => Action::Pause(Duration::from_millis(time.parse().ok()?)),
            None if what == "crash" => Action::Crash,
            None if what == "panic" => Action::Panic,
            None if what == "error" => Action::Error,
            Some(_) | None => return None,
        };
        let arrivals = AtomicU64::new(0);
        Some(Self { name: name.to_owned(), place, action, only, arrivals })
    }

    fn arrive(&self) -> Option<Action> {
        let arrival = self.arrivals.fetch_add(1, Ordering::Relaxed) + 1;
        self.only.is_none_or(|only| only == arrival).then_some(self.action)
    }
}

/// Aborts like kill -9: no destructors run and no connection is closed cleanly.
fn crash(name: &str, place: u32) -> ! {
    let mut out = std::io::stderr().lock();
    let _ = writeln!(out, "crash at fault point {name} of {place}");
    let _ = out.flush();
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_count_their_arrivals() {
        let plan = FaultPlan::parse("a=pause:20@2, b/3=error,").expect("a plan");
        assert_eq!(plan.action("a", 1), None);
        assert_eq!(plan.action("a", 2), Some(Action::Pause(Duration::from_millis(20))));
        assert_eq!(plan.action("a", 1), None);
        assert_eq!(plan.action("b", 1), None);
        assert_eq!(plan.action("b", 3), Some(Action::Error));
        assert_eq!(plan.action("b", 3), Some(Action::Error));
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        for text in ["a", "a=stop", "a=pause", "a=pause:x", "a=crash@0", "a/x=crash"] {
            assert_eq!(FaultPlan::parse(&format!("b=crash,{text}")).err().as_deref(), Some(text));
        }
    }
}
