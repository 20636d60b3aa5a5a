//! Tests of condition handler selection.

use super::*;
use shardline_model::catalog::Catalog;
use shardline_router::{lexer::SqlMode, procedure};

fn frame(sql: &str) -> Frame {
    Frame::new(Arc::new(procedure::read(sql.as_bytes(), SqlMode::default()).expect("a procedure")))
}

fn condition(number: u16, state: &[u8; 5]) -> Condition {
    SqlError::from_server(number, *state, b"it failed".to_vec()).into()
}

/// Enters the blocks that begin the program.
fn entered(sql: &str) -> Frame {
    let mut frame = frame(sql);
    while let Some(procedure::Instruction::Enter { handlers, cursors, end }) =
        frame.procedure.clone().code.get(frame.at)
    {
        frame.enter(handlers.clone(), cursors.clone(), *end);
        frame.at += 1;
    }
    frame
}

#[test]
fn the_nearest_and_most_special_handler_takes_a_condition() {
    let sql = "PROCEDURE p() BEGIN
        DECLARE EXIT HANDLER FOR SQLEXCEPTION SELECT 'any';
        DECLARE CONTINUE HANDLER FOR SQLSTATE '23000' SELECT 'state';
        DECLARE CONTINUE HANDLER FOR 1062 SELECT 'number';
        SELECT 1; END";
    let handled = |number, state| {
        let mut frame = entered(sql);
        frame.raise(condition(number, state), 99).expect("a handler");
        let procedure::Instruction::Run(text) = &frame.procedure.code[frame.at] else { panic!() };
        let text = String::from_utf8(frame.written(text, &Catalog::default())).expect("text");
        frame.finish_handler();
        (text, frame.at, frame.condition().is_some())
    };
    assert_eq!(handled(1062, b"23000"), ("SELECT 'number'".into(), 99, false));
    assert_eq!(handled(1048, b"23000"), ("SELECT 'state'".into(), 99, false));
    let (text, at, _) = handled(1146, b"42S02");
    assert_eq!((text.as_str(), at), ("SELECT 'any'", frame(sql).procedure.code.len()));
    assert!(entered(sql).raise(condition(1329, b"02000"), 99).is_err());
}

#[test]
fn what_a_handler_meets_its_own_block_does_not_handle() {
    let sql = "PROCEDURE p() BEGIN
        DECLARE CONTINUE HANDLER FOR SQLEXCEPTION SELECT 'outside';
        BEGIN DECLARE CONTINUE HANDLER FOR SQLEXCEPTION SELECT 'inside'; SELECT 1; END; END";
    let mut frame = frame(sql);
    for _ in 0..3 {
        let at = frame.at;
        match &frame.procedure.clone().code[at] {
            procedure::Instruction::Enter { handlers, cursors, end } => {
                frame.enter(handlers.clone(), cursors.clone(), *end);
                frame.at += 1;
            }
            procedure::Instruction::Jump { to, .. } => frame.at = *to,
            other => panic!("{other:?}"),
        }
    }
    frame.raise(condition(1, b"HY000"), 50).expect("the inner handler");
    let inner = frame.at;
    frame.raise(condition(2, b"HY000"), 60).expect("the outer handler");
    assert!(frame.at < inner);
    assert!(frame.raise(condition(3, b"HY000"), 70).is_err());
    frame.finish_handler();
    assert_eq!(frame.at, 60);
    frame.finish_handler();
    assert_eq!(frame.at, 50);
}
