//! Connects the clients of a run and spawns their tasks.

mod connect_storm;
mod publisher;
mod subscriber;

use crate::loadgen::client::BenchClient;
use crate::loadgen::plan::Workload;
use crate::loadgen::run::Run;
use std::io;
use std::rc::Rc;
use subscriber::Subscriber;
use tokio::task::JoinSet;

/// Maximum number of clients that connect concurrently.
const AT_ONCE: u32 = 32;

/// The tasks of all clients. Dropping this aborts them.
#[derive(Debug, Default)]
pub(crate) struct ClientTasks {
    pub(crate) publishers: JoinSet<io::Result<()>>,
    pub(crate) subscribers: JoinSet<io::Result<()>>,
}

impl ClientTasks {
    /// Connects all clients, subscribers first, and spawns their tasks.
    pub(crate) async fn connect(run: &Rc<Run>) -> io::Result<Self> {
        let mut crew = ClientTasks::default();
        let plan = &run.plan;
        if plan.workload == Workload::Connect {
            for index in 0..plan.publishers {
                let run = run.clone();
                crew.publishers.spawn_local(async move {
                    connect_storm::storm(&run, index).await;
                    Ok(())
                });
            }
            return Ok(crew);
        }
        let is_durable = plan.workload == Workload::Persistent;
        let subscribers = gather(run, plan.subscribers, async move |run, index| {
            let door = run.subscriber_endpoint(index, 0);
            let mut client = BenchClient::connect(door, run.subscriber(index), !is_durable).await?;
            client.subscribe(&run.filter(index), run.plan.qos).await?;
            Ok(client)
        });
        for (index, client) in (0..).zip(subscribers.await?) {
            let run = run.clone();
            crew.subscribers.spawn_local(async move {
                let subscriber = Subscriber::new(&run, index);
                match is_durable {
                    true => subscriber.run_with_reconnects(client).await,
                    false => subscriber.stay(client).await,
                }
            });
        }
        let publishers = gather(run, plan.publishers, async |run, index| {
            BenchClient::connect(run.publisher_endpoint(index, 0), run.publisher(index), true).await
        });
        for (index, client) in (0..).zip(publishers.await?) {
            let run = run.clone();
            crew.publishers.spawn_local(async move { publisher::publish(&run, index, client).await });
        }
        Ok(crew)
    }

    /// Reaps the client tasks that have finished.
    ///
    /// # Errors
    /// If a task failed or panicked.
    pub(crate) fn check(&mut self) -> io::Result<()> {
        for clients in [&mut self.publishers, &mut self.subscribers] {
            while let Some(ended) = clients.try_join_next() {
                ended.map_err(io::Error::other)??;
            }
        }
        Ok(())
    }
}

/// Deletes the run's persistent sessions, by connecting to every node with a clean session.
pub(crate) async fn delete_sessions(run: &Rc<Run>) -> io::Result<()> {
    if run.plan.workload != Workload::Persistent {
        return Ok(());
    }
    for number in 0..run.doors.len() {
        let leaving = gather(run, run.plan.subscribers, async move |run, index| {
            BenchClient::connect(&run.doors[number], run.subscriber(index), true).await?.leave().await
        });
        leaving.await?;
    }
    Ok(())
}

/// Runs `make` for each index below `count` in concurrent batches, and returns the results in
/// order.
async fn gather<T: 'static>(
    run: &Rc<Run>,
    count: u32,
    make: impl AsyncFn(Rc<Run>, u32) -> io::Result<T> + Copy + 'static,
) -> io::Result<Vec<T>> {
    let mut all = Vec::with_capacity(count as usize);
    for begin in (0..count).step_by(AT_ONCE as usize) {
        let mut making = JoinSet::new();
        for index in begin..count.min(begin + AT_ONCE) {
            let run = run.clone();
            making.spawn_local(async move { (index, make(run, index).await) });
        }
        // Wait for the whole batch even if one task fails, so that no client connects afterwards.
        let mut made = Vec::with_capacity(making.len());
        while let Some(one) = making.join_next().await {
            made.push(one.map_err(io::Error::other)?);
        }
        made.sort_unstable_by_key(|(index, _)| *index);
        for (_, one) in made {
            all.push(one?);
        }
    }
    Ok(all)
}
