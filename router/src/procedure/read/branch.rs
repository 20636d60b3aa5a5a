//! IF, CASE, LEAVE and ITERATE.

use super::{Instruction, Label, ProcedureParser, Variable, VariableType, same};
use crate::plan::Refusal;

impl ProcedureParser<'_, '_> {
    pub(super) fn jump(&mut self, again: bool) -> Result<(), Refusal> {
        let name = self.name("a label")?;
        let named = |label: &Label| label.name.as_ref().is_some_and(|known| same(known, &name));
        let found = self.labels.iter().rposition(named);
        let Some(label) = found.and_then(|at| self.labels.get_mut(at)) else {
            return Err(self.cursor.unexpected("the label of an enclosing block or loop"));
        };
        let leave = self.open - label.open;
        match (again, label.again) {
            (false, _) => {
                label.leaving.push(self.procedure.code.len());
                self.add(Instruction::Jump { to: 0, leave }).map(drop)
            }
            (true, Some(to)) => self.add(Instruction::Jump { to, leave }).map(drop),
            (true, None) => Err(self.cursor.unexpected("the label of a loop")),
        }
    }

    pub(super) fn choice(&mut self) -> Result<(), Refusal> {
        let (mut tests, mut done) = (Vec::new(), Vec::new());
        loop {
            let condition = self.until(&["THEN"]);
            let condition = self.expression(condition)?;
            self.expect("THEN")?;
            let test = self.add(Instruction::Unless { condition, to: 0, after: 0 })?;
            tests.push(test);
            self.list(&["ELSEIF", "ELSE", "END"])?;
            done.push(self.add(Instruction::Jump { to: 0, leave: 0 })?);
            self.land(test);
            if !self.cursor.accept("ELSEIF") {
                break;
            }
        }
        if self.cursor.accept("ELSE") {
            self.list(&["END"])?;
        }
        self.expect("END IF")?;
        self.end_choice(&tests, done);
        Ok(())
    }

    /// Points every branch of an IF or CASE here, as well as handled errors in its conditions.
    fn end_choice(&mut self, tests: &[usize], done: Vec<usize>) {
        done.into_iter().for_each(|jump| self.land(jump));
        let here = self.here();
        for test in tests {
            if let Some(Instruction::Unless { after, .. }) = self.procedure.code.get_mut(*test) {
                *after = here;
            }
        }
    }

    pub(super) fn case(&mut self) -> Result<(), Refusal> {
        let compared = match self.cursor.is("WHEN") {
            true => None,
            false => {
                let value = self.until(&["WHEN"]);
                let value = self.expression(value)?;
                let variable = self.procedure.variables.len();
                self.procedure
                    .variables
                    .push(Variable { name: "CASE".into(), kind: VariableType::Any });
                self.add(Instruction::Set { variable, value })?;
                Some(variable)
            }
        };
        let (mut tests, mut done) = (Vec::new(), Vec::new());
        while self.cursor.accept("WHEN") {
            let condition = self.until(&["THEN"]);
            let condition = self.expression(condition)?;
            let condition = match compared {
                Some(variable) => condition.equals(variable),
                None => condition,
            };
            self.expect("THEN")?;
            let test = self.add(Instruction::Unless { condition, to: 0, after: 0 })?;
            tests.push(test);
            self.list(&["WHEN", "ELSE", "END"])?;
            done.push(self.add(Instruction::Jump { to: 0, leave: 0 })?);
            self.land(test);
        }
        if self.cursor.accept("ELSE") {
            self.list(&["END"])?;
        } else {
            self.add(Instruction::NoCase)?;
        }
        self.expect("END CASE")?;
        self.end_choice(&tests, done);
        Ok(())
    }
}
