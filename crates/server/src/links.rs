//! Reads the shovel file, and starts the node's shovels and federation links.

use bridge::{FileShovel, Links, LinksOptions};
use broker::Broker;
use settings::{DeclaredShovel, Fingerprint, Settings, SettingsError};

use crate::wiring;

/// Returns the validated shovels of the configured file.
pub(crate) fn read_shovels(settings: &Settings) -> Result<Vec<FileShovel>, SettingsError> {
    let Some(path) = &settings.shovels.path else {
        return Ok(Vec::new());
    };
    let declared = settings::load_shovels(path, |shovel| {
        let invalid = FileShovel::check(&shovel.name, &shovel.value).err();
        invalid.map(|invalid| invalid.faults).unwrap_or_default()
    })?;
    let convert = |DeclaredShovel { vhost, name, value }| FileShovel { vhost, name, value };
    Ok(declared.into_iter().map(convert).collect())
}

/// Returns the fingerprint by which a change of the shovel file is detected.
pub(crate) fn shovels_fingerprint(settings: &Settings) -> Fingerprint {
    Fingerprint::of_files(settings.shovels.path.as_deref())
}

/// Starts the links. They are clients, so the policies must be in effect by now.
pub(crate) async fn start(settings: &Settings, broker: &Broker, shovels: Vec<FileShovel>) -> Links {
    let amqp = wiring::amqp_options(settings);
    let options = LinksOptions {
        cluster_name: amqp.identity.cluster_name,
        max_message_size: amqp.max_message_size,
    };
    Links::start(broker.clone(), options, shovels).await
}
