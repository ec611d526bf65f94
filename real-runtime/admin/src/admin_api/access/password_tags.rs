//! Copies the other members' password caches, so that a device that fails over needs no slow hash. A cache
//! entry is a *tag*: an HMAC of a verified password.
//!
//! Each member pulls new entries from all others, page by page. No member can push entries into another's
//! cache.
//!
//! Tags are encrypted even without TLS, with a key from an ephemeral X25519 exchange and the cluster secret. So a
//! recording of the links reveals only their approximate number, even to somebody who knows the secret.

use super::sealed::{KeyPair, PublicKey, SealedMessage};
use crate::admin_api::member_handlers::register;
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use futures_util::future::join_all;
use quorate_common::secret::Secret;
use quorate_node::auth::{PasswordCache, PasswordTagCursor, PasswordTagPage};
use quorate_node::node::member_calls::MemberCall;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// The first interval between pulls. It doubles up to [`PULL_INTERVAL`], so a restarted member fills its
/// password cache soon after its links are up.
const FIRST_PULL_INTERVAL: Duration = Duration::from_millis(25);
const PULL_INTERVAL: Duration = Duration::from_secs(1);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks for the next page of a member's password cache: a [`PasswordTagPage`], encoded with postcard. The
/// response is `None` if the cache has no new entries.
#[derive(Serialize, Deserialize)]
struct GetPasswordTags {
    after: PasswordTagCursor,
    recipient: PublicKey,
}

impl MemberCall for GetPasswordTags {
    const NAME: &'static str = "password_tags";
    type Response = Option<SealedMessage>;
}

/// Keeps this node's password cache up to date with those of the other members.
pub struct PasswordTagSync {
    server: Rc<ApiServer>,
    secret: Secret,
    members: RefCell<BTreeMap<NodeId, SyncProgress>>,
}

/// How far this node has copied one member's password cache.
#[derive(Clone, Default)]
struct SyncProgress {
    cursor: PasswordTagCursor,
    /// The cursor from which to fetch again after the users change: the first page in which an entry was
    /// skipped because this node has a different password hash for the entry's user.
    skipped: Option<PasswordTagCursor>,
    /// The local password cache into which the entries before `cursor` were imported. Detects its
    /// replacement.
    cache: Weak<PasswordCache>,
}

impl PasswordTagSync {
    /// Registers the call that serves this node's password cache and, in a cluster, spawns the task that
    /// copies the other members' caches.
    pub(in crate::admin_api) fn start(server: &Rc<ApiServer>, secret: Secret) -> Rc<Self> {
        let sync = Rc::new(PasswordTagSync {
            server: server.clone(),
            secret: secret.clone(),
            members: RefCell::default(),
        });
        register(server.cluster.node(), async move |GetPasswordTags { after, recipient }, node| {
            let page = node.borrow().password_cache().and_then(|cache| cache.export(after));
            Ok(page
                .and_then(|page| SealedMessage::new(postcard::to_allocvec(&page).ok()?, recipient, &secret)))
        });
        if server.config.cluster.is_some() {
            spawn_local(sync.clone().run());
        }
        sync
    }

    /// Copies the new password cache entries of all connected members now. Gives up after a few seconds.
    pub async fn catch_up(self: Rc<Self>) {
        let _ = timeout(CATCH_UP_TIMEOUT, self.pull_all()).await;
    }

    async fn run(self: Rc<Self>) {
        let mut interval = FIRST_PULL_INTERVAL;
        loop {
            sleep(interval).await;
            self.pull_all().await;
            interval = PULL_INTERVAL.min(2 * interval);
        }
    }

    async fn pull_all(&self) {
        let peers = self.server.cluster.connected_peers();
        self.members.borrow_mut().retain(|member, _| peers.contains(member));
        let pull = async |member| while self.pull_page(member).await.is_some_and(|page| page.has_more) {};
        join_all(peers.into_iter().map(pull)).await;
    }

    /// Imports the next page of the password cache of `member`. Returns `None` if there is no new page, or on
    /// a failure, which the next round retries.
    async fn pull_page(&self, member: NodeId) -> Option<PasswordTagPage> {
        let cluster = &self.server.cluster;
        let cache = cluster.node().borrow().password_cache()?;
        let progress = self.members.borrow().get(&member).cloned().unwrap_or_default();
        // A change of users replaces the local cache. Entries that were skipped because of a different
        // password hash may be valid now, so fetch them again.
        let current = Arc::downgrade(&cache);
        let (after, skipped) = match progress.skipped {
            Some(skipped) if !progress.cache.ptr_eq(&current) => (skipped, None),
            skipped => (progress.cursor, skipped),
        };
        let key = KeyPair::generate()?;
        let response = cluster.read_one(member, &GetPasswordTags { after, recipient: key.public }).await;
        let page: PasswordTagPage = postcard::from_bytes(&response.ok()??.open(key, &self.secret)?).ok()?;
        let skipped = skipped.or((!cache.import(&page)).then_some(after));
        self.members.borrow_mut().insert(member, SyncProgress { cursor: page.next, skipped, cache: current });
        Some(page)
    }
}
