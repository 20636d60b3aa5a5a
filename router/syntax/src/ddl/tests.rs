//! Tests of the parser, on definitions whose names and comments look like syntax.

use super::*;
use proptest::prelude::*;
use shardline_model::details::ReferentialAction;

const TABLE: &str = "CREATE TABLE `t(\n` (\n  \
    `a\n) b` int /*!80023 INVISIBLE */,\n  \
    `e` enum(x'ff1','b,') DEFAULT 'b,' COMMENT 'AS (1) STORED, it''s \\\\',\n  \
    `g` blob /*M!100301 COMPRESSED*/ GENERATED ALWAYS AS (concat(`e`,'\\'')) STORED,\n  \
    PRIMARY KEY (`a`,`b` DESC),\n  \
    UNIQUE KEY `u``,` (`e`(10),`a`),\n  \
    KEY \"k\" ((`a` + 1),\"b\"),\n  \
    KEY `i` (`a`,`b`),\n  \
    FULLTEXT KEY `w` (`e`) /*!50100 WITH PARSER `ngram` */,\n  \
    CONSTRAINT `f`` g` FOREIGN KEY (`a`, `b`) REFERENCES `o`.`p` (`x`, `y`) ON UPDATE SET NULL,\n  \
    CONSTRAINT `g` FOREIGN KEY (`a`) REFERENCES `t` (`b`) ON DELETE CASCADE ON UPDATE NO ACTION,\n  \
    CONSTRAINT `c` CHECK (`a` <> ' FOREIGN KEY (')\n\
    ) /*!50100 TABLESPACE `s` */ ENGINE=InnoDB AUTO_INCREMENT=42 DEFAULT CHARSET=latin1 \
    COMMENT=' AUTO_INCREMENT=7 SEQUENCE=1 WITH SYSTEM VERSIONING PARTITION BY '";

#[test]
fn names_and_comments_are_not_taken_for_syntax() {
    let table = ShownTable::parse(TABLE);
    assert!(table.is_plain_innodb() && !table.is_partitioned);
    assert_eq!(table.without(|_| false), TABLE);
    assert_eq!(table.next_id(), Some(42));
    assert_eq!(table.without_counter(), TABLE.replace(" AUTO_INCREMENT=42", ""));
    assert!(table.without_name_and_counter().starts_with("(\n  `a\n) b`"));
    assert_eq!(
        table.constraints("d").generated,
        [("g".into(), r"(concat(`e`,'\''))".into()), (String::new(), "(`a` + 1)".into())]
    );
    assert!(table.without_backslash_escapes().contains(r"it''s \',"));
}

#[test]
fn keys_have_their_parts() {
    let keys = ShownTable::parse(TABLE).keys();
    let shown = |key: &Key| format!("{} {} {:?}", key.name, key.is_unique, key.parts);
    let expected = [
        r#"PRIMARY true [("a", 0), ("b", 0)]"#,
        r#"u`, true [("e", 10), ("a", 0)]"#,
        r#"k false [("", 0), ("b", 0)]"#,
        r#"i false [("a", 0), ("b", 0)]"#,
    ];
    assert_eq!(keys.iter().map(shown).collect::<Vec<_>>(), expected);
    assert!(keys[1].covers(&["A"]) && !keys[1].covers(&["e"]));
}

#[test]
fn foreign_keys_have_their_parents_actions_and_indexes() {
    use ReferentialAction::{Cascade, Restrict, SetNull};
    let table = ShownTable::parse(TABLE);
    let keys = table.foreign_keys("d");
    let keys = keys.iter().map(|it| (&*it.parent_database, it.on_delete, it.on_update));
    assert!(keys.eq([("o", Restrict, SetNull), ("d", Cascade, Restrict)]));
    let detachable = table.detachable_constraints("t");
    assert!(detachable.iter().map(|it| (&*it.drop, it.index.as_deref())).eq([
        ("DROP FOREIGN KEY `f`` g`", Some("`i`")),
        ("DROP FOREIGN KEY `g`", None),
        ("DROP CHECK `c`", None),
    ]));
}

#[test]
fn unreserved_keywords_can_name_columns() {
    let sql = "ALTER TABLE t NOWAIT ADD period INT, ADD (vector BLOB, `key` INT), \
               ADD system INT AFTER auto_increment, CHANGE t.algorithm copy INT";
    let alter = AlterTable::parse(sql.as_bytes(), SqlMode::default()).unwrap();
    let columns = Vec::from_iter(alter.elements().filter_map(Element::column));
    assert!(columns.iter().map(|it| &it.name).eq(["period", "vector", "key", "system", "copy"]));
    assert!(columns.iter().all(|it| it.attributes.is_empty()));
    assert!(sql[alter.specs_start..].starts_with("ADD period"));
}

proptest! {
    #[test]
    fn any_text_has_valid_spans(
        text in "(ALTER TABLE t|CREATE TABLE t ?\\(|CREATE INDEX i ON t|\\()\
                 ( (ADD|DROP|CHANGE|KEY|DEFAULT|AS|REFERENCES|AUTO_INCREMENT|CHECK|é|x|[(),='`.1])){0,16}"
    ) {
        let table = ShownTable::parse(&text);
        prop_assert_eq!(table.lines(|_| true).len(), table.elements.len());
        prop_assert!(table.without_name_and_counter().len() <= text.len());
        if let Some(statement) = Statement::parse(text.as_bytes(), SqlMode::default()) {
            prop_assert!(statement.elements().iter().all(|it| text.get(it.span.clone()).is_some()));
        }
    }
}

#[test]
fn an_edit_as_text_keeps_every_other_byte() {
    let bytes = [b"\xff\xc3 ", "é\u{10ff41}".as_bytes()].concat();
    assert_eq!(super::edit_as_text(&bytes, |text| format!("{text}!")), [&bytes[..], b"!"].concat());
}
