//! The JSON types of the HTTP API, shared by the server and its clients.
//!
//! Field names and types match RabbitMQ's, because tools decode them strictly. SluiceMQ's additions
//! use new names. The crate does not depend on the broker. The feature `schema` adds JSON Schemas
//! for the OpenAPI document, and the feature `client` adds a blocking HTTP client.

mod access;
mod audit;
mod balance;
mod client;
mod cluster;
mod consequence;
mod conversion;
mod dead_letter;
pub mod definitions;
mod diagnostics;
mod disk;
mod error;
mod feature;
mod flow;
mod health;
mod hint;
#[cfg(feature = "client")]
mod http_client;
mod import;
mod incident;
mod links;
mod login_test;
mod memory_tree;
mod message;
mod move_messages;
mod operator_key;
mod page;
mod path;
mod plan;
mod policy;
mod problems;
mod queue_activity;
mod queue_changes;
mod rate;
mod reload;
mod replica_group;
mod risk;
pub mod risk_checks;
mod search;
mod stream;
pub mod text;
mod topology;
mod usage;
mod vhost;
mod work_queue;

pub use access::{Permission, TopicPermission, User, WhoAmI};
pub use audit::{AUDIT_INCOMPLETE, AuditRecord};
pub use balance::{MessageBalance, RemovalMeaning};
pub use client::{
    Channel, ChannelDetails, Connection, ConnectionDetails, Consumer, QueueRef, REASON_HEADER,
    UserConnection, WARNING_HEADER,
};
pub use cluster::{
    Application, AuthAttempts, ChurnRates, ClusterName, Context, ExchangeType, Listener, Memory,
    MemoryBreakdown, MemoryTotals, Node, ObjectTotals, Overview, QueueTotals,
    SampleRetentionPolicies,
};
pub use consequence::{ChangePreview, ConsentNeeded, Consequence};
pub use conversion::{
    Conversion, ConversionDifference, ConversionReport, ConvertedQueue, RefusedConversion,
};
pub use dead_letter::{
    DEFAULT_DEAD_LETTER_QUEUE, DeathGroup, DeathSummary, DeliveryAttempt, MessageDeath,
};
pub use diagnostics::{
    ConsumerLoad, EventShape, HoldReason, IgnoredSetting, OtherPolicy, PublisherWhy, QueueSetting,
    QueueSettings, QueueWhy, RouteAnswer, RouteQuestion, RoutedTo,
};
pub use disk::{Disk, DiskForecast, DiskPin, NodeDisk, QueueDisk, QueueDiskForecast};
pub use error::ErrorBody;
pub use feature::{DeprecatedFeature, FeatureFlag};
pub use flow::{AlarmLimits, ChannelHold, HeldBy, HeldChannel, QueueFlow};
pub use health::{Alarm, Health};
pub use hint::{SettingHint, SettingHints};
#[cfg(feature = "client")]
pub use http_client::{Answered, Client, ClientError, ClientOptions};
pub use import::{ImportItem, ImportReport};
pub use incident::{DeadLettersHeld, Incident, IncidentCount};
pub use links::{FederationLink, Remaining, SHOVEL_COMPONENT, Shovel, UPSTREAM_COMPONENT};
pub use login_test::{LOGIN_TEST_ROUTE, LoginReport, LoginStep, LoginTest, PermissionCheck};
pub use memory_tree::{MemoryPart, MemoryTree, QueueMemory};
pub use message::{GetRequest, GotMessage, MessageContent, PublishRequest, QueuedMessage, Routed};
pub use move_messages::{
    MessageSelector, MoveBatch, MoveReport, MoveSample, MoveTarget, MovedAddress,
};
pub use operator_key::{
    KEY_FILE_NAME, KEY_FILE_ROUTE, KeyFileLocation, OPERATOR, OPERATOR_KEY_HEADER, OperatorKey,
    new_secret, read_api_urls, read_operator_key,
};
pub use page::Page;
pub use path::{api_path, encoded};
pub use plan::{
    ChangedDefinition, ChangedValue, ImportPlan, OverriddenMatch, PlannedChange, PolicyNames,
    PolicyPlan,
};
pub use policy::{GlobalParameter, Limits, Parameter, Policy};
pub use problems::{Problem, ProblemObject, Problems};
pub use queue_activity::{QueuePublisher, WaitBucket, WaitTimes};
pub use queue_changes::{AdditivePolicy, EarlierDeclarations, RetryResult};
pub use rate::{MessageStats, Rate, Sample};
pub use reload::{AwaitedConsent, FilesStatus, ReloadStatus};
pub use replica_group::{GroupMember, ReplicaGroup};
pub use risk::{Diagnosis, Risk};
pub use search::{FoundMessage, FoundRemoval, SearchGap, SearchReport};
pub use stream::NamedOffset;
pub use topology::{Binding, Exchange, Queue, QueueCountsOnly, QueueFigures};
pub use usage::{NodeUsage, Usage, VhostUsage};
pub use vhost::{Vhost, VhostMetadata};
pub use work_queue::{
    DeduplicationCounts, DiscardReport, DiscardRequest, GroupTotals, MessageGroup,
};
