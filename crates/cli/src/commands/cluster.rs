//! `sluicectl cluster`: lists, adds and removes cluster nodes.

mod resize;

use clap::Subcommand;
use management_api::{ChangePreview, ClientError, api_path, encoded};
use serde_json::json;

use super::consent::{self, AcceptLoss};
use crate::command_context::CommandContext;
use crate::failure::{EX_USAGE, Failure, Result};
use crate::output::Format;
use crate::untyped::into_elements;

/// List, add and remove cluster nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// List the nodes, whether they are running, how many replica groups each hosts and leads, and
    /// their versions.
    Nodes,
    /// Allow a node to join the cluster; it can be started afterwards.
    ///
    /// A new node that has the cluster's secret joins automatically. This command is needed only
    /// for a node that was removed with `cluster forget`.
    Join {
        /// NUMBER@HOST:PORT, as in cluster.nodes.
        node: String,
    },
    /// Permanently remove a stopped node from the cluster.
    ///
    /// This deletes its classic queues. Queues that lose their majority continue from their newest
    /// remaining replica, or empty. Without --accept-loss, the command names both and changes nothing.
    Forget {
        /// Node number or name.
        node: String,
        /// Show what would happen to queues without changing anything.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        accept_loss: AcceptLoss,
    },
    #[command(subcommand)]
    Resize(resize::Resize),
    /// Print the zone label of a Kubernetes node. The Helm chart runs this with the URL, the CA and
    /// a token of the Kubernetes API.
    #[command(hide = true)]
    KubernetesZone {
        /// The name of the Kubernetes node.
        node: String,
    },
}

const COLUMNS: [(&str, &str); 11] = [
    ("number", "number"),
    ("name", "name"),
    ("address", "address"),
    ("running", "running"),
    ("member", "member"),
    ("drained", "being_drained"),
    ("groups", "groups"),
    ("leads", "leads"),
    ("version", "sluicemq_version"),
    ("commit", "sluicemq_commit"),
    ("zone", "zone"),
];

impl Cluster {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        match self {
            Self::Nodes => {
                let nodes = into_elements(context.client()?.get("/api/cluster/nodes")?);
                if nodes.is_empty() && context.format() == Format::Table {
                    context.print_status("this node is standalone; see `sluicectl list nodes`");
                    return Ok(());
                }
                context.print_rows(&nodes, &COLUMNS, "name")
            }
            Self::Join { node } => {
                let (number, address) = split_node(node)?;
                join(context, number, address)
            }
            Self::Resize(step) => step.run(context),
            Self::KubernetesZone { node } => {
                let path = api_path(["v1", "nodes", node.as_str()]);
                let object = context.client()?.get(&path).map_err(|error| {
                    Failure::from(error)
                        .while_doing(&format!("read the Kubernetes node '{node}'"))
                        .next_step("let the pod reach the Kubernetes API, or unset zoneLookup")
                })?;
                let zone = &object["metadata"]["labels"]["topology.kubernetes.io/zone"];
                crate::terminal::print(zone.as_str().unwrap_or_default());
                Ok(())
            }
            Self::Forget {
                node,
                dry_run: true,
                ..
            } => {
                let path = api_path(["cluster", "nodes", node.as_str(), "plan"]);
                let plan = context.client()?.post(&path, &json!({}));
                let plan = plan.map_err(|error| not_forgotten(error, node))?;
                context.print_response(&plan, |preview: &ChangePreview| {
                    let lines = consent::preview_lines(preview).into_iter();
                    format!(
                        "node {} would be removed; nothing was changed\n{}",
                        crate::escape::line(node),
                        String::from_iter(lines.map(|line| format!("  {line}\n")))
                    )
                })
            }
            Self::Forget {
                node, accept_loss, ..
            } => {
                let path =
                    accept_loss.add_to(context, &api_path(["cluster", "nodes", node.as_str()]));
                let forgotten = context.client()?.delete(&path);
                forgotten.map_err(|error| not_forgotten(error, node))?;
                context.print_status(format!("node {node}: removed from the cluster"));
                Ok(())
            }
        }
    }
}

/// Removes a node, given by number or name, together with its classic queues. Other queues lose their
/// majority only with `accept_loss`.
// rabbitmq: forget_cluster_node deletes the node's classic queues without asking
pub(crate) fn forget(context: &CommandContext, node: &str, accept_loss: bool) -> Result<()> {
    let (client, path) = (context.client()?, api_path(["cluster", "nodes", node]));
    let mut forgotten = client.delete(&format!("{path}?accept_loss={accept_loss}"));
    if let Err(ClientError::NeedsConsent(needed)) = &forgotten {
        // A lost majority is listed first, and is the only loss that no policy file could accept.
        let first = needed.preview.consequences.first();
        if first.is_none_or(|loss| loss.accept_loss.is_none()) {
            return Err(
                consent::refusal_of(&needed.preview, &format!("remove node '{node}'"))
                    .next_step("start the node again, or repeat the command with --accept-loss"),
            );
        }
        let shown = encoded(needed.preview.consent.as_deref().unwrap_or_default());
        let path = format!("{path}?consent={shown}");
        forgotten = client.delete(&path);
    }
    forgotten.map_err(|error| not_forgotten(error, node))
}

fn not_forgotten(error: ClientError, node: &str) -> Failure {
    let action = format!("remove node '{node}'");
    consent::refusal(&error, &action).unwrap_or_else(|| {
        Failure::from(error)
            .while_doing(&action)
            .next_step("sluicectl cluster nodes")
    })
}

/// Splits NUMBER@HOST:PORT into the number and the address.
fn split_node(node: &str) -> Result<(&str, &str)> {
    node.split_once('@').ok_or_else(|| {
        let what = format!("invalid node '{node}': expected NUMBER@HOST:PORT");
        Failure::new(EX_USAGE, what).next_step("sluicectl cluster join 4@10.0.0.4:25672")
    })
}

fn join(context: &CommandContext, number: &str, address: &str) -> Result<()> {
    let path = api_path(["cluster", "nodes", number]);
    context.client()?.put(&path, &json!({"address": address}))?;
    context.print_status(format!("node {number}: allowed to join at {address}"));
    Ok(())
}
