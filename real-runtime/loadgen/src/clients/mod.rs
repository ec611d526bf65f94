//! Connects the clients of a run and spawns their tasks.

mod connect_storm;
mod idle;
mod publisher;
mod subscriber;

use crate::client::BenchClient;
use crate::plan::Workload;
use crate::run::BenchRun;
use futures_util::future::join_all;
use std::io;
use std::rc::Rc;
use subscriber::Subscriber;
use tokio::task::JoinSet;

/// Maximum number of clients that connect concurrently.
const CONNECT_BATCH: u32 = 32;
/// Retries for deleting a session, because NATS refuses a client identifier for a second after another server
/// has taken over its session.
const DELETE_RETRIES: u32 = 2;
const DELETE_BACKOFF: std::time::Duration = std::time::Duration::from_millis(1_100);

/// The tasks of all clients. Dropping this aborts them.
#[derive(Debug, Default)]
pub(crate) struct ClientTasks {
    pub(crate) publishers: JoinSet<io::Result<()>>,
    pub(crate) subscribers: JoinSet<io::Result<()>>,
}

impl ClientTasks {
    /// Connects all clients, subscribers first, and spawns their tasks.
    pub(crate) async fn connect(run: &Rc<BenchRun>) -> io::Result<Self> {
        let mut clients = ClientTasks::default();
        let plan = &run.plan;
        if plan.workload.only_connects() {
            for index in 0..plan.publishers {
                let run = run.clone();
                clients.publishers.spawn_local(async move {
                    match run.plan.workload {
                        Workload::Idle => idle::hold(&run, index).await,
                        _ => connect_storm::storm(&run, index).await,
                    }
                    Ok(())
                });
            }
            return Ok(clients);
        }
        let is_durable = plan.is_durable;
        let subscribers = run_batched(plan.subscribers, |index| async move {
            let endpoint = run.subscriber_endpoint(index, 0);
            let mut client = BenchClient::connect(endpoint, run.subscriber_id(index), !is_durable).await?;
            client.subscribe(&run.filter(index), run.plan.qos).await?;
            Ok(client)
        });
        for (index, client) in (0..).zip(subscribers.await?) {
            let run = run.clone();
            clients.subscribers.spawn_local(async move {
                let subscriber = Subscriber::new(&run, index);
                match run.plan.workload == Workload::Persistent {
                    true => subscriber.run_with_reconnects(client).await,
                    false => subscriber.receive_until_finished(client).await,
                }
            });
        }
        let publishers = run_batched(plan.publishers, |index| publisher::connect(run, index));
        for (index, client) in (0..).zip(publishers.await?) {
            let run = run.clone();
            clients.publishers.spawn_local(async move {
                match run.plan.workload {
                    Workload::Wake | Workload::WakeDurable => {
                        publisher::publish_in_wake_cycles(&run, index, client).await
                    }
                    _ => publisher::publish(&run, index, client).await,
                }
            });
        }
        Ok(clients)
    }

    /// Reaps the client tasks that have finished.
    ///
    /// # Errors
    /// If a task failed or panicked.
    pub(crate) fn check(&mut self) -> io::Result<()> {
        for tasks in [&mut self.publishers, &mut self.subscribers] {
            while let Some(ended) = tasks.try_join_next() {
                ended.map_err(io::Error::other)??;
            }
        }
        Ok(())
    }
}

/// Deletes the run's persistent sessions, by connecting to every node with a clean session.
pub(crate) async fn delete_sessions(run: &BenchRun) -> io::Result<()> {
    if !run.plan.is_durable {
        return Ok(());
    }
    let sessions = match run.plan.workload {
        Workload::WakeDurable => run.plan.clients(),
        _ => run.plan.subscribers,
    };
    for endpoint in &run.endpoints {
        let deleting = run_batched(sessions, |index| async move {
            let id = match index.checked_sub(run.plan.subscribers) {
                Some(publisher) => run.publisher_id(publisher),
                None => run.subscriber_id(index),
            };
            let connect = || BenchClient::connect(endpoint, id.clone(), true);
            let mut client = connect().await;
            for _ in 0..DELETE_RETRIES {
                if client.is_ok() {
                    break;
                }
                tokio::time::sleep(DELETE_BACKOFF).await;
                client = connect().await;
            }
            client?.disconnect().await
        });
        deleting.await?;
    }
    Ok(())
}

/// Runs `task` for each index below `count` in concurrent batches, and returns the results in
/// order.
async fn run_batched<T, F>(count: u32, task: impl Fn(u32) -> F) -> io::Result<Vec<T>>
where
    F: Future<Output = io::Result<T>>,
{
    let mut results = Vec::with_capacity(count as usize);
    for begin in (0..count).step_by(CONNECT_BATCH as usize) {
        // Wait for the whole batch even if one task fails, so that no client connects afterwards.
        for result in join_all((begin..count.min(begin + CONNECT_BATCH)).map(&task)).await {
            results.push(result?);
        }
    }
    Ok(results)
}
