//! Parses the shard key values that an operator types.

use super::Rebalancing;
use crate::PlanRequest;
use shardline_admin::{error::OperationError, server::Server};
use shardline_model::{
    catalog::{Catalog, ColocationGroup},
    key::{Key, KeyPart, KeyType, KeyUse, Literal},
    server_collation::WeightSource,
};
use shardline_rebalancer::plan::sizes::key_of_texts;

struct Weights(Server);

impl WeightSource for Weights {
    type Error = OperationError;

    async fn row(&mut self, sql: &str) -> Result<Vec<Option<Vec<u8>>>, OperationError> {
        Ok(self.0.rows(sql).await?.pop().unwrap_or_default())
    }
}

impl Rebalancing {
    /// Has a server weigh the request's keys, if [`key`] needs that for their collation.
    pub(super) async fn fetch_weights(
        &self,
        catalog: &Catalog,
        group: &ColocationGroup,
        request: &PlanRequest,
    ) -> Result<(), OperationError> {
        let types = &group.key_types;
        let bounds = request.range.iter().filter_map(|it| it.split_once(".."));
        let single = [&request.isolate, &request.split, &request.merge].into_iter().flatten();
        let texts = single.chain(&request.values).map(String::as_str);
        let texts = texts.chain(bounds.flat_map(|(start, end)| [start.trim(), end.trim()]));
        // A failed attempt records which strings lack their weights.
        let failed = texts.filter(|text| key(types, text).is_err()).count();
        let owner = group.placement.shards().first().and_then(|id| catalog.shards.get(id));
        let Some(shard) = owner.filter(|_| failed > 0) else { return Ok(()) };

        for collation in types.iter().filter_map(KeyType::server_collation) {
            let server = self.control.server(&shard.name, &shard.primary).await?;
            Box::pin(collation.cache_misses(&mut Weights(server))).await?;
        }
        Ok(())
    }
}

/// Parses a shard key, with its columns separated by commas.
pub(super) fn key(types: &[KeyType], text: &str) -> Result<Key, OperationError> {
    let texts: Vec<&str> = match types.len() {
        1 => vec![text],
        count => text.splitn(count, ',').map(str::trim).collect(),
    };
    let parts = Vec::from_iter(types.iter().zip(texts).map(|(kind, text)| part(kind, text)));
    let key: Option<Key> = parts.into_iter().collect();
    key.filter(|key| key.len() == types.len()).ok_or_else(|| {
        let types: Vec<String> = types.iter().map(ToString::to_string).collect();
        OperationError::usage(format!("{text:?} is not a valid key of type ({})", types.join(", ")))
    })
}

fn part(kind: &KeyType, text: &str) -> Option<KeyPart> {
    let as_literal = |usage: KeyUse| kind.canonical(&Literal::Text(text.into()), usage).ok();
    let as_selected = || key_of_texts(std::slice::from_ref(kind), &[text.as_bytes()])?.pop();
    match kind {
        // The text is UTF-8, whatever the column's character set.
        KeyType::Text { .. } => as_literal(KeyUse::Compare),
        KeyType::Collated(..) => as_literal(KeyUse::Store),
        KeyType::Enum(..) => as_literal(KeyUse::Store).or_else(as_selected),
        _ => as_selected(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_as_people_write_them() {
        let number = KeyType::Integer { min: 0, max: 100 };
        assert!(key(std::slice::from_ref(&number), "17").is_ok());
        assert!(key(&[number.clone(), KeyType::Date], "17, 2026-01-31").is_ok());
        assert!(key(&[number.clone(), KeyType::Date], "17").is_err());
        let wrong = key(&[number], "x").expect_err("no number");
        assert!(wrong.message.contains("not a valid key"), "{wrong}");
    }
}
