//! Checks that routing a cached single-shard statement does not allocate. A counting allocator
//! records the allocations of the test's thread.

use allocation_counter::measure;
use shardline_benchmarks::budget::routing::{
    DELETE, INSERT, POINT, POINT_PREPARED, RANGES, Session, UPDATE, UPDATE_INDEX,
};
use shardline_model::key::Literal;
use shardline_router::plan::Plan;

/// Number of warm-up executions, and also of counted executions.
const ROUNDS: u64 = 100;
/// Limit for the sysbench range statements. The worst, DISTINCT with ORDER BY, needs 49.
const SCATTER_ALLOCATIONS_MAX: u64 = 60;

/// Counts the allocations per execution of a cached statement.
fn allocations(sql: &str, params: Option<&[Literal<'_>]>) -> (u64, Plan) {
    let mut session = Session::new().expect("the catalog is within the limits");
    let mut plan = session.route(sql, params).expect("the statement is routed");
    for _ in 0..ROUNDS {
        plan = session.route(sql, params).expect("the statement is routed");
    }
    let counted = measure(|| {
        for _ in 0..ROUNDS {
            assert!(session.route(sql, params).is_ok());
        }
    });
    assert_eq!(counted.count_total % ROUNDS, 0, "{sql}: not the same each time");
    (counted.count_total / ROUNDS, plan)
}

#[test]
fn a_hit_for_one_shard_allocates_nothing() {
    for sql in [POINT, UPDATE_INDEX, UPDATE, DELETE, INSERT] {
        let (count, plan) = allocations(sql, None);
        assert!(matches!(plan, Plan::Single(_)), "{sql}: {plan}");
        assert_eq!(count, 0, "{sql}");
    }
}

#[test]
fn a_prepared_hit_for_one_shard_allocates_nothing() {
    let id = Literal::Integer(50_123);
    let text = |text: &'static str| Literal::Text(text.into());
    let cases: [(&str, &[Literal<'_>]); 5] = [
        (POINT_PREPARED, std::slice::from_ref(&id)),
        ("UPDATE sbtest1 SET k=k+1 WHERE id=?", std::slice::from_ref(&id)),
        ("UPDATE sbtest1 SET c=? WHERE id=?", &[text("83868641912"), id.clone()]),
        ("DELETE FROM sbtest1 WHERE id=?", std::slice::from_ref(&id)),
        (
            "INSERT INTO sbtest1 (id, k, c, pad) VALUES (?, ?, ?, ?)",
            &[id.clone(), id.clone(), text("83868641912"), text("67847967377")],
        ),
    ];
    for (sql, params) in cases {
        let (count, plan) = allocations(sql, Some(params));
        assert!(matches!(plan, Plan::Single(_)), "{sql}: {plan}");
        assert_eq!(count, 0, "{sql}");
    }
}

/// A scatter plan allocates SQL text for each shard and the reason for scattering. This test keeps
/// that count from growing.
#[test]
fn a_hit_for_several_shards_allocates_little() {
    for sql in RANGES {
        let (count, plan) = allocations(sql, None);
        assert!(matches!(plan, Plan::Scatter(_)), "{sql}: {plan}");
        println!("{count} allocations: {sql}");
        assert!(count <= SCATTER_ALLOCATIONS_MAX, "{count} allocations: {sql}");
    }
}
