//! Member calls: operations that the HTTP API of one node runs on every member, over the admin
//! protocol. Only holders of the cluster secret can send them.

use broker_core::ids::ShardId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;

/// The error of a member that does not know a call.
pub const UNKNOWN_CALL: &str = "the node runs an older version without this operation; upgrade it";

/// The request of a member call. Requests and responses are sent as JSON between members that may
/// run different versions, so a new field needs a default.
///
/// A call is sent again if a pooled connection turns out to be broken, so it must be idempotent.
pub trait MemberCall: Serialize + DeserializeOwned + 'static {
    /// Identifies the call on the wire.
    const NAME: &'static str;
    type Response: Serialize + DeserializeOwned;
}

/// A [`MemberCall`] that reads the shards that a member leads.
pub trait ShardRead: Serialize + DeserializeOwned + 'static {
    /// Identifies the call on the wire.
    const NAME: &'static str;
    type Output: Serialize + DeserializeOwned;
}

impl<R: ShardRead> MemberCall for R {
    const NAME: &'static str = <R as ShardRead>::NAME;
    type Response = (Vec<ShardId>, R::Output);
}

type PendingResponse = Pin<Box<dyn Future<Output = Result<String, String>>>>;
type CallHandler = Rc<dyn Fn(String) -> PendingResponse>;

/// The handlers of a node's member calls. Clones share the same handlers.
#[derive(Clone, Default)]
pub struct MemberCalls(Rc<RefCell<BTreeMap<&'static str, CallHandler>>>);

/// Removes all handlers when it is dropped. Many refer to their node, which would otherwise never be freed.
pub struct HandlersGuard(pub MemberCalls);

impl Drop for HandlersGuard {
    fn drop(&mut self) {
        self.0.0.take();
    }
}

impl MemberCalls {
    /// Sets the handler of the call `C`. The node is not borrowed while a handler runs. A handler's
    /// error is a sentence for the operator.
    pub fn register<C: MemberCall>(&self, handler: impl AsyncFn(C) -> Result<C::Response, String> + 'static) {
        let handler = Rc::new(handler);
        let erased = move |json: String| -> PendingResponse {
            let handler = handler.clone();
            Box::pin(async move {
                let request = serde_json::from_slice(json.as_bytes()).map_err(|_| UNKNOWN_CALL.to_owned())?;
                serde_json::to_string(&handler(request).await?).map_err(|error| error.to_string())
            })
        };
        self.0.borrow_mut().insert(C::NAME, Rc::new(erased));
    }

    /// Runs the call `name` on this node.
    pub async fn run(&self, name: &str, json: &str) -> Result<String, String> {
        let handler = self.0.borrow().get(name).cloned().ok_or(UNKNOWN_CALL)?;
        handler(json.to_owned()).await
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::{MemberCall, MemberCalls, UNKNOWN_CALL};
    use futures_util::FutureExt as _;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct ExampleMemberCall(u32);

    impl MemberCall for ExampleMemberCall {
        const NAME: &'static str = "halve";
        type Response = u32;
    }

    #[test]
    fn calls_are_dispatched_by_name() {
        let calls = MemberCalls::default();
        calls.register(
            async |ExampleMemberCall(n)| if n % 2 == 0 { Ok(n / 2) } else { Err("odd".to_owned()) },
        );
        let run = |name, json| calls.run(name, json).now_or_never().expect("the handler does not wait");
        assert_eq!(run("halve", "8"), Ok("4".to_owned()));
        assert_eq!(run("halve", "7"), Err("odd".to_owned()));
        assert_eq!(run("double", "8"), Err(UNKNOWN_CALL.to_owned()));
    }
}
