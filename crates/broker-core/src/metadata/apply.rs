//! The entry points for metadata changes. They dispatch each change to the functions that validate
//! and apply it.

use super::event::MetadataEvent;
use super::queue::QueueLimits;
use super::reconfigure::ChangedPolicies;
use super::{
    ClusterDefaults, DefaultQueueSettings, Metadata, MetadataChange, MetadataOutcome, Parameter,
    UserRecord, binding, exchange, keep_last_reconfigurations, limits, thin_reconfigurations,
};
use crate::names::UserName;
use crate::refusal::Result;

impl Metadata {
    /// Applies a change and returns its events.
    ///
    /// # Errors
    /// Any refusal. The metadata is then unchanged.
    pub fn apply(&mut self, change: &MetadataChange) -> Result<MetadataOutcome> {
        self.apply_as(change, None)
    }

    /// Applies a change that `author` requested. A new exchange records its author.
    ///
    /// # Errors
    /// Those of [`Metadata::apply`].
    pub fn apply_as(
        &mut self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome> {
        if !change.is_compound() {
            return self.apply_in_place(change, author);
        }
        let (after, outcome) = self.apply_to_copy(change, author)?;
        *self = after;
        Ok(outcome)
    }

    /// Like [`Metadata::apply_as`], but returns the result and leaves this value to its readers. The copy
    /// is too slow for the usual requests of clients.
    ///
    /// # Errors
    /// Those of [`Metadata::apply`].
    pub fn apply_to_copy(
        &self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<(Self, MetadataOutcome)> {
        let mut after = self.clone();
        let outcome = after.apply_in_place(change, author)?;
        Ok((after, outcome))
    }

    /// A compound change that is refused leaves its earlier parts applied.
    fn apply_in_place(
        &mut self,
        change: &MetadataChange,
        author: Option<&UserName>,
    ) -> Result<MetadataOutcome> {
        let mut events = Vec::new();
        self.dispatch_change(change, author, &mut events)?;
        self.end_conversions_of_deleted(&mut events);
        self.forget_file_objects(&events);
        if !events.is_empty() {
            self.version += 1;
        }
        Ok(MetadataOutcome { events })
    }

    /// Returns whether `apply` would accept the change, without modifying anything.
    ///
    /// # Errors
    /// Those of `apply`.
    pub fn check(&self, change: &MetadataChange) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::PutVhost { vhost, record } => self.check_put_vhost(vhost, record),
            C::DeleteVhost { vhost } => self.check_delete_vhost(vhost),
            C::ProtectVhost { vhost, .. } | C::TraceVhost { vhost, .. } => {
                self.vhost(vhost).map(|_| ())
            }
            C::SetVhostDefaults { vhost, definition } => {
                self.parse_vhost_defaults(vhost, definition).map(|_| ())
            }
            C::SetVhostLimits { vhost, limits } => self
                .vhost(vhost)
                .and_then(|_| limits::parse_vhost_limits(limits))
                .map(|_| ()),
            C::SetVhostLimit { vhost, name, value } => self
                .vhost(vhost)
                .and_then(|_| limits::parse_vhost_limit(name, value))
                .map(|_| ()),
            C::ClearVhostLimit { vhost, .. } => self.vhost(vhost).map(|_| ()),
            C::PutUser { user, .. } => self.check_put_user(user),
            C::DeleteUser { .. } => Ok(()),
            C::SetPassword { user, .. }
            | C::SetUserTags { user, .. }
            | C::ClearUserLimit { user, .. } => self.check_user(user),
            C::SetUserLimits { user, limits } => self
                .check_user(user)
                .and_then(|()| limits::parse_user_limits(limits))
                .map(|_| ()),
            C::SetUserLimit { user, name, value } => self
                .check_user(user)
                .and_then(|()| limits::parse_user_limit(name, value))
                .map(|_| ()),
            C::SetPermission {
                user,
                vhost,
                configure,
                write,
                read,
            } => self
                .parse_permission(user, vhost, configure, write, read)
                .map(|_| ()),
            C::SetTopicPermission {
                user,
                vhost,
                write,
                read,
                ..
            } => self
                .parse_topic_permission(user, vhost, write, read)
                .map(|_| ()),
            C::ClearPermission { user, vhost } | C::ClearTopicPermission { user, vhost, .. } => {
                self.check_user_and_vhost(user, vhost)
            }
            C::SetPolicy {
                vhost,
                scope,
                policy,
            } => self.parse_policy(vhost, *scope, policy).map(|_| ()),
            C::DeletePolicy { vhost, scope, name } => self.check_delete_policy(vhost, *scope, name),
            C::ReplaceFilePolicies { policies, defaults } => {
                self.check_file_policies(policies, defaults)
            }
            C::ConvertQueues { step } => self.check_conversion_step(step),
            C::ApplyFiles(_) | C::Import { .. } => self.apply_to_copy(change, None).map(drop),
            C::SetParameter {
                component,
                vhost,
                name,
                ..
            } => self.check_set_parameter(component, vhost, name),
            C::SetParameterPaused { vhost, .. } | C::ClearParameter { vhost, .. } => {
                self.vhost(vhost).map(|_| ())
            }
            C::SetGlobalParameter { name, .. } => self.check_set_global_parameter(name),
            C::ClearGlobalParameter { .. } => Ok(()),
            C::DeclareExchange {
                vhost,
                exchange,
                exchange_type,
                durable,
                auto_delete,
                internal,
                arguments,
            } => {
                let wanted = exchange::ExchangeDeclaration {
                    exchange,
                    exchange_type,
                    durable: *durable,
                    auto_delete: *auto_delete,
                    internal: *internal,
                    arguments,
                };
                self.check_declare_exchange(vhost, &wanted).map(|_| ())
            }
            C::CreateEventExchange { vhost } => self.vhost(vhost).map(|_| ()),
            C::DeleteExchange {
                vhost,
                exchange,
                if_unused,
            } => self
                .check_delete_exchange(vhost, exchange, *if_unused)
                .map(|_| ()),
            C::CreateDefaultDeadLetterQueue(wanted) => self.vhost(&wanted.vhost).map(|_| ()),
            C::DeclareQueue(declaration) | C::ImportQueue { declaration, .. } => self
                .check_declare_queue(declaration, QueueLimits::of(change))
                .map(drop),
            C::SetNamedQueuePaused { vhost, queue, .. } => {
                self.queue_to_pause(vhost, queue).map(drop)
            }
            C::DeleteQueue(deletion) => self.check_delete_queue(deletion).map(|_| ()),
            C::SetQueueArguments {
                vhost,
                queue,
                arguments,
            } => self.with_arguments(vhost, queue, arguments).map(drop),
            C::SetEarlierArguments { vhost, queue, sets } => {
                self.with_earlier_arguments(vhost, queue, sets).map(drop)
            }
            C::RemoveQueue { .. }
            | C::EndPolicy { .. }
            | C::RemoveUnusedQueue { .. }
            | C::SetQueuePaused { .. }
            | C::EndPause { .. }
            | C::EndConnection { .. }
            | C::ChangeEpochs { .. }
            | C::SealQueues { .. }
            | C::DropTransient { .. } => Ok(()),
            C::Bind {
                vhost,
                source,
                destination,
                key,
                arguments,
                connection,
            } => {
                let wanted = binding::BindingRequest::new(source, destination, key, arguments);
                self.check_bind(vhost, wanted, *connection).map(|_| ())
            }
            C::Unbind {
                vhost,
                source,
                destination,
                key,
                arguments,
                connection,
            } => {
                let wanted = binding::BindingRequest::new(source, destination, key, arguments);
                self.check_unbind(vhost, wanted, *connection).map(|_| ())
            }
            C::JoinNode { node, recall, .. } => self.check_join(*node, *recall),
            C::ForgetNode { .. }
            | C::AssignClusterId { .. }
            | C::NameCluster { .. }
            | C::AssignHome { .. }
            | C::SetMember { .. }
            | C::ChangeGroups { .. }
            | C::RecoverGroups { .. }
            | C::SetDefaults { .. }
            | C::EnableFeature { .. }
            | C::RecordEnlargement { .. }
            | C::LocateNode { .. }
            | C::Resize { .. }
            | C::UpgradeRules => Ok(()),
        }
    }

    /// Applies the parts of a compound change. Queues learn only of their final settings.
    pub(super) fn apply_parts(
        &mut self,
        parts: &[MetadataChange],
        author: Option<&UserName>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let mut kept = 0;
        for part in parts {
            self.dispatch_change(part, author, events)?;
            thin_reconfigurations(events, &mut kept);
        }
        keep_last_reconfigurations(events);
        Ok(())
    }

    /// Passes a change to the function for its subject.
    fn dispatch_change(
        &mut self,
        change: &MetadataChange,
        author: Option<&UserName>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::PutVhost { .. }
            | C::DeleteVhost { .. }
            | C::ProtectVhost { .. }
            | C::TraceVhost { .. }
            | C::SetVhostDefaults { .. }
            | C::SetVhostLimits { .. }
            | C::SetVhostLimit { .. }
            | C::ClearVhostLimit { .. } => self.apply_vhost_change(change, events),
            C::PutUser { .. }
            | C::DeleteUser { .. }
            | C::SetPassword { .. }
            | C::SetUserTags { .. }
            | C::SetUserLimits { .. }
            | C::SetUserLimit { .. }
            | C::ClearUserLimit { .. }
            | C::SetPermission { .. }
            | C::ClearPermission { .. }
            | C::SetTopicPermission { .. }
            | C::ClearTopicPermission { .. } => self.apply_user_change(change, events),
            C::SetPolicy { .. }
            | C::DeletePolicy { .. }
            | C::EndPolicy { .. }
            | C::ReplaceFilePolicies { .. }
            | C::SetParameter { .. }
            | C::SetParameterPaused { .. }
            | C::ClearParameter { .. }
            | C::SetGlobalParameter { .. }
            | C::ClearGlobalParameter { .. } => self.apply_policy_change(change, events),
            C::ApplyFiles(files) => self.apply_files(files, events),
            C::Import { changes, author } => self.apply_parts(changes, author.as_ref(), events),
            C::ConvertQueues { step } => self.apply_conversion_step(step, events),
            C::DeclareExchange { .. }
            | C::CreateEventExchange { .. }
            | C::DeleteExchange { .. }
            | C::DeclareQueue(_)
            | C::ImportQueue { .. }
            | C::SetNamedQueuePaused { .. }
            | C::CreateDefaultDeadLetterQueue(_)
            | C::DeleteQueue(_)
            | C::RemoveQueue { .. }
            | C::SetQueuePaused { .. }
            | C::EndPause { .. }
            | C::SetQueueArguments { .. }
            | C::SetEarlierArguments { .. }
            | C::EndConnection { .. }
            | C::RemoveUnusedQueue { .. }
            | C::ChangeEpochs { .. }
            | C::SealQueues { .. }
            | C::DropTransient { .. }
            | C::Bind { .. }
            | C::Unbind { .. } => self.apply_topology_change(change, author, events),
            C::JoinNode { .. }
            | C::AssignClusterId { .. }
            | C::NameCluster { .. }
            | C::AssignHome { .. }
            | C::ForgetNode { .. }
            | C::SetMember { .. }
            | C::ChangeGroups { .. }
            | C::RecoverGroups { .. }
            | C::SetDefaults { .. }
            | C::EnableFeature { .. }
            | C::RecordEnlargement { .. }
            | C::LocateNode { .. }
            | C::Resize { .. }
            | C::UpgradeRules => self.apply_cluster_change(change, events),
        }
    }

    /// Applies a change to a virtual host, its defaults or its limits.
    fn apply_vhost_change(
        &mut self,
        change: &MetadataChange,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::PutVhost { vhost, record } => self.put_vhost(vhost, record, events),
            C::DeleteVhost { vhost } => self.delete_vhost(vhost, events),
            C::ProtectVhost { vhost, protected } => self.protect_vhost(vhost, *protected, events),
            C::TraceVhost { vhost, tracing } => self.trace_vhost(vhost, *tracing, events),
            C::SetVhostDefaults { vhost, definition } => {
                self.set_vhost_defaults(vhost, definition, events)
            }
            C::SetVhostLimits { vhost, limits } => self.set_vhost_limits(vhost, limits, events),
            C::SetVhostLimit { vhost, name, value } => {
                self.set_vhost_limit(vhost, name, value, events)
            }
            C::ClearVhostLimit { vhost, name } => self.clear_vhost_limit(vhost, name, events),
            _ => unreachable!("the caller passes only vhost changes"),
        }
    }

    /// Applies a change to a user, or to a user's limits or permissions.
    fn apply_user_change(
        &mut self,
        change: &MetadataChange,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::PutUser {
                user,
                password_hash,
                hashing_algorithm,
                tags,
            } => {
                let record = UserRecord {
                    password_hash: password_hash.clone(),
                    hashing_algorithm: hashing_algorithm.clone(),
                    tags: tags.clone(),
                };
                self.put_user(user, record, events)
            }
            C::DeleteUser { user } => {
                self.delete_user(user, events);
                Ok(())
            }
            C::SetPassword {
                user,
                password_hash,
                hashing_algorithm,
            } => self.set_password(user, password_hash, hashing_algorithm, events),
            C::SetUserTags { user, tags } => self.set_user_tags(user, tags, events),
            C::SetUserLimits { user, limits } => self.set_user_limits(user, limits, events),
            C::SetUserLimit { user, name, value } => self.set_user_limit(user, name, value, events),
            C::ClearUserLimit { user, name } => self.clear_user_limit(user, name, events),
            C::SetPermission {
                user,
                vhost,
                configure,
                write,
                read,
            } => {
                let record = self.parse_permission(user, vhost, configure, write, read)?;
                self.set_permission(user, vhost, record, events);
                Ok(())
            }
            C::ClearPermission { user, vhost } => self.clear_permission(user, vhost, events),
            C::SetTopicPermission {
                user,
                vhost,
                exchange,
                write,
                read,
            } => {
                let record = self.parse_topic_permission(user, vhost, write, read)?;
                self.set_topic_permission(user, vhost, exchange, record, events);
                Ok(())
            }
            C::ClearTopicPermission {
                user,
                vhost,
                exchange,
            } => self.clear_topic_permission(user, vhost, exchange.as_ref(), events),
            _ => unreachable!("the caller passes only user changes"),
        }
    }

    /// Applies a change to policies or runtime parameters.
    fn apply_policy_change(
        &mut self,
        change: &MetadataChange,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::SetPolicy {
                vhost,
                scope,
                policy,
            } => {
                let policy = self.parse_policy(vhost, *scope, policy)?;
                self.set_policy(vhost, *scope, policy, events)
            }
            C::DeletePolicy { vhost, scope, name } => {
                self.delete_policy(vhost, *scope, name, events)
            }
            C::EndPolicy {
                vhost,
                name,
                until_ms,
            } => self.end_policy(vhost, name, *until_ms, events),
            C::ReplaceFilePolicies { policies, defaults } => {
                self.replace_file_policies(policies, defaults, events)
            }
            C::SetParameter {
                component,
                vhost,
                name,
                value,
                author,
                hides_passwords,
                pauses,
            } => {
                let parameter = Parameter {
                    component: component.clone(),
                    vhost: vhost.clone(),
                    name: name.clone(),
                    value: value.clone(),
                    author: author.clone(),
                    hides_passwords: *hides_passwords,
                    paused: *pauses,
                    pause_cause: None,
                    is_of_release_0_2_0: false,
                };
                self.set_parameter(parameter, events)
            }
            C::SetParameterPaused {
                component,
                vhost,
                name,
                paused,
                cause,
            } => self.set_parameter_paused(component, vhost, name, *paused, *cause, events),
            C::ClearParameter {
                component,
                vhost,
                name,
            } => self.clear_parameter(component, vhost, name, events),
            C::SetGlobalParameter { name, value } => self.set_global_parameter(name, value, events),
            C::ClearGlobalParameter { name } => {
                self.clear_global_parameter(name, events);
                Ok(())
            }
            _ => unreachable!("the caller passes only policy changes"),
        }
    }

    /// Applies a change to exchanges, queues or bindings.
    fn apply_topology_change(
        &mut self,
        change: &MetadataChange,
        author: Option<&UserName>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::DeclareExchange {
                vhost,
                exchange,
                exchange_type,
                durable,
                auto_delete,
                internal,
                arguments,
            } => {
                let wanted = exchange::ExchangeDeclaration {
                    exchange,
                    exchange_type,
                    durable: *durable,
                    auto_delete: *auto_delete,
                    internal: *internal,
                    arguments,
                };
                self.declare_exchange(vhost, &wanted, author, events)?;
                self.epochs.on_exchange_declared(vhost, exchange);
                Ok(())
            }
            C::CreateEventExchange { vhost } => self.create_event_exchange(vhost, events),
            C::DeleteExchange {
                vhost,
                exchange,
                if_unused,
            } => self.delete_exchange(vhost, exchange, *if_unused, events),
            C::CreateDefaultDeadLetterQueue(wanted) => {
                self.create_default_dead_letter_queue(wanted, events)
            }
            C::DeclareQueue(declaration) | C::ImportQueue { declaration, .. } => {
                self.declare_queue(declaration, QueueLimits::of(change), events)
            }
            C::DeleteQueue(deletion) => self.delete_queue(deletion, events),
            C::RemoveQueue { queue, why } => {
                self.remove_queue(*queue, *why, events);
                Ok(())
            }
            C::SetQueuePaused {
                queue,
                paused,
                until_ms,
            } => {
                self.set_queue_paused(*queue, *paused, *until_ms, events);
                Ok(())
            }
            C::SetNamedQueuePaused {
                vhost,
                queue,
                paused,
                until_ms,
            } => {
                if let Some(id) = self.queue_to_pause(vhost, queue)? {
                    self.set_queue_paused(id, *paused, *until_ms, events);
                }
                Ok(())
            }
            C::EndPause { queue, until_ms } => {
                self.end_pause(*queue, *until_ms, events);
                Ok(())
            }
            C::SetQueueArguments {
                vhost,
                queue,
                arguments,
            } => {
                self.replace_arguments(self.with_arguments(vhost, queue, arguments)?, events);
                Ok(())
            }
            C::SetEarlierArguments { vhost, queue, sets } => {
                self.replace_arguments(self.with_earlier_arguments(vhost, queue, sets)?, events);
                Ok(())
            }
            C::EndConnection { connection } => {
                self.end_connection(*connection, events);
                Ok(())
            }
            C::DropTransient { node } => {
                self.drop_transient(*node, super::QueueDeleteReason::Restarted, events);
                self.on_node_started(*node);
                Ok(())
            }
            C::ChangeEpochs { step } => {
                self.change_epochs(*step, events);
                Ok(())
            }
            C::SealQueues { queues, round } => {
                self.seal_queues(queues, *round);
                Ok(())
            }
            C::RemoveUnusedQueue { queue, why, round } => {
                if *round == self.deletion_round() {
                    self.remove_queue(*queue, *why, events);
                }
                Ok(())
            }
            C::Bind {
                vhost,
                source,
                destination,
                key,
                arguments,
                connection,
            } => {
                let wanted = binding::BindingRequest::new(source, destination, key, arguments);
                self.bind(vhost, wanted, *connection, events)
            }
            C::Unbind {
                vhost,
                source,
                destination,
                key,
                arguments,
                connection,
            } => {
                let wanted = binding::BindingRequest::new(source, destination, key, arguments);
                self.unbind(vhost, wanted, *connection, events)
            }
            _ => unreachable!("the caller passes only topology changes"),
        }
    }

    /// Applies a change to the nodes of the cluster or its defaults.
    fn apply_cluster_change(
        &mut self,
        change: &MetadataChange,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        use MetadataChange as C;
        match change {
            C::JoinNode {
                node,
                address,
                recall,
            } => self.join_node(*node, address, *recall, events),
            C::AssignClusterId { id } => {
                self.assign_cluster_id(id, events);
                Ok(())
            }
            C::NameCluster {
                name,
                is_configured,
            } => {
                self.membership.set_cluster_name(name, *is_configured);
                Ok(())
            }
            C::RecordEnlargement { group, original } => {
                self.record_enlargement(*group, original.as_deref());
                Ok(())
            }
            C::LocateNode { node, location } => {
                self.locate_node(*node, location);
                Ok(())
            }
            C::AssignHome { node } => {
                self.assign_home(*node, events);
                Ok(())
            }
            C::ForgetNode { node } => {
                self.forget_node(*node, events);
                Ok(())
            }
            C::SetMember {
                group,
                node,
                is_wanted,
            } => {
                self.membership.set_member(*group, *node, *is_wanted);
                Ok(())
            }
            C::Resize { revision, step } => self.take_resize_step(*revision, step, events),
            C::RecoverGroups { step } => {
                self.recover_groups(step, events);
                Ok(())
            }
            C::ChangeGroups { step } => {
                self.change_groups(step);
                Ok(())
            }
            C::SetDefaults { defaults } => {
                self.set_defaults(*defaults, events);
                Ok(())
            }
            C::EnableFeature { feature } => {
                self.enable_feature(*feature, events);
                Ok(())
            }
            C::UpgradeRules => {
                self.upgrade_rules(events);
                Ok(())
            }
            _ => unreachable!("the caller passes only cluster changes"),
        }
    }

    fn set_defaults(&mut self, defaults: ClusterDefaults, events: &mut Vec<MetadataEvent>) {
        if self.defaults == defaults {
            return;
        }
        self.defaults = defaults;
        self.default_settings = DefaultQueueSettings::of(&defaults, &self.features);
        events.push(MetadataEvent::DefaultsChanged);
        self.reconfigure_all(|_| ChangedPolicies::defaults(), events);
    }
}
