//! Generates the OpenAPI document from the route table and the types of the handlers.

use super::body::{Json, ResponseBody as _};
use super::route::{PREFIX, Route};
use quorate_common::admin_types::v1::{ErrorBody, Role};
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

/// The OpenAPI 3.1 document that describes `routes`.
pub(super) fn document(routes: &[Route]) -> Value {
    let settings = SchemaSettings::draft2020_12();
    let mut schemas =
        settings.with(|settings| settings.definitions_path = "/components/schemas".into()).into_generator();
    let mut paths = json!({});
    for route in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(route, &mut schemas);
    }
    let error =
        json!({ "description": "The request failed.", "content": Json::<ErrorBody>::content(&mut schemas) });
    let bearer = |description| json!({ "type": "http", "scheme": "bearer", "description": description });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Quorate HTTP API", "version": "1" },
        "servers": [{ "url": PREFIX }],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "responses": { "Error": error },
            "securitySchemes": {
                "admin": bearer("The token in `admin.token_file`."),
                "monitor": bearer("The read-only token in `monitoring.token_file`."),
                "user": { "type": "http", "scheme": "basic", "description": "An MQTT user's name and password." },
            },
        },
    })
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let security = match route.role {
        _ if route.is_for_readers => json!([{ "user": [] }, { "admin": [] }]),
        Role::Monitor => json!([{ "monitor": [] }, { "admin": [] }]),
        Role::Admin => json!([{ "admin": [] }]),
    };
    let mut operation = json!({
        "operationId": route.method.as_str().to_lowercase() + &route.path.replace(['/', '.', '-'], "_"),
        "summary": route.summary,
        "security": security,
        "responses": {
            "200": { "description": "Success.", "content": (route.response_content)(schemas) },
            "default": { "$ref": "#/components/responses/Error" },
        },
    });
    let parameters = parameters((route.query_schema)(schemas).as_value());
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if let Some(content) = (route.request_content)(schemas) {
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    operation
}

/// One query parameter for each property of the schema `query`.
fn parameters(query: &Value) -> Vec<Value> {
    let parameter = |(name, schema): (&String, &Value)| {
        let required = query["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
        let mut parameter = json!({ "name": name, "in": "query", "required": required, "schema": schema });
        if let Some(description) =
            parameter["schema"].as_object_mut().and_then(|schema| schema.remove("description"))
        {
            parameter["description"] = description;
        }
        parameter
    };
    query["properties"].as_object().into_iter().flatten().map(parameter).collect()
}
