//! Delivers notifications to one destination, one attempt at a time, and retries failed attempts.

mod queue;

use super::destination::Destination;
use super::notification::SendError;
use queue::{NotificationKey, NotificationQueue, QueuedNotification};
use quorate_common::admin_types::node::Alert;
use quorate_common::admin_types::to_json;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};

/// A destination and its queue of undelivered notifications.
pub(super) struct AlertNotifier {
    destination: Destination,
    queue: RefCell<NotificationQueue<Alert>>,
    /// Wakes the delivery task while it waits for a retry.
    enqueued: Notify,
    /// Whether any notification was dropped.
    has_dropped: Cell<bool>,
}

impl AlertNotifier {
    /// Creates a notifier with an empty queue. Starts no task and opens no connection.
    pub(super) fn new(destination: Destination) -> Rc<Self> {
        Rc::new(AlertNotifier {
            destination,
            queue: RefCell::new(NotificationQueue::new()),
            enqueued: Notify::new(),
            has_dropped: Cell::new(false),
        })
    }

    /// Queues a notification for each recipient.
    pub(super) fn notify(self: &Rc<Self>, alert: &Alert) {
        let mut queue = self.queue.borrow_mut();
        // The delivery task exits when the queue becomes empty, so start it again for the first new
        // entry.
        if queue.is_empty() {
            spawn_local(self.clone().deliver_all());
        }
        for recipient in self.destination.recipients() {
            let Some(dropped) = queue.push(key(alert, recipient), alert.clone(), Instant::now()) else {
                continue;
            };
            self.has_dropped.set(true);
            let destination = &self.destination.name;
            tracing::error!(
                name: "alert_not_posted", target: "alerts",
                alert = dropped.body.alert, recipient = dropped.key.recipient,
                "dropped an alert notification: the queue is full; check that `{destination}` is reachable"
            );
        }
        self.enqueued.notify_one();
    }

    /// Resends an active alert if the destination would otherwise let it expire. If a notification of that
    /// alert is already waiting for a retry, retries it now instead.
    pub(super) fn refresh(self: &Rc<Self>, alert: &Alert) {
        if !self.destination.expires_alerts() {
            return;
        }
        let was_queued = self.queue.borrow_mut().expedite(&key(alert, None), Instant::now());
        if was_queued { self.enqueued.notify_one() } else { self.notify(alert) }
    }

    pub(super) fn is_queued(&self, alert: &Alert) -> bool {
        self.queue.borrow().contains(&key(alert, None).alert)
    }

    /// Whether every notification of `alert` has certainly arrived.
    pub(super) fn has_delivered(&self, alert: &Alert) -> bool {
        !self.has_dropped.get() && !self.is_queued(alert)
    }

    pub(super) fn queued(&self) -> Vec<Alert> {
        self.queue.borrow().bodies()
    }

    /// Discards the undelivered notifications, because the destination has been removed or changed.
    pub(super) fn discard_queue(&self) {
        self.queue.replace(NotificationQueue::new());
        self.enqueued.notify_one();
    }

    async fn deliver_all(self: Rc<Self>) {
        loop {
            let Some(delivery) = self.queue.borrow().next() else { return };
            if delivery.due <= Instant::now() {
                self.attempt(&delivery).await;
            } else {
                // Wait until the delivery is due or a new alert is queued. In both cases the loop
                // then selects the next delivery again.
                let _ = timeout_at(delivery.due, self.enqueued.notified()).await;
            }
        }
    }

    async fn attempt(&self, delivery: &QueuedNotification<Alert>) {
        let sent = self.destination.send(&delivery.body, delivery.key.recipient.clone()).await;
        let (mut queue, destination) = (self.queue.borrow_mut(), &self.destination.name);
        let cause = match sent {
            Ok(()) => return queue.remove(delivery),
            Err(SendError::Permanent(cause)) => cause,
            Err(SendError::Temporary { cause, retry_after }) => {
                if let Some(pause) = queue.retry(delivery, retry_after, Instant::now()) {
                    let again_in_s = pause.as_secs();
                    if self.destination.is_email() {
                        tracing::warn!(
                            name: "email_fails", target: "alerts",
                            again_in_s, "cannot send an alert by e-mail: {cause}; retrying"
                        );
                    } else {
                        tracing::warn!(
                            name: "webhook_fails", target: "alerts",
                            again_in_s, "cannot post an alert to `{destination}`: {cause}; retrying"
                        );
                    }
                    return;
                }
                cause
            }
        };
        queue.remove(delivery);
        self.has_dropped.set(true);
        tracing::error!(
            name: "alert_not_posted", target: "alerts",
            alert = to_json(&delivery.body).to_string(), "dropped an alert notification that cannot be delivered to `{destination}`: {cause}"
        );
    }
}

fn key(alert: &Alert, recipient: Option<String>) -> NotificationKey {
    NotificationKey { alert: format!("{} {}", alert.alert, alert.about), recipient }
}

#[cfg(test)]
mod tests {
    use super::{Alert, AlertNotifier, Destination, Rc};
    use crate::alerts::notification::AlertSender;
    use crate::alerts::webhook::tests::server;
    use quorate_common::admin_types::node::AlertState;
    use quorate_common::config::ConfigSource;
    use quorate_common::config::definitions::DestinationOptions;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::{SocketAddr, TcpListener};
    use std::path::Path;
    use std::sync::mpsc::{Receiver, channel};
    use std::thread;
    use std::time::Duration;
    use tokio::runtime::LocalRuntime;

    fn notifier(config: String) -> Rc<AlertNotifier> {
        let config = ConfigSource::from_text(Path::new("q.toml"), config).checked().expect("valid");
        let options = DestinationOptions::in_file(&config).remove(0);
        AlertNotifier::new(Destination::new("test", &options, &AlertSender::new(&config)).expect("usable"))
    }

    fn alert(name: &str) -> Alert {
        Alert { alert: name.to_owned(), ..Alert::default() }
    }

    async fn drained(notifier: &AlertNotifier) {
        let delivered = async {
            while !notifier.queue.borrow().is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), delivered).await.expect("the queue drains");
    }

    #[test]
    fn a_refused_alert_is_posted_once_and_a_failing_one_delays_no_other() {
        let (address, requests) = server(&["400 No", "503 Later", "200 OK", "200 OK"]);
        LocalRuntime::new().expect("a runtime").block_on(async {
            let notifier = notifier(format!("alerts.webhook = 'http://{address}/'"));
            ["refused", "failing", "accepted"].iter().for_each(|name| notifier.notify(&alert(name)));
            drained(&notifier).await;
            notifier.refresh(&alert("accepted"));
            assert!(notifier.queue.borrow().is_empty(), "only Alertmanager needs resends");
        });
        let requests: Vec<String> = requests.try_iter().collect();
        assert_eq!(requests.len(), 4);
        for (request, alert) in requests.iter().zip(["refused", "failing", "accepted", "failing"]) {
            assert!(request.contains(&format!("\"alert\":\"{alert}\"")), "{alert}: {requests:?}");
        }
    }

    /// An SMTP server that refuses `gone@` permanently and `busy@` once. Reports each accepted mail as its
    /// recipient and the alert's state.
    fn smtp_server() -> (SocketAddr, Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (address, (sender, mails)) = (listener.local_addr().expect("bound"), channel());
        thread::spawn(move || {
            let mut is_busy = true;
            for stream in listener.incoming().map_while(Result::ok) {
                let reply =
                    |code: u16| (&stream).write_all(format!("{code} test\r\n").as_bytes()).expect("open");
                let (mut lines, mut to) = (BufReader::new(&stream).lines().map_while(Result::ok), Vec::new());
                reply(220);
                while let Some(line) = lines.next() {
                    match line.strip_prefix("RCPT TO:<").and_then(|address| address.split('@').next()) {
                        Some("gone") => reply(550),
                        Some("busy") if std::mem::take(&mut is_busy) => reply(451),
                        None if line == "DATA" => {
                            reply(354);
                            let mail: String = lines.by_ref().take_while(|line| line != ".").collect();
                            let state = if mail.contains("[FIRING]") { "firing" } else { "resolved" };
                            to.iter().for_each(|to| sender.send(format!("{to} {state}")).expect("open"));
                            reply(250);
                        }
                        user => {
                            to.extend(user.map(str::to_owned));
                            reply(250);
                        }
                    }
                }
            }
        });
        (address, mails)
    }

    #[test]
    fn a_refused_recipient_neither_delays_nor_duplicates_the_mail_of_others() {
        let (address, mails) = smtp_server();
        LocalRuntime::new().expect("a runtime").block_on(async {
            let notifier = notifier(format!(
                "[email]\nserver = '{address}'\nencryption = 'none'\nfrom = 'node@lab.example'\n\
                 to = ['gone@lab.example', 'here@lab.example', 'Here <here@lab.example>', 'busy@lab.example']"
            ));
            for state in [AlertState::Active, AlertState::Resolved] {
                notifier.notify(&Alert { state, ..alert("disk") });
            }
            drained(&notifier).await;
        });
        let mails: Vec<String> = mails.try_iter().collect();
        assert_eq!(mails, ["here firing", "here resolved", "busy firing", "busy resolved"]);
    }

    #[test]
    fn alertmanager_gets_resends_but_no_duplicate_of_a_queued_alert() {
        let (address, requests) = server(&["200 OK"; 3]);
        LocalRuntime::new().expect("a runtime").block_on(async {
            let notifier = notifier(format!("webhooks.alertmanager = 'http://{address}/api/v2/alerts'"));
            notifier.notify(&alert("disk"));
            for _ in 0..2 {
                notifier.refresh(&alert("disk"));
                drained(&notifier).await;
            }
        });
        assert_eq!(requests.try_iter().count(), 2);
    }
}
