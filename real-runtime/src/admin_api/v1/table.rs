//! The route table.

use super::body::Json;
use super::call::Call;
use super::error::ApiError;
use super::route::Route;
use super::{handlers, openapi};
use hyper::Method;
use serde_json::Value;

/// All routes below `/api/v1`.
#[rustfmt::skip]
pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/openapi.json", "Get this document", openapi_document),
        Route::new(Method::GET, "/whoami", "Get the role of the caller", handlers::status::whoami),
        Route::new(Method::POST, "/alerts/test", "Send a test alert to this node's destinations", handlers::alerts::test),
        Route::new(Method::POST, "/backup", "Run a step of `quorate backup`", handlers::backup::backup).bulk(),
        Route::new(Method::POST, "/restore", "Run a step of `quorate restore`", handlers::backup::restore)
            .bulk()
            .with_body_limit(|_| handlers::backup::RESTORE_BYTES_MAX),
    ]
}

async fn openapi_document(_: Call, (): (), (): ()) -> Result<Json<Value>, ApiError> {
    Ok(Json(openapi::document(&routes())))
}

#[cfg(test)]
mod tests {
    use super::{openapi, routes};
    use std::collections::BTreeSet;
    use std::path::Path;
    use std::{env, fs};

    #[test]
    fn routes_are_unique() {
        let unique: BTreeSet<_> =
            routes().iter().map(|route| (route.path, route.method.to_string())).collect();
        assert_eq!(unique.len(), routes().len());
    }

    #[test]
    fn openapi_document_is_up_to_date() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/openapi.json");
        let generated = format!("{:#}\n", openapi::document(&routes()));
        if env::var_os("UPDATE_DOCS").is_some() {
            fs::write(&path, &generated).expect("the document is writable");
        }
        assert!(
            fs::read_to_string(path).is_ok_and(|stored| stored == generated),
            "docs/reference/openapi.json is out of date; rerun this test with UPDATE_DOCS=1"
        );
    }
}
