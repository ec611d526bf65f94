//! Serves the cluster port of a node that waits with an empty data directory. It accepts no link.

use super::RETRY_INTERVAL;
use super::survey::{DataStatus, GetDataStatus};
use broker_core::ids::NodeId;
use quorate_common::config::ClusterOptions;
use quorate_common::secret::Secret;
use quorate_node::node::member_calls::MemberCall as _;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse, decode, encode};
use quorate_node::peer::frames::read_frame;
use quorate_node::peer::handshake::{HandshakeError, Identity, OPERATOR, accept, nonce, with_timeout};
use quorate_node::transport::{HANDSHAKES_MAX, Listener, RejectedConnection, Stream};
use std::convert::Infallible;
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Answers [`GetDataStatus`] until the future is dropped.
pub(super) async fn run(
    mut listener: impl Listener<Stream: Stream>,
    cluster: &ClusterOptions,
    secret: Secret,
) -> Infallible {
    let identity =
        Identity { cluster: cluster.handshake_name(), node: NodeId(cluster.node), boot_epoch: 0, secret };
    let mut connections = JoinSet::new();
    loop {
        // A dialler reports the failure of its connection, and retries.
        while connections.try_join_next().is_some() {}
        if connections.len() >= HANDSHAKES_MAX {
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => drop(connections.spawn_local(with_timeout(respond(stream, identity.clone())))),
            Err(error) if error.get_ref().is_some_and(|cause| cause.is::<RejectedConnection>()) => {}
            // This node surveys its own address too, and so reports a lasting failure of the listener.
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Closes the connection after any other request, so that a command goes on to the next member.
async fn respond(mut stream: impl Stream, identity: Identity) -> Result<(), HandshakeError> {
    if accept(&mut stream, &identity, nonce()?, |_| None).await?.node != OPERATOR {
        return Ok(());
    }
    let request = read_frame(&mut stream).await?.and_then(|frame| decode(&frame));
    if matches!(request, Some(AdminRequest::Call { name, .. }) if name == GetDataStatus::NAME) {
        let json = serde_json::to_string(&DataStatus::Empty { node: identity.node });
        stream.write_all(&encode(&AdminResponse::Seen(json.map_err(|error| error.to_string())))).await?;
    }
    Ok(stream.shutdown().await?)
}
