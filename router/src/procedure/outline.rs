//! Static analysis of a program: the SQL that it may run, and where its transaction begins and ends.

use super::{ConditionValue, Handler, Instruction, Procedure, SqlTemplate, Target};
use std::ops::Range;

/// Everything that a program may run or assign.
#[derive(Debug, Default)]
pub struct Outline<'p> {
    /// Its statements and expressions.
    pub statements: Vec<ProgramSql<'p>>,
    /// The targets of its assignments.
    pub assigned: Vec<Target>,
}

/// One statement or expression of a program.
#[derive(Clone, Copy, Debug)]
pub struct ProgramSql<'p> {
    /// The index of its instruction.
    pub at: usize,
    /// The text that makes the template a statement.
    pub prefix: &'static str,
    /// The SQL.
    pub template: &'p SqlTemplate,
}

/// The indexes of a program's transaction control statements.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TransactionControl {
    /// START TRANSACTION.
    pub begins: Vec<usize>,
    /// COMMIT.
    pub commits: Vec<usize>,
    /// ROLLBACK.
    pub rollbacks: Vec<usize>,
}

impl Procedure {
    /// Returns `None` if the program calls a procedure.
    pub fn outline(&self) -> Option<Outline<'_>> {
        const SELECT: &str = "SELECT ";
        let Outline { mut statements, mut assigned } = Outline::default();
        for (at, instruction) in self.code.iter().enumerate() {
            let mut add = |prefix, template| statements.push(ProgramSql { at, prefix, template });
            match instruction {
                Instruction::Run(statement) => add("", statement),
                Instruction::Select { query, into } => {
                    add("", query);
                    assigned.extend(into.iter().cloned());
                }
                Instruction::Set { variable, value } => {
                    add(SELECT, value);
                    assigned.push(Target::Local(*variable));
                }
                Instruction::Unless { condition, .. } => add(SELECT, condition),
                Instruction::Open(cursor) => add("", self.cursors.get(*cursor)?),
                Instruction::Fetch { into, .. } => {
                    assigned.extend(into.iter().copied().map(Target::Local))
                }
                Instruction::Signal { message, number, .. } => {
                    message.iter().chain(number).for_each(|value| add(SELECT, value))
                }
                Instruction::Diagnose(number, asked) => {
                    number.iter().for_each(|value| add(SELECT, value));
                    assigned.extend(asked.iter().map(|it| it.0.clone()))
                }
                Instruction::Call { .. } | Instruction::FetchFields { .. } => return None,
                Instruction::Jump { .. }
                | Instruction::Enter { .. }
                | Instruction::Leave
                | Instruction::Handled
                | Instruction::Close(_)
                | Instruction::NoCase => {}
            }
        }
        Some(Outline { statements, assigned })
    }

    /// Whether an instruction may run more than once.
    pub fn has_loop(&self) -> bool {
        self.code.iter().enumerate().any(|(at, instruction)| {
            matches!(instruction, Instruction::Jump { to, .. } | Instruction::Unless { to, .. } if *to <= at)
        })
    }

    /// Whether a handler may catch an error, such as a deadlock that has ended the transaction.
    pub fn handles_errors(&self) -> bool {
        self.handlers().any(|(handler, _)| handler.catches_errors())
    }

    /// Returns the instructions of the program's only transaction, if leaving its COMMIT to the
    /// caller changes nothing: each run ends with that COMMIT, with a ROLLBACK or with an error.
    pub fn sole_transaction(&self, control: &TransactionControl) -> Option<Range<usize>> {
        let (&[begin], &[commit]) = (&control.begins[..], &control.commits[..]) else {
            return None;
        };
        let is_last = self.code.get(commit + 1..)?.iter().all(|it| *it == Instruction::Leave);
        let stays = self.code.iter().enumerate().all(|(at, instruction)| match instruction {
            Instruction::Jump { to, .. } | Instruction::Unless { to, .. } => match at < begin {
                true => *to <= begin,
                false => (begin + 1..=commit).contains(to),
            },
            _ => true,
        });
        let first_step = |handler: &Handler| {
            (handler.at..begin).find(|at| !matches!(self.code[*at], Instruction::Enter { .. }))
        };
        let mut rollbacks = Vec::new();
        for (handler, end) in self.handlers() {
            // A handler that is declared inside the transaction has no first step here.
            let first = first_step(handler)?;
            match handler.exits {
                true if end > commit => rollbacks.push(first),
                false if !handler.catches_errors() => {}
                _ => return None,
            }
        }
        rollbacks.sort_unstable();
        (begin < commit && is_last && stays && rollbacks == control.rollbacks)
            .then_some(begin..commit)
    }

    /// Each handler, with the end of its block.
    fn handlers(&self) -> impl Iterator<Item = (&Handler, usize)> {
        let blocks = self.code.iter().filter_map(|instruction| match instruction {
            Instruction::Enter { handlers, end, .. } => Some((handlers, *end)),
            _ => None,
        });
        blocks.flat_map(|(handlers, end)| handlers.iter().map(move |handler| (handler, end)))
    }
}

impl Handler {
    fn catches_errors(&self) -> bool {
        self.catches.iter().any(|condition| match condition {
            ConditionValue::NotFound | ConditionValue::Warnings => false,
            ConditionValue::State(state) => !matches!(&state[..2], b"01" | b"02"),
            ConditionValue::Number(_) | ConditionValue::Exceptions => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        lexer::SqlMode,
        procedure::{Part, read},
    };

    fn has_sole_transaction(body: &str) -> bool {
        let sql = format!("CREATE PROCEDURE p(k INT) b: BEGIN {body} END");
        let program = read(sql.as_bytes(), SqlMode::default()).unwrap();
        let of = |word: &str| {
            let all = program.outline().unwrap().statements;
            let starts = |it: &ProgramSql<'_>| matches!(&it.template.parts[0], Part::Sql(sql) if sql.starts_with(word.as_bytes()));
            all.iter().filter(|it| starts(it)).map(|it| it.at).collect()
        };
        let control = TransactionControl {
            begins: of("START"),
            commits: of("COMMIT"),
            rollbacks: of("ROLLBACK"),
        };
        program.sole_transaction(&control).is_some()
    }

    #[test]
    fn the_commit_is_left_to_the_caller_only_if_every_path_reaches_it() {
        let work = "START TRANSACTION; IF k THEN DO 1; END IF; WHILE k DO DO 2; END WHILE; COMMIT;";
        let handled = |handler: &str| format!("DECLARE {handler}; {work}");
        for sole in [
            work.to_owned(),
            handled("EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END"),
            handled("CONTINUE HANDLER FOR NOT FOUND SET k = 0"),
        ] {
            assert!(has_sole_transaction(&sole), "{sole}");
        }
        for other in [
            handled("EXIT HANDLER FOR SQLEXCEPTION SET k = 0"),
            handled("CONTINUE HANDLER FOR SQLEXCEPTION SET k = 0"),
            handled("CONTINUE HANDLER FOR NOT FOUND ROLLBACK"),
            format!("{work} SET k = 1;"),
            format!("IF k THEN {work} END IF;"),
            "START TRANSACTION; IF k THEN LEAVE b; END IF; COMMIT;".to_owned(),
            "START TRANSACTION; IF k THEN ROLLBACK; END IF; DO 1; COMMIT;".to_owned(),
        ] {
            assert!(!has_sole_transaction(&other), "{other}");
        }
    }
}
