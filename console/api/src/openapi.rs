//! Generates the OpenAPI 3.1 document from the endpoint table and the body types.

use crate::{
    ProblemDocument,
    endpoint::{AccessRule, Endpoint},
};
use axum::http::Method;
use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};

/// Error statuses that any endpoint may return, with their descriptions.
const PROBLEMS: [(&str, &str); 12] = [
    ("400", "Invalid request"),
    ("401", "Authentication required"),
    ("403", "Permission denied"),
    ("404", "Not found"),
    ("405", "Method not allowed"),
    ("409", "Not possible in the current state"),
    ("412", "The catalog version does not match If-Match"),
    ("429", "Too many attempts"),
    ("500", "The operation failed"),
    ("503", "A required service is unreachable"),
    ("504", "The operation timed out"),
    ("default", "Other error"),
];

/// Builds the OpenAPI document for `endpoints`.
pub fn document(endpoints: &[Endpoint]) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let problem = schemas.subschema_for::<ProblemDocument>();
    let mut paths: Map<String, Value> = Map::new();
    for endpoint in endpoints {
        let path = format!("/api/v1{}", endpoint.path);
        let item = paths.entry(path).or_insert_with(|| json!({}));
        let method = if endpoint.method == Method::GET { "get" } else { "post" };
        item[method] = operation(endpoint, &mut schemas, &problem.clone().to_value());
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Shardline",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Manage a Shardline cluster. Every operation has a CLI equivalent.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/"}],
        "security": [{"session": []}, {"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": {
                "session": {"type": "apiKey", "in": "cookie", "name": crate::gate::COOKIE,
                    "description": "POST requests also require the X-CSRF-Token header"},
                "token": {"type": "http", "scheme": "bearer"},
            },
        },
    })
}

fn operation(endpoint: &Endpoint, schemas: &mut SchemaGenerator, problem: &Value) -> Value {
    let part = |name: &str| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
    let mut parameters: Vec<Value> = endpoint.parameters().map(part).collect();
    parameters.extend(endpoint.query.iter().map(|one| {
        json!({"name": one.name, "in": "query", "required": false, "description": one.text,
            "schema": {"type": one.kind}})
    }));
    if endpoint.keyed {
        parameters.push(json!({"name": "Idempotency-Key", "in": "header", "required": false,
            "description": "A retry with the same key returns the stored response",
            "schema": {"type": "string", "minLength": 1, "maxLength": 128}}));
    }
    let kind = if endpoint.streams { "text/event-stream" } else { "application/json" };
    let mut responses = Map::new();
    responses.insert(
        endpoint.status.to_string(),
        json!({
            "description": "Success",
            "headers": {"ETag": {"description": "Catalog version", "schema": {"type": "string"}}},
            "content": {kind: {"schema": (endpoint.answers)(schemas)}},
        }),
    );
    for (status, description) in PROBLEMS {
        let content = json!({"application/problem+json": {"schema": problem}});
        responses
            .insert(status.to_owned(), json!({"description": description, "content": content}));
    }
    let mut all = json!({
        "operationId": endpoint.id,
        "summary": endpoint.summary,
        "parameters": parameters,
        "responses": responses,
        "x-cli": endpoint.cli,
        "x-scopes": match endpoint.rule {
            AccessRule::Anyone | AccessRule::Authenticated => Vec::new(),
            AccessRule::Any(scopes) => scopes.iter().map(|scope| scope.name()).collect(),
        },
    });
    if let Some(takes) = endpoint.takes {
        let schema = takes(schemas);
        all["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
    }
    if endpoint.rule == AccessRule::Anyone {
        all["security"] = json!([]);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers;
    use std::collections::BTreeSet;

    #[test]
    fn every_operation_is_documented_once_with_a_command() {
        let all = handlers::all();
        let ids: BTreeSet<&str> = all.iter().map(|endpoint| endpoint.id).collect();
        assert_eq!(ids.len(), all.len(), "two operations have one name");
        let document = document(&all);
        for endpoint in &all {
            let method = endpoint.method.as_str().to_ascii_lowercase();
            let found = &document["paths"][format!("/api/v1{}", endpoint.path)][method];
            assert_eq!(found["operationId"], endpoint.id);
            assert!(!endpoint.cli.is_empty() && !endpoint.summary.is_empty(), "{endpoint:?}");
        }
        assert!(document["components"]["schemas"]["ProblemDocument"].is_object());
    }
}
