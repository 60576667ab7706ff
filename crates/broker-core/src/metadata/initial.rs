//! What an empty broker begins with: a virtual host, and an administrator who may do everything in it.

use super::change::MetadataChange;
use super::record::VhostRecord;
use crate::names::{UserName, VhostName};

/// Matches every name.
const EVERYTHING: &str = ".*";

/// The changes, to be applied in this order: vhost, user, permission. A vhost that exists is not put again, since that
/// would replace what is said of it.
pub fn beginning(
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
            configure: EVERYTHING.into(),
            write: EVERYTHING.into(),
            read: EVERYTHING.into(),
        },
    ]
}
