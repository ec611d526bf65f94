//! Stands in for tokio in the runtime's crates when they are built for madsim (`ci/madsim.toml`).
//!
//! Tasks and timers are madsim's. Everything else is tokio's own, so that code for signals, processes and
//! real sockets compiles, although a simulation must not call it. The crate `madsim-tokio` lacks much of
//! that.
//!
//! **Internal to Quorate,** and empty in all other builds.

#![cfg(madsim)]
#![allow(missing_docs, reason = "tokio documents these items")]

pub use madsim::net as simulated_net;
pub use madsim::task::spawn;
pub use tokio::{io, net, process, runtime, signal, sync};

pub mod time {
    pub use madsim::time::*;

    pub async fn timeout_at<F: Future>(deadline: Instant, future: F) -> Result<F::Output, error::Elapsed> {
        timeout(deadline.saturating_duration_since(Instant::now()), future).await
    }
}

pub mod task {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    pub use madsim::task::*;
    pub use tokio::task::LocalSet;

    #[derive(Debug)]
    pub struct JoinSet<T>(Vec<JoinHandle<T>>);

    impl<T> Default for JoinSet<T> {
        fn default() -> Self {
            JoinSet(Vec::new())
        }
    }

    impl<T: 'static> JoinSet<T> {
        pub fn new() -> Self {
            Self::default()
        }

        pub fn len(&self) -> usize {
            self.0.len()
        }

        pub fn is_empty(&self) -> bool {
            self.0.is_empty()
        }

        pub fn spawn_local(&mut self, future: impl Future<Output = T> + 'static) -> AbortHandle {
            let task = spawn_local(future);
            let handle = task.abort_handle();
            self.0.push(task);
            handle
        }

        pub fn poll_join_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T, JoinError>>> {
            for index in 0..self.0.len() {
                if let Poll::Ready(result) = Pin::new(&mut self.0[index]).poll(context) {
                    self.0.remove(index);
                    return Poll::Ready(Some(result));
                }
            }
            if self.0.is_empty() { Poll::Ready(None) } else { Poll::Pending }
        }

        pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
            std::future::poll_fn(|context| self.poll_join_next(context)).await
        }

        pub async fn join_all(mut self) -> Vec<T> {
            let mut results = Vec::new();
            while let Some(result) = self.join_next().await {
                results.push(result.expect("the task completes"));
            }
            results
        }

        pub fn try_join_next(&mut self) -> Option<Result<T, JoinError>> {
            match self.poll_join_next(&mut Context::from_waker(std::task::Waker::noop())) {
                Poll::Ready(result) => result,
                Poll::Pending => None,
            }
        }
    }

    impl<T> Drop for JoinSet<T> {
        fn drop(&mut self) {
            self.0.iter().for_each(JoinHandle::abort);
        }
    }
}
