//! `sluicemq convert-to-cluster`: makes a stopped standalone node the first node of a cluster.

use std::io::Write;

use broker::{ConvertError, OpenError};
use settings::Sources;

use crate::descriptors::DescriptorBudget;
use crate::failure::Failure;
use crate::wiring;

pub(crate) fn run(sources: &Sources) -> Result<(), Failure> {
    let settings = settings::load(sources)?.settings;
    if settings.cluster.nodes.is_empty() {
        return Err(Failure::ConvertWithoutCluster);
    }
    platform::raise_open_files_limit();
    let options = DescriptorBudget::of_process().limit_storage(wiring::broker_options(&settings));
    let (data_dir, node) = (options.data_dir.clone(), settings.cluster.node);
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::Runtime)?;
    let outcome = match runtime.block_on(broker::convert_to_cluster(options, node)) {
        Ok(()) => format!("is now node {node} of a new cluster; start it, then the other nodes"),
        Err(ConvertError::Open(OpenError::Clustered)) => {
            "already belongs to a cluster; nothing was changed".to_owned()
        }
        Err(ConvertError::Open(why)) => {
            return Err(Failure::Open {
                data_dir,
                is_clustered: false,
                why,
            });
        }
        Err(why) => return Err(Failure::Convert { data_dir, why }),
    };
    // The operation has succeeded, so a failure to print is ignored.
    let _ = writeln!(std::io::stdout(), "{} {outcome}", data_dir.display());
    Ok(())
}
