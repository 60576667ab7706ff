//! The kinds of problem. A new one needs a row here, a check, and its text in `diagnosis::problems`.

use super::{Condition, NodeCondition as N, QueueCondition as Q};

pub(super) enum Severity {
    Warning,
    Critical,
    /// `Condition::has_critical_figures` decides.
    ByFigures,
}

/// Who is shown a problem.
enum Audience {
    /// Every user who may see its object. A node's problems of these kinds affect every user, and
    /// health checks show them to every user too.
    Users,
    Monitors,
}

macro_rules! kinds {
    ($($(#[$note:meta])* $kind:ident = $name:literal, $severity:ident, $audience:ident: $condition:pat,)*) => {
        /// The kind of a problem. Causes come before their likely effects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) enum Kind {
            $($(#[$note])* $kind,)*
        }

        impl Kind {
            pub(crate) const ALL: &[Self] = &[$(Self::$kind),*];

            /// Returns the name used in the API, in metrics and between nodes.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            pub(super) fn severity(self) -> Severity {
                match self {
                    $(Self::$kind => Severity::$severity,)*
                }
            }

            fn audience(self) -> Audience {
                match self {
                    $(Self::$kind => Audience::$audience,)*
                }
            }
        }

        impl Condition {
            pub(crate) fn kind(&self) -> Kind {
                use Condition::*;
                match self {
                    $($condition => Kind::$kind,)*
                }
            }
        }
    };
}

kinds! {
    NodeUnreachable = "node-unreachable", Critical, Users: Node(_, N::Unreachable),
    NoMajority = "no-majority", Critical, Users: Group { .. },
    ReplicaDiffers = "replica-differs", ByFigures, Monitors: Node(_, N::ReplicaDiffers(_)),
    ClusterTooSmall = "cluster-too-small", ByFigures, Users: Node(_, N::ClusterTooSmall(..)),
    ResizeBlocked = "resize-blocked", Warning, Users: Node(_, N::ResizeBlocked(_)),
    ObjectMemory = "object-memory", ByFigures, Users: ObjectMemory(_),
    MemoryAlarm = "memory-alarm", Critical, Users: Node(_, N::MemoryAlarm(_)),
    DiskAlarm = "disk-alarm", Critical, Users: Node(_, N::DiskAlarm(_)),
    DiskFilling = "disk-filling", Warning, Monitors: Node(_, N::DiskFilling(_)),
    FilesDamaged = "files-damaged", Critical, Monitors: Node(_, N::FilesDamaged(..)),
    SnapshotDeclined = "snapshot-declined", Critical, Monitors: Node(_, N::SnapshotDeclined(..)),
    StoreLimit = "store-limit", Critical, Users: Node(_, N::StoreLimit(_)),
    TempLimit = "temp-limit", Critical, Users: Node(_, N::TempLimit(_)),
    VhostDiskLimit = "vhost-disk-limit", Critical, Users: VhostDiskLimit(..),
    AuthBackendFailing = "auth-backend-failing", Critical, Monitors: Node(_, N::AuthBackendFailing(_)),
    CertificateExpiring = "certificate-expiring", ByFigures, Monitors: Node(_, N::CertificateExpiring { .. }),
    ReloadFailed = "reload-failed", Warning, Monitors: Node(_, N::ReloadFailed { .. }),
    FilesSuperseded = "files-superseded", Warning, Monitors: Node(_, N::FilesSuperseded(_)),
    FilesAwaitConsent = "files-await-consent", Warning, Monitors: Node(_, N::FilesAwaitConsent(..)),
    FilesDrift = "files-drift", Warning, Monitors: Node(_, N::FilesDrift(_)),
    SettingsDiffer = "settings-differ", Warning, Monitors: Node(_, N::SettingsDiffer(_)),
    ZoneMajority = "zone-majority", Warning, Monitors: Zones(_),
    RestartNeeded = "restart-needed", Warning, Monitors: Node(_, N::RestartNeeded(_)),
    UnknownChartValues = "unknown-chart-values", Warning, Monitors: Node(_, N::UnknownChartValues(_)),
    DiskSaturated = "disk-saturated", Warning, Users: Node(_, N::DiskSaturated(_)),
    NodeSlow = "node-slow", Warning, Monitors: Node(_, N::Slow(_)),
    ClockDiffers = "clock-differs", Warning, Monitors: Node(_, N::ClockDiffers(_)),
    NodeDrained = "node-drained", Warning, Monitors: Node(_, N::Drained),
    InFlightMemory = "in-flight-memory", Critical, Users: Node(_, N::InFlightMemory(_)),
    LinkDown = "link-down", ByFigures, Monitors: Link(_),
    PublishersRefused = "publishers-refused", Critical, Users: Queue(_, Q::PublishersRefused { .. }),
    PublishersBlocked = "publishers-blocked", ByFigures, Users: Queue(_, Q::PublishersBlocked { .. }),
    ConsumerStuck = "consumer-stuck", ByFigures, Users: Queue(_, Q::ConsumerStuck { .. }),
    UnackedWithoutConsumer = "unacked-without-consumer", Warning, Users: Queue(_, Q::UnackedWithoutConsumer { .. }),
    DeadLettersHeld = "dead-letters-held", Critical, Users: Queue(_, Q::DeadLettersHeld { .. }),
    DeliveriesFailing = "deliveries-failing", Critical, Users: Queue(_, Q::DeliveriesFailing { .. }),
    PoisonLoop = "poison-loop", Critical, Users: Queue(_, Q::PoisonLoop { .. }),
    DeliveryLimitExceeded = "delivery-limit-exceeded", Warning, Users: Queue(_, Q::DeliveryLimitExceeded { .. }),
    MessagesDropped = "messages-dropped", ByFigures, Users: Drops(_),
    /// Is only a warning, because the publishers may intend it.
    PublishesUnroutable = "publishes-unroutable", Warning, Users: Unroutable(..),
    DeclarationRefused = "declaration-refused", Warning, Users: Queue(_, Q::DeclarationRefused(_)),
    OverrideOverdue = "override-overdue", Warning, Users: Queue(_, Q::OverrideOverdue { .. }),
    DeadLettersWaiting = "dead-letters-waiting", Warning, Users: Queue(_, Q::DeadLettersWaiting { .. }),
    QueueGrowing = "queue-growing", Warning, Users: Queue(_, Q::Growing { .. }),
    MaxWaitExceeded = "max-wait-exceeded", Warning, Users: Queue(_, Q::MaxWaitExceeded { .. }),
    DiskPinned = "disk-pinned", Warning, Users: Queue(_, Q::DiskPinned { .. }),
    /// Comes last, because all queues of a group have it at once and would hide the others.
    TooFewReplicas = "too-few-replicas", Warning, Users: Queue(_, Q::TooFewReplicas { .. }),
}

impl Kind {
    /// Returns `None` for a kind that only a later release knows.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    pub(crate) fn needs_monitor(self) -> bool {
        matches!(self.audience(), Audience::Monitors)
    }
}
