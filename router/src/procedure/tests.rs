//! Tests of the procedure compiler.

use super::*;
use crate::lexer::SqlMode;

fn program(sql: &str) -> Procedure {
    read(sql.as_bytes(), SqlMode::default()).unwrap_or_else(|refusal| panic!("{sql}: {refusal:?}"))
}

fn shown(text: &SqlTemplate) -> String {
    let part = |part: &Part| match part {
        Part::Sql(sql) => String::from_utf8_lossy(sql).into_owned(),
        Part::Value(variable, ValueForm::Bare | ValueForm::Compared) => format!("<{variable}>"),
        Part::Value(
            variable,
            ValueForm::Typed
            | ValueForm::Aggregated
            | ValueForm::Number
            | ValueForm::Truth
            | ValueForm::Text
            | ValueForm::Json
            | ValueForm::NewJson,
        ) => format!("<{variable} typed>"),
        Part::Value(variable, ValueForm::UnixTime) => format!("<{variable} as Unix time>"),
        Part::Value(variable, ValueForm::Shown) => format!("<{variable} shown>"),
        Part::Value(variable, ValueForm::Sorted) => format!("<{variable} sorted>"),
    };
    text.parts.iter().map(part).collect()
}

/// The statements of a procedure with an INT `x` and a VARCHAR `name`.
fn statements(body: &str) -> Vec<String> {
    let sql = format!("PROCEDURE p(x INT, name VARCHAR(10)) BEGIN {body} END");
    let code = program(&sql).code;
    let text = |instruction: &Instruction| match instruction {
        Instruction::Run(text) | Instruction::Select { query: text, .. } => Some(shown(text)),
        _ => None,
    };
    code.iter().filter_map(text).collect()
}

#[test]
fn names_are_variables_where_values_stand() {
    let cases = [
        ("SELECT x", "SELECT <0 shown> AS `x`"),
        ("SELECT x + 1, a FROM t", "SELECT <0 shown> + 1 AS `x + 1`, a FROM t"),
        ("SELECT a x FROM t AS x WHERE x.a = x", "SELECT a x FROM t AS x WHERE x.a = <0>"),
        (
            "SELECT a FROM t WHERE `X` IN (1, x) LIMIT x",
            "SELECT a FROM t WHERE <0 typed> IN (1, <0>) LIMIT <0>",
        ),
        ("SELECT a FROM t ORDER BY x", "SELECT a FROM t ORDER BY <0 sorted>"),
        ("INSERT INTO t (x, name) VALUES (x, name)", "INSERT INTO t (x, name) VALUES (<0>, <1>)"),
        (
            "UPDATE t SET x = x + 1 WHERE name = name",
            "UPDATE t SET x = <0 typed> + 1 WHERE <1> = <1>",
        ),
        (
            "INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = VALUES(x) + x",
            "INSERT INTO t VALUES (1) ON DUPLICATE KEY UPDATE a = VALUES(x) + <0 typed>",
        ),
        ("SELECT a INTO x FROM t WHERE b = name", "SELECT a FROM t WHERE b = <1>"),
        ("SELECT a FROM t WHERE b = name INTO x", "SELECT a FROM t WHERE b = <1> "),
        ("SET @a = x", "SET @a = <0 typed>"),
        ("COMMIT", "COMMIT"),
    ];
    for (sql, expected) in cases {
        assert_eq!(statements(&format!("{sql};")), [expected], "{sql}");
    }
}

#[test]
fn loops_and_blocks_become_jumps() {
    let sql = "CREATE DEFINER=`a`@`%` PROCEDURE `d`.`p`(INOUT n INT UNSIGNED, OUT m DECIMAL(10,2))
        COMMENT 'x' SQL SECURITY INVOKER
        outer_one: BEGIN
            DECLARE i INT DEFAULT 3;
            DECLARE c CURSOR FOR SELECT a FROM t WHERE b > i;
            DECLARE CONTINUE HANDLER FOR NOT FOUND, 1062 SET i = 0;
            again: WHILE i > 0 DO
                SET i = i - 1;
                IF i = 2 THEN ITERATE again; ELSEIF i = 1 THEN LEAVE outer_one; END IF;
            END WHILE again;
            CASE i WHEN 1 THEN SELECT 1; ELSE BEGIN END; END CASE;
        END outer_one";
    let procedure = program(sql);
    assert_eq!(procedure.parameters, [ParameterMode::InOut, ParameterMode::Out]);
    assert_eq!(procedure.variables.len(), 4);
    let Instruction::Enter { handlers, cursors, end } = &procedure.code[0] else {
        panic!("{procedure:?}")
    };
    assert_eq!((cursors.len(), *end), (1, procedure.code.len()));
    assert_eq!(handlers[0].catches, [ConditionValue::NotFound, ConditionValue::Number(1062)]);
    let jumps = |wanted: usize| {
        let is =
            |one: &&Instruction| matches!(one, Instruction::Jump { leave, .. } if *leave == wanted);
        procedure.code.iter().filter(is).count()
    };
    assert_eq!(jumps(1), 1);
    for instruction in &procedure.code {
        if let Instruction::Jump { to, .. } | Instruction::Unless { to, .. } = instruction {
            assert!(*to > 0 && *to <= procedure.code.len());
        }
    }
}

#[test]
fn integers_are_computed_here() {
    let sql = "PROCEDURE p(x INT) BEGIN SET x = (x + 2) * 3 - 1; SET x = x > 3 AND NOT x IS NULL; \
               SET x = x / 2; END";
    let procedure = program(sql);
    let value = |at: usize, x: Option<i64>| match &procedure.code[at] {
        Instruction::Set { value, .. } => value.simple.as_ref()?.value(&|_| Some(x)),
        _ => None,
    };
    assert_eq!(value(1, Some(1)), Some(Some(8)));
    assert_eq!(value(1, None), Some(None));
    assert_eq!(value(1, Some(i64::MAX)), None);
    assert_eq!(value(2, Some(4)), Some(Some(1)));
    assert_eq!(value(2, None), Some(Some(0)));
    assert_eq!(value(3, Some(4)), None);
}

#[test]
fn what_is_not_understood_is_refused() {
    for sql in [
        "PROCEDURE p() BEGIN FOR i IN 1 DO SELECT i; END FOR; END",
        "PROCEDURE p(x UNKNOWN_TYPE) SELECT 1",
        "PROCEDURE p() BEGIN LEAVE nowhere; END",
        "PROCEDURE p() BEGIN FETCH c INTO x; END",
        "PROCEDURE p() BEGIN SELECT 1",
    ] {
        assert!(read(sql.as_bytes(), SqlMode::default()).is_err(), "{sql}");
    }
}
