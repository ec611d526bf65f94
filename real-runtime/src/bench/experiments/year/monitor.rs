//! Samples the nodes' metrics, as the lab's Prometheus would.

use super::clients::ClientContext;
use super::history::{NodeStatus, StatusSample};
use futures_util::future::join_all;
use quorate_admin::admin_api::client::{ClientError, HttpClient};
use quorate_common::config::MONITORING_PORT;
use quorate_loadgen::Endpoint;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP client for each node.
pub(super) fn clients(context: &ClientContext, token_file: &Path) -> Result<Vec<HttpClient>, ClientError> {
    let client = |node: &Endpoint| HttpClient::new(&format!("{}:{MONITORING_PORT}", node.address().ip()));
    context.endpoints.iter().map(|node| client(node)?.with_token_file(token_file)).collect()
}

/// Records samples until its task is aborted.
pub(super) async fn run(context: Rc<ClientContext>, clients: Vec<HttpClient>) {
    loop {
        let mut sample = StatusSample { at: context.now(), ..StatusSample::default() };
        for (node, result) in join_all(clients.iter().map(scrape)).await.into_iter().enumerate() {
            sample.nodes[node] = result.inspect_err(|error| context.log("monitor", node, error)).ok();
        }
        context.history.borrow_mut().samples.push(sample);
        sleep(INTERVAL).await;
    }
}

async fn scrape(client: &HttpClient) -> Result<NodeStatus, String> {
    let response = client.get("/metrics", SCRAPE_TIMEOUT).await.map_err(|error| error.to_string())?;
    let status = parse(&String::from_utf8_lossy(&response.body));
    status.ok_or_else(|| format!("metrics are missing ({})", response.status))
}

fn parse(metrics: &str) -> Option<NodeStatus> {
    let series = |name: &'static str| metrics.lines().filter_map(move |line| line.strip_prefix(name));
    let value = |name| series(name).find_map(|rest| rest.strip_prefix(' ')?.parse::<u64>().ok());
    let last_labels = |name| series(name).filter_map(|rest| rest.rsplit('"').nth(1));
    let alerts = last_labels("quorate_alert_active{").flat_map(|alert| match alert {
        "node_problem" => last_labels("quorate_node_problem{").collect(),
        _ => vec![alert],
    });
    Some(NodeStatus {
        is_ready: value("quorate_ready")? == 1,
        alerts: alerts.map(str::to_owned).collect(),
        memory_bytes: value("process_resident_memory_bytes")?,
        disk_bytes: value("quorate_data_bytes")?,
        entries: value("quorate_sessions")? + value("quorate_retained_messages")?,
    })
}

#[cfg(test)]
mod tests {
    use super::{NodeStatus, parse};

    #[test]
    fn a_status_needs_all_its_metrics() {
        let metrics = "quorate_ready 0\nquorate_sessions 2\nquorate_retained_messages 3\n\
                       quorate_data_bytes 7\n\
                       quorate_alert_active{alert=\"node_down\"} 1\n\
                       quorate_alert_active{alert=\"node_problem\"} 1\n\
                       quorate_node_problem{member=\"2\",kind=\"data_lost\"} 1\n";
        assert_eq!(parse(metrics), None);
        let alerts = ["data_lost", "node_down"].map(str::to_owned).into();
        assert_eq!(
            parse(&format!("{metrics}process_resident_memory_bytes 9\n")),
            Some(NodeStatus { is_ready: false, alerts, memory_bytes: 9, disk_bytes: 7, entries: 5 })
        );
    }
}
