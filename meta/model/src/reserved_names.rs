//! The names of the tables that Shardline creates in users' databases. Backups and the recycle bin
//! skip such tables, so a name must have the whole form, not just its prefix.

/// Name prefix of global index tables. A number follows.
pub const INDEX_PREFIX: &str = "_shardline_index_";
/// Name prefix of a table that a restore is loading. Two numbers and its final name follow.
pub const STAGED_PREFIX: &str = "_shardline_restore_";

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a table is named like that of a global index.
pub fn is_index_table(name: &str) -> bool {
    name.strip_prefix(INDEX_PREFIX).is_some_and(is_number)
}

/// Whether a table is named like one that a restore is loading.
pub fn is_staged(name: &str) -> bool {
    let parts: Vec<&str> =
        name.strip_prefix(STAGED_PREFIX).into_iter().flat_map(|it| it.splitn(3, '_')).collect();
    match parts[..] {
        ["stand", "in", number] => is_number(number),
        [epoch, number, _] => is_number(epoch) && is_number(number),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_alone_is_not_reserved() {
        assert!(
            is_staged("_shardline_restore_71_0_order_items")
                && is_index_table("_shardline_index_2")
        );
        for name in
            ["_shardline_restore_1", "_shardline_restore_log_2026_a", "_shardline_index_notes"]
        {
            assert!(!is_staged(name) && !is_index_table(name), "{name}");
        }
    }
}
