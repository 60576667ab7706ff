//! The state that detecting client patterns needs across connections. The rules are in
//! `broker_core::client_patterns`, and `client::patterns` applies them.

use std::net::IpAddr;

use broker_core::client_patterns::{ClientPattern, ConnectionChurn, ReportLimiter, UnackedCloses};
use broker_core::metadata::QueueId;
use broker_core::{QueueName, Timestamp, UserName, VhostName};
use parking_lot::Mutex;

/// Identifies a client across its connections. The address keeps apart the instances of an
/// application that use the same connection name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientKey {
    pub(crate) address: IpAddr,
    pub(crate) connection_name: Option<String>,
    pub(crate) user: UserName,
    pub(crate) vhost: VhostName,
}

/// A client, and the queue of its report. The name is empty if the report concerns no queue.
type ReportKey = (ClientKey, QueueName);

/// The detectors and report limits that all connections of the node share.
#[derive(Debug, Default)]
pub(crate) struct SharedPatterns {
    pub(crate) churn: Mutex<ConnectionChurn<ClientKey>>,
    pub(crate) unacked_closes: Mutex<UnackedCloses<(ClientKey, QueueId)>>,
    polling_reports: Mutex<ReportLimiter<ReportKey>>,
    churn_reports: Mutex<ReportLimiter<ReportKey>>,
    leak_reports: Mutex<ReportLimiter<ReportKey>>,
    close_reports: Mutex<ReportLimiter<ReportKey>>,
}

impl SharedPatterns {
    /// Returns whether the pattern may be reported now, and if so records the report.
    pub(crate) fn admit(&self, now: Timestamp, pattern: ClientPattern, key: ReportKey) -> bool {
        let reports = match pattern {
            ClientPattern::EmptyPolling { .. } => &self.polling_reports,
            ClientPattern::ConnectionChurn { .. } => &self.churn_reports,
            ClientPattern::ChannelLeak { .. } => &self.leak_reports,
            ClientPattern::ClosedWithUnacked { .. } => &self.close_reports,
        };
        reports.lock().admit(now, key)
    }
}
