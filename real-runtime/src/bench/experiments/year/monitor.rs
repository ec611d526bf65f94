//! Samples the nodes' metrics, as the lab's Prometheus would.

use super::clients::Context;
use super::history::{NodeStatus, Sample};
use futures_util::future::join_all;
use quorate_common::config::MONITORING_PORT;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// Records samples until its task is aborted.
pub(super) async fn run(context: Rc<Context>, token: String) {
    loop {
        let mut sample = Sample { at: context.now(), ..Sample::default() };
        let scrapes = context.endpoints.iter().map(|endpoint| async {
            timeout(SCRAPE_TIMEOUT, scrape((endpoint.address().ip(), MONITORING_PORT).into(), &token)).await?
        });
        for (node, result) in join_all(scrapes).await.into_iter().enumerate() {
            sample.nodes[node] = result.inspect_err(|error| context.log("monitor", node, error)).ok();
        }
        context.history.borrow_mut().samples.push(sample);
        sleep(INTERVAL).await;
    }
}

async fn scrape(address: SocketAddr, token: &str) -> io::Result<NodeStatus> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    let request =
        format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.read_to_string(&mut response).await?;
    let status_line = response.lines().next().unwrap_or_default();
    parse(&response).ok_or_else(|| io::Error::other(format!("metrics are missing ({status_line})")))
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
