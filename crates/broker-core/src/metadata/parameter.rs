//! Stores runtime parameters and global parameters. Their values are not interpreted here.

use super::event::MetadataEvent;
use super::record::{Parameter, ParameterAuthor, PauseCause};
use super::size_limits::PARAMETERS_MAX;
use super::{Metadata, check_capacity, check_name_length};
use crate::names::{NAME_BYTES_MAX, UserName, VhostName};
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};

/// The components that may have parameters. Policies, operator policies and limits have their own
/// changes.
const COMPONENTS: [&str; 3] = ["federation-upstream", "federation-upstream-set", "shovel"];

impl Metadata {
    /// The global parameter that holds the cluster name.
    pub const CLUSTER_NAME: &str = "cluster_name";

    /// The global parameter that holds the hash of the definitions files last imported at a start.
    // rabbitmq: definitions, skip_if_unchanged
    pub const DEFINITIONS_HASH: &str = "imported_definition_hash_value";

    /// The global parameter that names the first user while it is being created.
    pub const UNFINISHED_FIRST_USER: &str = "sluicemq_unfinished_first_user";

    /// The start of the global parameters that hold the positions of shovels in remote streams.
    pub const SHOVEL_POSITION_PREFIX: &str = "sluicemq_shovel_position.";

    /// Returns a runtime parameter.
    pub fn parameter(&self, component: &str, vhost: &VhostName, name: &str) -> Option<&Parameter> {
        let parameters = &self.vhosts.get(vhost)?.parameters;
        parameters.get(&(Box::from(component), Box::from(name)))
    }

    /// Returns the cluster-wide parameters, ordered by name.
    pub fn global_parameters(&self) -> impl Iterator<Item = (&str, &PolicyValue)> {
        self.global_parameters
            .iter()
            .map(|(name, value)| (&**name, value))
    }

    /// Returns the cluster name that is stored in the metadata, if it is a valid name.
    pub fn cluster_name(&self) -> Option<&str> {
        self.cluster_name_parameter(NAME_BYTES_MAX)
    }

    /// Returns the name that the cluster goes by: the global parameter, or else the name that its
    /// nodes have recorded. With `None`, a node uses its configured name.
    pub fn effective_cluster_name(&self) -> Option<&str> {
        self.effective_cluster_name_within(usize::MAX)
    }

    /// Like [`Self::effective_cluster_name`], but ignores a parameter longer than `bytes_max`.
    pub fn effective_cluster_name_within(&self, bytes_max: usize) -> Option<&str> {
        let parameter = self.cluster_name_parameter(bytes_max);
        parameter.or(self.membership().cluster_name())
    }

    fn cluster_name_parameter(&self, bytes_max: usize) -> Option<&str> {
        let name = self.global_parameters.get(Self::CLUSTER_NAME)?.as_text()?;
        (name.len() <= bytes_max).then_some(name)
    }

    pub(super) fn check_set_parameter(
        &self,
        component: &str,
        vhost: &VhostName,
        name: &str,
    ) -> Result<()> {
        let found = self.vhost(vhost)?;
        if !COMPONENTS.contains(&component) {
            return Err(Refusal::ParameterComponentNotFound {
                component: component.into(),
            });
        }
        check_name_length("parameter", name)?;
        match self.parameter(component, vhost, name) {
            Some(_) => Ok(()),
            None => check_capacity("parameter", found.parameters.len(), PARAMETERS_MAX),
        }
    }

    /// Stores a parameter. It keeps the pause and the release of the one that it replaces.
    pub(super) fn set_parameter(
        &mut self,
        mut parameter: Parameter,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let (component, name) = (parameter.component.clone(), parameter.name.clone());
        let vhost = parameter.vhost.clone();
        self.check_set_parameter(&component, &vhost, &name)?;
        if let Some(before) = self.parameter(&component, &vhost, &name) {
            parameter.paused |= before.paused;
            parameter.pause_cause = before.pause_cause;
            parameter.is_of_release_0_2_0 = before.is_of_release_0_2_0;
        }
        let key = (component.clone(), name.clone());
        let created = self
            .vhost_mut(&vhost)?
            .parameters
            .insert(key, parameter)
            .is_none();
        events.push(MetadataEvent::ParameterSet {
            component,
            vhost,
            name,
            created,
        });
        Ok(())
    }

    /// Hides from a new user the passwords that a deleted user of that name has typed.
    pub(super) fn hide_passwords_from(&mut self, user: &UserName) {
        if self.predates_hidden_passwords() {
            return;
        }
        let author = ParameterAuthor::User(user.clone());
        let vhosts = self.vhosts.values_mut();
        for link in vhosts.flat_map(|vhost| vhost.parameters.values_mut()) {
            link.hides_passwords |= link.author == author;
        }
    }

    pub(super) fn set_parameter_paused(
        &mut self,
        component: &str,
        vhost: &VhostName,
        name: &str,
        paused: bool,
        cause: Option<PauseCause>,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let key = (Box::from(component), Box::from(name));
        if let Some(parameter) = self.vhost_mut(vhost)?.parameters.get_mut(&key) {
            parameter.paused = paused;
            parameter.pause_cause = cause;
            events.push(MetadataEvent::ParameterSet {
                component: key.0,
                vhost: vhost.clone(),
                name: key.1,
                created: false,
            });
        }
        Ok(())
    }

    pub(super) fn clear_parameter(
        &mut self,
        component: &str,
        vhost: &VhostName,
        name: &str,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let parameters = &mut self.vhost_mut(vhost)?.parameters;
        if parameters
            .remove(&(Box::from(component), Box::from(name)))
            .is_some()
        {
            events.push(MetadataEvent::ParameterCleared {
                component: component.into(),
                vhost: vhost.clone(),
                name: name.into(),
            });
        }
        Ok(())
    }

    pub(super) fn check_set_global_parameter(&self, name: &str) -> Result<()> {
        check_name_length("parameter", name)?;
        if self.global_parameters.contains_key(name) {
            Ok(())
        } else {
            check_capacity("parameter", self.global_parameters.len(), PARAMETERS_MAX)
        }
    }

    pub(super) fn set_global_parameter(
        &mut self,
        name: &str,
        value: &PolicyValue,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_set_global_parameter(name)?;
        let created = self
            .global_parameters
            .insert(name.into(), value.clone())
            .is_none();
        events.push(MetadataEvent::GlobalParameterSet {
            name: name.into(),
            created,
        });
        Ok(())
    }

    pub(super) fn clear_global_parameter(&mut self, name: &str, events: &mut Vec<MetadataEvent>) {
        if self.global_parameters.remove(name).is_some() {
            events.push(MetadataEvent::GlobalParameterCleared { name: name.into() });
        }
    }
}
