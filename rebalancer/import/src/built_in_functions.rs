//! Finds the calls that mean another function on one side of an import than on the other.

use crate::{
    dialect::{Dialect, tokens},
    error::{ImportError, Result},
    job::ObjectKind,
    objects::Object,
    server::Server,
};
use shardline_codec::built_in_functions::{Resolution, resolve};
use shardline_model::import::Side;
use shardline_router::lexer::TokenKind;
use std::collections::{BTreeMap, BTreeSet};

/// Words after which a name and a parenthesis are no function call.
const BEFORE_OTHER_NAMES: [&str; 7] =
    ["INTO", "CALL", "FUNCTION", "PROCEDURE", "TABLE", "INSERT", "WITH"];

/// Says why the unqualified calls of a stored function would change; `None` for other objects.
pub(crate) async fn changed_meaning(
    origin: &mut Server,
    target: &mut Server,
    object: &Object,
) -> Result<Option<&'static str>> {
    if object.kind != ObjectKind::Function {
        return Ok(None);
    }
    let before = resolve(origin, &object.name.1, ImportError::code).await?;
    let after = resolve(target, &object.name.1, ImportError::code).await?;
    Ok(match ([before, after].map(|it| it == Resolution::Stored), target.side) {
        ([true, false], Side::Cluster) => {
            Some("the shards have a built-in function or a keyword of its name")
        }
        ([true, false], Side::Source) => {
            Some("the old server has a built-in function or a keyword of its name")
        }
        ([false, true], Side::Cluster) => {
            Some("the shards lack the built-in function that hides it on the source")
        }
        ([false, true], Side::Source) => {
            Some("the old server lacks the built-in function that hides it in the cluster")
        }
        _ => None,
    })
}

/// Whether the target lacks a built-in function of the origin, for each name that was looked up.
#[derive(Default)]
pub(crate) struct MissingFunctions(BTreeMap<String, bool>);

impl MissingFunctions {
    /// Returns those that an object calls.
    pub(crate) async fn called_by(
        &mut self,
        object: &Object,
        (origin, target): (&mut Server, &mut Server),
        dialect: &Dialect,
    ) -> Result<Vec<String>> {
        let mut missing = Vec::new();
        for name in called_names(
            &dialect.adapt(&object.definition.create, object.sql_mode()),
            object.sql_mode(),
        ) {
            if !self.0.contains_key(&name) {
                let is_missing = resolve(origin, &name, ImportError::code).await?
                    == Resolution::Native
                    && resolve(target, &name, ImportError::code).await? == Resolution::Stored;
                self.0.insert(name.clone(), is_missing);
            }
            missing.extend(Some(name).filter(|it| self.0[it]));
        }
        Ok(missing)
    }
}

/// Says why the old server could not run an object of the cluster, and what to do.
pub(crate) async fn missing_on_source(
    object: &Object,
    (cluster, source): (&mut Server, &mut Server),
    dialect: &Dialect,
) -> Result<Option<String>> {
    if cluster.release_series() == source.release_series() {
        return Ok(None);
    }
    let missing = MissingFunctions::default().called_by(object, (cluster, source), dialect).await?;
    Ok(missing.first().map(|it| format!("it calls {it}(), which the old server lacks; change it")))
}

fn called_names(sql: &str, sql_mode: &str) -> BTreeSet<String> {
    let Some(tokens) = tokens(sql.as_bytes(), sql_mode) else { return BTreeSet::new() };
    let is_call = |at: &usize| {
        tokens.kind(*at) == Some(TokenKind::Word)
            && tokens.kind(at + 1) == Some(TokenKind::LeftParen)
            && tokens.kind(at - 1) != Some(TokenKind::Dot)
            && !tokens.is_any_keyword(at - 1, &BEFORE_OTHER_NAMES)
    };
    let names = (1..tokens.len()).filter(is_call).filter_map(|at| tokens.identifier(at));
    names.map(|it| it.to_uppercase()).collect()
}
