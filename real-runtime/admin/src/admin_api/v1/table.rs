//! The route table.

use super::body::Json;
use super::call::ApiCall;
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
        Route::new(Method::GET, "/cluster", "Get the nodes, shards, health and alerts", handlers::status::cluster),
        Route::new(Method::GET, "/events", "Get the latest log lines of all nodes", handlers::status::events),
        Route::new(Method::GET, "/trace", "Stream the packets of a client or topic filter", handlers::status::trace),
        Route::new(Method::GET, "/history", "Get the statistics of the last hour", handlers::status::history),
        Route::new(Method::GET, "/bridges", "List the bridges and their backlogs", handlers::status::bridges),
        Route::new(Method::GET, "/bridge/dead-letters", "List the messages that a bridge could not forward, oldest first", handlers::dead_letters::list),
        Route::new(Method::POST, "/bridge/resend", "Queue dead letters again", handlers::dead_letters::resend),
        Route::new(Method::DELETE, "/bridge/dead-letters", "Discard dead letters", handlers::dead_letters::discard),
        Route::new(Method::GET, "/clients", "List the connected clients", handlers::clients::list),
        Route::new(Method::GET, "/client", "Get a connected client", handlers::clients::show),
        Route::new(Method::POST, "/clients/kick", "Disconnect clients, keeping their sessions", handlers::clients::kick),
        Route::new(Method::POST, "/clients/balance", "Run a round of balancing", handlers::clients::balance)
            .bulk(),
        Route::new(Method::GET, "/devices", "List the devices, connected or not; those with a problem come first", handlers::devices::list),
        Route::new(Method::DELETE, "/devices", "Forget devices and their incidents until their next activity", handlers::devices::forget),
        Route::new(Method::GET, "/devices/problems", "List the problems, grouped by the user and address of the failed attempts", handlers::devices::problems),
        Route::new(Method::GET, "/devices/summary", "Count the problems and the unused users", handlers::devices::summary),
        Route::new(Method::GET, "/device", "Get the record of a device", handlers::devices::show),
        Route::new(Method::GET, "/topics", "List one level of the topic tree; `total` is a lower bound", handlers::devices::list_topics),
        Route::new(Method::GET, "/topic", "Get the last value of a topic; the admin role gets up to 1 KiB", handlers::devices::show_topic),
        Route::new(Method::GET, "/silence/rules", "List the silence rules and their silent topics", handlers::access::monitoring::list_rules),
        Route::new(Method::PUT, "/silence/rules", "Add or change a silence rule", handlers::access::monitoring::set_rule),
        Route::new(Method::DELETE, "/silence/rules", "Remove a silence rule", handlers::access::monitoring::remove_rule),
        Route::new(Method::DELETE, "/silence/topics", "Stop watching topics until their next message", handlers::access::monitoring::forget),
        Route::new(Method::GET, "/value-rules", "List the value rules and their alerts", handlers::archive::value_rules::list),
        Route::new(Method::PUT, "/value-rules", "Add or change a value rule", handlers::archive::value_rules::set),
        Route::new(Method::DELETE, "/value-rules", "Remove value rules", handlers::archive::value_rules::remove),
        Route::new(Method::POST, "/value-rules/preview", "Compare the last archived values with a rule", handlers::archive::value_rules::preview)
            .bulk(),
        Route::new(Method::GET, "/presence", "Get whether the presence topics are published", handlers::access::monitoring::show_presence),
        Route::new(Method::PUT, "/presence", "Turn the presence topics on or off", handlers::access::monitoring::set_presence),
        Route::new(Method::GET, "/qos0-upgrades", "List the replicated filters that extend `messages.upgrade_qos0`", handlers::access::qos0_upgrades::list),
        Route::new(Method::PUT, "/qos0-upgrades", "Deliver the QoS 0 messages of some topics with QoS 1", handlers::access::qos0_upgrades::add),
        Route::new(Method::DELETE, "/qos0-upgrades", "Stop upgrading the QoS 0 messages of some topics", handlers::access::qos0_upgrades::remove),
        Route::new(Method::GET, "/archive", "Get the archive's filters and copies", handlers::archive::policy::status),
        Route::new(Method::PUT, "/archive/filter", "Archive some topics, or change their retention", handlers::archive::filters::add),
        Route::new(Method::DELETE, "/archive/filter", "Stop archiving some topics, and keep their readings", handlers::archive::filters::remove),
        Route::new(Method::POST, "/archive/deletions", "Delete readings from every copy", handlers::archive::deletions::delete),
        Route::new(Method::DELETE, "/archive/deletions", "Allow the readings of one deletion to be imported again", handlers::archive::deletions::withdraw),
        Route::new(Method::GET, "/archive/readings", "Stream archived readings as CSV or JSON", handlers::archive::readings::export)
            .for_readers(),
        Route::new(Method::GET, "/archive/database", "Get archived readings as an SQLite file", handlers::archive::readings::database)
            .for_readers(),
        Route::new(Method::GET, "/archive/plot", "Get the points for a plot of an archived topic", handlers::archive::readings::plot)
            .for_readers(),
        Route::new(Method::GET, "/archive/topics", "List the archived topics that the caller may read", handlers::archive::readings::topics)
            .for_readers(),
        Route::new(Method::GET, "/archive/gaps", "List the periods whose readings can be missing", handlers::archive::readings::gaps)
            .for_readers(),
        Route::new(Method::POST, "/archive/inventory", "Start a backup of the archive", handlers::archive::transfer::inventory),
        Route::new(Method::POST, "/archive/rows", "Run a step of a backup of the archive", handlers::archive::transfer::rows)
            .bulk(),
        Route::new(Method::POST, "/archive/import", "Run a step of `quorate archive import`", handlers::archive::transfer::import)
            .bulk()
            .with_body_limit(|_| handlers::backup::RESTORE_BYTES_MAX),
        Route::new(Method::POST, "/archive/coverage", "Finish an import", handlers::archive::transfer::coverage),
        Route::new(Method::GET, "/sessions", "List the sessions and the shared subscriptions", handlers::sessions::list),
        Route::new(Method::GET, "/session", "Get a session and its first queued messages", handlers::sessions::show),
        Route::new(Method::DELETE, "/session", "Delete a session and its queue, and disconnect its client", handlers::sessions::delete),
        Route::new(Method::POST, "/session/skip", "Move aside the message on which a session is stuck", handlers::sessions::skip),
        Route::new(Method::GET, "/session/dead-letters", "List a session's skipped messages; the admin role gets up to 64 KiB of each", handlers::dead_letters::list_of_session),
        Route::new(Method::DELETE, "/session/dead-letters", "Discard a session's skipped messages", handlers::dead_letters::discard_of_session),
        Route::new(Method::GET, "/subscriptions", "List the topic filters, most subscribers first", handlers::messages::list_subscriptions),
        Route::new(Method::GET, "/retained", "List the retained messages, with 100 bytes of each text", handlers::messages::list_retained),
        Route::new(Method::GET, "/retained/message", "Get a retained message; the admin role gets up to 1 MiB of its payload", handlers::messages::show_retained),
        Route::new(Method::DELETE, "/retained", "Delete up to 10,000 retained messages", handlers::messages::delete_retained),
        Route::new(Method::POST, "/publish", "Publish a message", handlers::messages::publish)
            .with_body_limit(handlers::messages::publish_bytes_max),
        Route::new(Method::GET, "/alerts/history", "List the past notifications of alerts, newest first", handlers::alerts::history),
        Route::new(Method::POST, "/alerts/test", "Send a test alert to this node's destinations", handlers::alerts::test),
        Route::new(Method::GET, "/members", "List the members' cluster addresses", handlers::members::list),
        Route::new(Method::GET, "/members/view", "Relay a query of `quorate members`", handlers::members::view),
        Route::new(Method::POST, "/members/change", "Relay a change of `quorate members`", handlers::members::change),
        Route::new(Method::POST, "/backup", "Run a step of `quorate backup`", handlers::backup::backup).bulk(),
        Route::new(Method::POST, "/restore", "Run a step of `quorate restore`", handlers::backup::restore)
            .bulk()
            .with_body_limit(|_| handlers::backup::RESTORE_BYTES_MAX),
        Route::new(Method::GET, "/users", "List the users with passwords", handlers::access::users::list),
        Route::new(Method::GET, "/users/unused", "List the users without a recorded login", handlers::devices::unused_users),
        Route::new(Method::POST, "/users", "Add a user", handlers::access::users::add),
        Route::new(Method::POST, "/users/import", "Add many users, or none", handlers::access::users::import)
            .with_body_limit(|_| handlers::access::users::IMPORT_BYTES_MAX),
        Route::new(Method::PUT, "/user/password", "Change a password, and end the user's connections", handlers::access::users::set_password),
        Route::new(Method::GET, "/user", "Count the sessions and messages that a user's removal would delete", handlers::access::users::count_sessions),
        Route::new(Method::DELETE, "/user", "Remove a user, and delete the user's sessions", handlers::access::users::remove),
        Route::new(Method::DELETE, "/user/override", "Remove a user's override, so that the password files apply", handlers::access::users::unset),
        Route::new(Method::GET, "/acl", "List the access rules", handlers::access::acl::list),
        Route::new(Method::POST, "/acl", "Add an access rule", handlers::access::acl::add),
        Route::new(Method::DELETE, "/acl", "Remove a replicated access rule", handlers::access::acl::remove),
        Route::new(Method::GET, "/acl/test", "Find the rules that decide for a user and a topic", handlers::access::acl::test),
        Route::new(Method::GET, "/bans", "List the active bans", handlers::access::bans::list),
        Route::new(Method::POST, "/bans", "Ban and disconnect clients", handlers::access::bans::add),
        Route::new(Method::DELETE, "/bans", "Lift a ban", handlers::access::bans::remove),
        Route::new(Method::GET, "/revocations", "List the revoked keys", handlers::access::revocations::list),
        Route::new(Method::POST, "/revocations", "Revoke a certificate's key", handlers::access::revocations::add),
        Route::new(Method::DELETE, "/revocations", "Withdraw a revocation", handlers::access::revocations::remove),
        Route::new(Method::GET, "/limits", "List the limits that can change at run time", handlers::access::limits::list),
        Route::new(Method::PUT, "/limits", "Set or unset a limit for all nodes", handlers::access::limits::set),
        Route::new(Method::GET, "/bridge", "Get the options of a bridge, without its credentials", handlers::access::definitions::show_bridge)
            .admin_only(),
        Route::new(Method::PUT, "/bridge", "Add or replace a bridge on all nodes", handlers::access::definitions::set_bridge),
        Route::new(Method::DELETE, "/bridge", "Remove a bridge, and delete its session", handlers::access::definitions::remove_bridge),
        Route::new(Method::GET, "/alerts/destinations", "List the destinations of alerts", handlers::access::definitions::list_destinations),
        Route::new(Method::PUT, "/alerts/destination", "Add or replace a destination on all nodes", handlers::access::definitions::set_destination),
        Route::new(Method::DELETE, "/alerts/destination", "Remove a replicated destination", handlers::access::definitions::remove_destination),
        Route::new(Method::POST, "/config/reload", "Make every member reload its files", handlers::access::reload::reload),
        Route::new(Method::GET, "/backup/settings", "Export users and rules for `quorate backup`", handlers::access::transfer::export)
            .admin_only(),
        Route::new(Method::POST, "/restore/settings", "Import users and rules for `quorate restore`", handlers::access::transfer::import)
            .with_body_limit(|_| handlers::backup::RESTORE_BYTES_MAX),
    ]
}

async fn openapi_document(_: ApiCall, (): (), (): ()) -> Result<Json<Value>, ApiError> {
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
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/openapi.json");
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
