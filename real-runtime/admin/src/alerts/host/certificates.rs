//! The alert `certificate_expires`: a warning, reminders as the day nears, and a last one at expiry.

use broker_core::ids::NodeId;
use broker_core::internal::alerts::Condition;
use quorate_common::config::AlertOptions;
use quorate_common::escape::plain;
use quorate_node::transport::tls::{Expiry, ExpiryKind};
use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The remaining days at which the alert is notified again.
const REMINDER_DAYS: [u32; 4] = [7, 3, 1, 0];
/// A CRL is often valid for less than `certificate_days_min`, so it is reported only in this last share of its
/// lifetime.
const CRL_LIFETIME_SHARE: u32 = 4;
/// Maximum number of a node's alerts for CAs and CRLs, since a bundle can have hundreds.
const ALERTS_MAX: usize = 10;

pub(super) fn conditions<'a>(
    own: NodeId,
    expiries: impl Iterator<Item = &'a Expiry>,
    now: SystemTime,
    options: &AlertOptions,
) -> Vec<Condition> {
    let notice = DAY * u32::from(options.certificate_days_min);
    let is_due = |expiry: &&Expiry| {
        let lifetime = expiry.not_after.duration_since(expiry.not_before).unwrap_or_default();
        let notice =
            if expiry.kind == ExpiryKind::Crl { notice.min(lifetime / CRL_LIFETIME_SHARE) } else { notice };
        time_left(expiry, now) < notice
    };
    let (servers, mut others): (Vec<_>, Vec<_>) =
        expiries.filter(is_due).partition(|expiry| expiry.kind == ExpiryKind::Server);
    // The latest come first, so that CAs that expired long ago cannot hide the next expiry.
    others.sort_by_key(|expiry| Reverse(expiry.not_after));
    let server = servers.into_iter().min_by_key(|expiry| time_left(expiry, now));
    server
        .into_iter()
        .chain(others.into_iter().take(ALERTS_MAX))
        .map(|expiry| condition(own, expiry, now))
        .collect()
}

/// Zero if `expiry` has expired, or is a server certificate that is not valid yet.
fn time_left(expiry: &Expiry, now: SystemTime) -> Duration {
    let is_early = expiry.kind == ExpiryKind::Server && now < expiry.not_before;
    expiry.not_after.duration_since(now).ok().filter(|_| !is_early).unwrap_or_default()
}

fn condition(own: NodeId, expiry: &Expiry, now: SystemTime) -> Condition {
    let (left, file, name) = (time_left(expiry, now), expiry.file.display(), plain(&expiry.name));
    let state = match left.as_secs() / DAY.as_secs() {
        _ if left.is_zero() && now < expiry.not_before => "is not valid yet".to_owned(),
        _ if left.is_zero() => "has expired".to_owned(),
        0 => "expires within a day".to_owned(),
        days => format!("expires in {days} days"),
    };
    let (about, text) = match expiry.kind {
        ExpiryKind::Server if now < expiry.not_before => (
            format!("node {own}"),
            format!("the node's certificate {state} ({file}); check the host's clock"),
        ),
        ExpiryKind::Server => (
            format!("node {own}"),
            format!("the node's certificate {state} ({file}); issue a new certificate"),
        ),
        ExpiryKind::Bridge => (
            format!("node {own}, bridge {name}"),
            format!(
                "the certificate of the bridge {name} {state} ({file}); renew it, and repeat `quorate \
                 bridges set` if that command has stored it"
            ),
        ),
        ExpiryKind::Ca => (
            format!("node {own}, CA {name} in {file}"),
            format!(
                "the CA {name} {state} ({file}), and with it every certificate that it has issued; renew the CA, \
                 or remove it from the file if it is no longer in use"
            ),
        ),
        ExpiryKind::MissingCrl => (
            format!("node {own}, CRL for {file}"),
            format!(
                "there is no CRL in or beside {file}, so `require_crl` refuses all certificates; restore the CRL"
            ),
        ),
        ExpiryKind::Crl => (
            format!("node {own}, CRL of {name} for {file}"),
            format!(
                "the CRL of {name} {state} (in or beside {file}), and `require_crl` refuses its clients without \
                 a current one; issue a new CRL"
            ),
        ),
    };
    let stage = REMINDER_DAYS.into_iter().filter(|days| left <= DAY * *days).count() as u64;
    Condition { stage, ..Condition::new("certificate_expires", about, text) }
}
