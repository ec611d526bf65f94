//! Tests that common devices and client libraries can connect, and that the log explains refusals.

mod certificates;
mod limits;
mod names;
mod websocket;

use broker_core::codec::packet::{Connect, Publish};
use tests::{Client, ConnectExt as _, Workdir, qos1, v5};

/// A directory with the file `passwords`, in which each user has the password `secret`.
fn dir_with_users(users: &[&str]) -> Workdir {
    Workdir::with_users(&Vec::from_iter(users.iter().map(|user| (*user, "secret"))))
}

fn login(client_id: &str, user: &str) -> Connect {
    v5(client_id).login((user, "secret"))
}

/// Subscribes at QoS 0, and returns the number of granted filters.
fn subscribe(client: &mut Client, filters: impl IntoIterator<Item = impl AsRef<str>>) -> usize {
    let filters: Vec<_> = filters.into_iter().collect();
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_ref(), Default::default())).collect();
    client.subscribe_with(None, &filters).into_iter().filter(|code| *code < 0x80).count()
}

/// Publishes a retained message at QoS 1, and returns whether it was accepted.
fn retain(client: &mut Client, topic: &str, payload: impl AsRef<[u8]>) -> bool {
    client.offer(Publish { retain: true, ..qos1(topic, payload) })
}
