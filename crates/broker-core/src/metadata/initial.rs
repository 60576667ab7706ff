//! The initial metadata of an empty broker: one virtual host, and an administrator with full
//! permissions in it.

use super::change::MetadataChange;
use super::record::VhostRecord;
use crate::names::{UserName, VhostName};

/// A permission pattern that matches every name.
const MATCH_ALL: &str = ".*";

/// Returns the changes that create the vhost, the user and the permissions, to be applied in that
/// order. Skip the first if the vhost exists, because it would replace the vhost's record.
pub fn initial_changes(
    vhost: &VhostName,
    administrator: &UserName,
    password_hash: Box<str>,
    hashing_algorithm: Box<str>,
) -> [MetadataChange; 3] {
    [
        MetadataChange::PutVhost {
            vhost: vhost.clone(),
            record: VhostRecord::default(),
        },
        MetadataChange::PutUser {
            user: administrator.clone(),
            password_hash,
            hashing_algorithm,
            tags: vec!["administrator".into()],
        },
        MetadataChange::SetPermission {
            user: administrator.clone(),
            vhost: vhost.clone(),
            configure: MATCH_ALL.into(),
            write: MATCH_ALL.into(),
            read: MATCH_ALL.into(),
        },
    ]
}
