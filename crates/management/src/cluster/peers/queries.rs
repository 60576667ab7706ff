//! Declares each query in one row: its fields, its reply and its timeout.
//!
//! A row makes a struct for the asking node, and a variant of [`PeerQuery`] for the handler. Names and
//! brackets are part of the format between nodes. The fields in square brackets travel in [`PeerRequest`].
//! A reply whose type belongs to a higher module is declared there. `needed_feature` keeps an addition from the
//! previous release.

use std::time::Duration;

use bridge::{LinkId, LinkStatus};
use broker_core::grants::AccessRequest;
use broker_core::metadata::QueueId;
use management_api::{AuditRecord, Listener, MemoryBreakdown, NodeDisk, QueueWhy, QueuedMessage};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::delegation::Ticket;
use super::{
    ConsumerFilter, NodeAction, PeerRequest, ProblemFilter, Query, QueueOperation, ScanRequest,
    TrafficSelection,
};
use crate::access::ClientFilter;
use crate::http::list::ListQuery;

/// The timeout of queries whose work may read every queue.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of a forwarded operation. It exceeds the longest time that a rate-limited move
/// takes.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(50);
/// How long the leader waits for one permission, which may have to come from a back end's server.
const PERMISSION_TIMEOUT: Duration = Duration::from_secs(20);

macro_rules! queries {
    ($(
        $(#[$note:meta])*
        $name:ident $(as $sent_as:literal)?
        $(($($unnamed:ident: $unnamed_type:ty),*))?
        $({$($named:ident: $named_type:ty),*})?
        $([$($outer:ident: $outer_type:ty),*])?
        $(=> $reply:ty $(, $timeout:expr)?)?;
    )*) => {
        /// A [`Query`] as it is sent.
        #[derive(Clone, Debug, Serialize, Deserialize)]
        pub(crate) enum PeerQuery {$(
            $(#[serde(rename = $sent_as)])?
            $name $(($($unnamed_type),*))? $({$($named: $named_type),*})?,
        )*}

        $(
            $(#[$note])*
            pub(crate) struct $name {
                $($(pub(crate) $unnamed: $unnamed_type,)*)?
                $($(pub(crate) $named: $named_type,)*)?
                $($(pub(crate) $outer: $outer_type,)*)?
            }

            impl From<$name> for PeerRequest {
                fn from(
                    $name { $($($unnamed,)*)? $($($named,)*)? $($($outer,)*)? }: $name,
                ) -> Self {
                    let question = PeerQuery::$name $(($($unnamed),*))? $({$($named),*})?;
                    Self { $($($outer,)*)? ..Self::new(question) }
                }
            }

            $(impl Query for $name {
                type Reply = $reply;
                $(const TIMEOUT: Option<Duration> = Some($timeout);)?
            })?
        )*
    };
}

queries! {
    /// Asks for the node's entry in the node list.
    #[derive(Default)]
    Node [query: ListQuery] => [Value; 1];
    /// Runs a maintenance action on the node.
    RunAction as "NodeAction" (action: NodeAction) => [bool; 1], LONG_TIMEOUT;
    /// Asks for the node's memory by RabbitMQ's categories.
    Memory => [MemoryBreakdown; 1], LONG_TIMEOUT;
    /// Asks what the node's memory is used for.
    MemoryTree => [management_api::MemoryTree; 1], LONG_TIMEOUT;
    /// Asks for the node's disk usage.
    Disk (queues_max: usize) => [NodeDisk; 1], LONG_TIMEOUT;
    /// Asks for the state of the node's scrub, after starting one if `start` is set.
    Scrub { start: bool } => [Value; 1];
    /// Asks for the state of the node's logs in the replica groups.
    Groups => Vec<MemberLog>;
    /// Asks for the node's recent audit records.
    Audit => [Vec<AuditRecord>; 1];
    /// Asks for the lists of incidents that are newer than these, each given by its run and its version.
    Incidents (known: Vec<(u32, u64)>);
    /// Empties the cache of the authentication back ends.
    ClearAuthCache => [bool; 1];
    /// Asks the node that issued the ticket whether its user may do something.
    Permission (ticket: Ticket, request: AccessRequest<'static>) => [bool; 1], PERMISSION_TIMEOUT;

    /// Asks for the node's connections, of one user or of all.
    Connections [clients: ClientFilter, query: ListQuery] => Vec<Value>;
    /// Asks for the node's channels, of one user or of all.
    Channels [clients: ClientFilter, query: ListQuery] => Vec<Value>;
    /// Asks for the connection with this name. A node that does not have it sends no row.
    Connection (name: String) [query: ListQuery] => Vec<Value>;
    /// Asks for the channel with this name. A node that does not have it sends no row.
    Channel (name: String) [clients: ClientFilter, query: ListQuery] => Vec<Value>;
    /// Closes the connection with this name, if it is still open.
    Close { name: String, reason: String } => [(); 0];
    /// Asks for the node's part of the overview, with the clients of one user or of all.
    Summary as "ClientTotals" [clients: ClientFilter] => [NodeSummary; 1];
    /// Asks for a node's channels that match a name, of one user or of all.
    Publishers { name: String } [clients: ClientFilter];
    /// Asks what a node knows about the consumers of the selected queues.
    Consumers (filter: ConsumerFilter);
    /// Asks what a node has counted of the selected objects.
    Traffic (selection: TrafficSelection) [query: ListQuery];

    /// Asks what only one node knows about a queue. A node that does not know the queue sends no row.
    Queue (id: QueueId) [query: ListQuery];
    /// Asks which of the node's connections own these exclusive queues.
    QueueOwners (queues: Vec<QueueId>);
    /// Asks a queue's leader for its diagnosis.
    Why { vhost: String, queue: String } => [QueueWhy; 1];
    /// Runs an operation on the messages of a queue. The reply is an HTTP status and a body.
    Forward as "Errand" (operation: Box<QueueOperation>) [query: ListQuery] => (u16, String), FORWARD_TIMEOUT;
    /// Asks a node to scan queues. The reply covers the first of them, and at least one.
    Scan (request: Box<ScanRequest>);
    /// Asks for the store id and the number of messages of each transient delayed exchange.
    DelayedMessages => Vec<(u64, u64)>;
    /// Asks for the messages in the store of a delayed exchange that `query` selects.
    DelayedPage (store: QueueId) [query: ListQuery] => [Vec<QueuedMessage>; 1], LONG_TIMEOUT;
    /// Asks whether the oldest message expires, for those of these queues of which the node has messages.
    ExpiringQueues (queues: Vec<QueueId>) => Vec<(QueueId, bool)>;
    /// Asks for the queues for which the node's blocked publishers have parked messages.
    ParkedQueues => Vec<QueueId>;

    /// Asks for the node's problems that pass the filter.
    Problems (filter: ProblemFilter) => [management_api::Problems; 1];
    /// Asks for the queue id and the kind of each of the node's problems with a queue.
    QueueProblems => Vec<(u64, String)>;
    /// Asks for the status of the node's shovels and federation links.
    Links => Vec<LinkStatus>;
    /// Restarts the link if the node runs it.
    RestartLink (id: LinkId) => [(); 0];
}

/// One node's part of the overview. Field names are part of the format between nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeSummary {
    pub(crate) connections: usize,
    pub(crate) channels: usize,
    pub(crate) listeners: Vec<Listener>,
}

/// One member's log. Field names are part of the format between nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct MemberLog {
    pub(crate) group: u32,
    pub(crate) node: u64,
    pub(crate) last_index: u64,
    pub(crate) applied_index: u64,
    /// The members as this node knows them.
    pub(crate) members: Vec<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decodes<Q: Query>(reply: &str) -> bool {
        serde_json::from_str::<Q::Reply>(reply).is_ok()
    }

    #[test]
    fn the_replies_of_release_0_6_0_are_understood() {
        assert!(decodes::<Close>("[]"));
        assert!(decodes::<RunAction>("[true]"));
        assert!(decodes::<Forward>(r#"[200, "{}"]"#));
        assert!(decodes::<DelayedMessages>("[[7, 2]]"));
        assert!(decodes::<Summary>(
            r#"[{"connections": 1, "channels": 2, "listeners": []}]"#
        ));
        let log =
            r#"[{"group": 1, "node": 2, "last_index": 4, "applied_index": 3, "members": [2]}]"#;
        assert!(decodes::<Groups>(log));
    }

    #[test]
    fn questions_are_sent_as_release_0_6_0_sends_them() {
        fn sent(query: impl Query) -> String {
            serde_json::to_string(&query.into().question).expect("JSON")
        }
        assert_eq!(
            sent(Summary {
                clients: ClientFilter::default()
            }),
            r#""ClientTotals""#
        );
        assert_eq!(sent(Disk { queues_max: 3 }), r#"{"Disk":3}"#);
        assert_eq!(sent(Scrub { start: true }), r#"{"Scrub":{"start":true}}"#);
    }

    #[test]
    fn a_request_has_its_user_where_release_0_6_0_has_it() {
        let clients = ClientFilter::named("ann");
        let sent = serde_json::to_value(PeerRequest::from(Summary { clients })).expect("JSON");
        assert_eq!(sent["user"], "ann");
        let read: PeerRequest = serde_json::from_str(&sent.to_string()).expect("a request");
        assert_eq!(read.clients.user.as_deref(), Some("ann"));
    }

    #[test]
    fn a_request_names_its_connection_beside_the_question() {
        let request = PeerRequest::from(Channels {
            clients: ClientFilter::of_connection("c"),
            query: ListQuery::default(),
        });
        let sent = serde_json::to_value(request).expect("JSON");
        assert_eq!(sent["question"], "Channels");
        assert_eq!(sent["user"], Value::Null);
        let read: PeerRequest = serde_json::from_str(&sent.to_string()).expect("a request");
        let clients = serde_json::to_value(read.clients).expect("JSON");
        assert_eq!(clients["connection"], "c");
    }

    #[test]
    fn the_user_that_release_0_6_0_repeats_in_a_question_is_ignored() {
        let sent = r#"{"Publishers": {"name": "c", "user": "ann"}}"#;
        let read = serde_json::from_str(sent).expect("a question");
        assert!(matches!(read, PeerQuery::Publishers { name } if name == "c"));
    }

    #[test]
    fn a_reply_without_its_value_is_not_understood() {
        assert!(!decodes::<RunAction>("[]"));
        assert!(!decodes::<Forward>("[]"));
        assert!(!decodes::<Audit>("[]"));
    }
}
