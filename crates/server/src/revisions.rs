//! Keeps a node's files from rolling its cluster back.
//!
//! For each [`FileSet`], global parameters hold the revisions that the cluster has applied, and the one
//! that each node has. `rule` decides from them. A revision is recorded before it is applied, so a node
//! that crashes in between applies it at its next start. A standalone node records nothing.

mod rule;

use std::collections::BTreeMap;

use broker::{Broker, FILE_REVISIONS_PREFIX};
use broker_core::metadata::SetName;
use broker_core::policy_value::PolicyValue;
use broker_core::{Metadata, MetadataChange, Refusal};
use serde::Serialize;

pub(crate) use self::rule::{Contents, Revision};
use self::rule::{History, NodeRevision, Occasion};
use crate::migrate;

/// Local files that change the state of the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileSet {
    Policies,
    /// Shovels and federation upstreams.
    Links,
    Definitions,
    /// The settings that have one value for the cluster.
    Defaults,
}

impl FileSet {
    fn name(self) -> &'static str {
        match self {
            Self::Policies => "policies",
            Self::Links => "links",
            Self::Definitions => "definitions",
            Self::Defaults => "defaults",
        }
    }
}

/// The revisions of this node's files.
pub(crate) struct FileRevisions {
    broker: Broker,
    /// Each named set of policy files has revisions of its own.
    set_name: Option<SetName>,
    /// What this run has read of each set. `None` stands for no files.
    own: BTreeMap<FileSet, Option<Revision>>,
    /// The last id that an operator has accepted; see [`FileRevisions::accept_id`].
    accepted: Option<String>,
}

impl FileRevisions {
    pub(crate) fn new(broker: Broker) -> Self {
        Self::of_policy_set(broker, None)
    }

    pub(crate) fn of_policy_set(broker: Broker, set_name: Option<SetName>) -> Self {
        Self {
            broker,
            set_name,
            own: BTreeMap::new(),
            accepted: None,
        }
    }

    fn name(&self, set: FileSet) -> String {
        match &self.set_name {
            Some(name) => format!("{}:{name}", set.name()),
            None => set.name().to_owned(),
        }
    }

    fn history_parameter(&self, set: FileSet) -> String {
        format!("{FILE_REVISIONS_PREFIX}{}", self.name(set))
    }

    fn node_parameter(&self, set: FileSet, node: u64) -> String {
        format!("{}.{node}", self.history_parameter(set))
    }

    /// Records that this node has this revision, and returns whether it may apply it.
    ///
    /// # Errors
    /// The cluster could not record it. The call can be repeated.
    pub(crate) async fn admit(
        &mut self,
        set: FileSet,
        contents: impl Into<Contents>,
    ) -> Result<bool, Refusal> {
        let contents = contents.into();
        let revision = contents.revision.clone();
        let Some(node) = self.broker.cluster_node() else {
            return Ok(true);
        };
        self.broker.caught_up().await;
        let occasion = match self.own.get(&set) {
            Some(Some(before)) if *before != revision => Occasion::Edit,
            // Files that appear may be those of a volume that was mounted late.
            _ => Occasion::Start,
        };
        let before = self.node_revision(set, node);
        let own = self.history(set).record(before.as_ref(), &contents);
        self.write(self.node_parameter(set, node), &own).await?;
        // Of two nodes that start at once, the later one to write sees both records.
        let mut nodes = BTreeMap::from([(node, own.clone())]);
        for other in self.broker.cluster_nodes() {
            let record = self.node_revision(set, other.node);
            nodes.extend(record.map(|record| (other.node, record)));
        }
        let mut history = self.history(set);
        // A node removes only its own links, so each may have files of its own.
        let is_admitted = history.admits((&contents, &own), &nodes, occasion)
            || set == FileSet::Links && history.admits_own(&contents, &own)
            || self.accepted == Some(accept_id(&self.name(set), &revision, &history));
        if !is_admitted {
            tracing::warn!(
                files = self.name(set).as_str(),
                "this node's files are not applied, because the cluster has later ones; give all \
                 nodes the same files"
            );
        } else if history.current() != Some(&revision) {
            history.push(&contents, &own);
            self.write(self.history_parameter(set), &history).await?;
        }
        self.set_own(set, Some(revision));
        Ok(is_admitted)
    }

    /// Notes what this node has, without offering it to the cluster.
    pub(crate) fn set_own(&mut self, set: FileSet, revision: Option<Revision>) {
        self.own.insert(set, revision);
    }

    /// Returns whether this node had files when it last looked.
    pub(crate) fn has_files(&self, set: FileSet) -> bool {
        self.own(set).is_some()
    }

    pub(crate) fn own(&self, set: FileSet) -> Option<&Revision> {
        self.own.get(&set)?.as_ref()
    }

    /// Returns whether other files than this node's are in effect. No files equal empty ones.
    pub(crate) fn differs(&self, set: FileSet) -> bool {
        let Some(own) = self.own.get(&set) else {
            return false;
        };
        let own = own.clone().unwrap_or_else(Revision::empty);
        let history = self.history(set);
        history.current().is_some_and(|current| *current != own)
    }

    /// Returns the id with which an operator can have this node's superseded files applied. It is void
    /// once the cluster has applied any other files.
    pub(crate) fn accept_id(&self, set: FileSet) -> Option<String> {
        let own = self.own(set).filter(|_| self.differs(set))?;
        Some(accept_id(&self.name(set), own, &self.history(set)))
    }

    /// Lets the files with this id pass the next [`FileRevisions::admit`].
    pub(crate) fn accept(&mut self, id: String) {
        self.accepted = Some(id);
    }

    /// Returns whether the cluster has applied files of this set.
    pub(crate) fn has_history(&self, set: FileSet) -> bool {
        self.history(set).current().is_some()
    }

    fn history(&self, set: FileSet) -> History {
        let metadata = self.broker.metadata();
        let text = text_of(&metadata, &self.history_parameter(set));
        text.and_then(migrate::read_history).unwrap_or_default()
    }

    fn node_revision(&self, set: FileSet, node: u64) -> Option<NodeRevision> {
        let history = self.history(set);
        let metadata = self.broker.metadata();
        let text = text_of(&metadata, &self.node_parameter(set, node))?;
        migrate::read_node_revision(text, history.revisions())
    }

    /// Stores a value, unless it is stored already.
    async fn write(&self, name: String, value: &impl Serialize) -> Result<(), Refusal> {
        let json = serde_json::to_string(value).expect("numbers and strings can be encoded");
        if text_of(&self.broker.metadata(), &name) == Some(json.as_str()) {
            return Ok(());
        }
        let change = MetadataChange::SetGlobalParameter {
            name: name.into(),
            value: PolicyValue::text(json),
        };
        self.broker.apply(&change).await.map(drop)
    }
}

fn accept_id(name: &str, revision: &Revision, history: &History) -> String {
    let id = Revision::of(&(name, revision, history.generation()));
    id.short().to_owned()
}

/// Returns the text of a global parameter.
pub(crate) fn text_of<'a>(metadata: &'a Metadata, name: &str) -> Option<&'a str> {
    let mut parameters = metadata.global_parameters();
    parameters.find(|(own, _)| *own == name)?.1.as_text()
}
