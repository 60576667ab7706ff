//! Authentication and authorization of HTTP requests.
//!
//! A handler declares the user tag that it requires by the type of its first argument: [`Caller`]
//! (any management tag), [`Monitor`], [`Policymaker`] or [`Administrator`]. Operations on objects
//! are then checked against the user's permissions, in the same way as over AMQP.

use std::net::{IpAddr, Ipv4Addr};

use auth::AuthOutcome;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::header;
use axum::http::request::Parts;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker_core::metadata::Metadata;
use broker_core::permission::Operation;
use broker_core::{UserName, VhostName};
use management_api::{OPERATOR, OPERATOR_KEY_HEADER};

use crate::connections::{ConnectionActivity, PeerAddress};
use crate::error::{ACCESS_REFUSED, ApiError, Result};
use crate::state::Api;

/// The authenticated user of a request.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Caller {
    pub(crate) user: UserName,
    pub(crate) tags: Vec<Box<str>>,
    /// Whether the request carried the operator key, which permits everything.
    pub(crate) is_operator: bool,
    /// Whether `user` is only a label for the key's holder, and not the broker user of that name.
    #[serde(default)]
    is_anonymous: bool,
}

const ADMINISTRATOR: &str = "administrator";
const MONITORING: &str = "monitoring";
const POLICYMAKER: &str = "policymaker";
const MANAGEMENT: &str = "management";

impl Caller {
    /// Returns the caller for the holder of the operator key, without a broker user's name.
    fn operator() -> Self {
        Self {
            user: UserName::new("operator"),
            tags: vec![ADMINISTRATOR.into()],
            is_operator: true,
            is_anonymous: true,
        }
    }

    /// Returns the broker user that the request runs as, if any. That user is granted access to the
    /// vhosts that the request creates.
    pub(crate) fn broker_user(&self) -> Option<&UserName> {
        (!self.is_anonymous).then_some(&self.user)
    }

    /// Reloads the user's tags, for a long-running request. Returns whether the user still exists
    /// and may use the API.
    pub(crate) fn refresh(&mut self, metadata: &Metadata) -> bool {
        if self.is_operator {
            return true;
        }
        let user = metadata.user(&self.user);
        self.tags = user.map(|user| user.tags.clone()).unwrap_or_default();
        self.has_management_access()
    }

    fn has_any_tag(&self, tags: &[&str]) -> bool {
        self.tags.iter().any(|tag| tags.contains(&&**tag))
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR])
    }

    /// Returns the user whose connections the caller may see, or `None` if it may see all.
    pub(crate) fn user_filter(&self) -> Option<&str> {
        (!self.is_monitor()).then(|| self.user.as_str())
    }

    /// Returns whether the caller may see all connections, all vhosts and the nodes.
    pub(crate) fn is_monitor(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR, MONITORING])
    }

    fn is_policymaker(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR, POLICYMAKER])
    }

    fn has_management_access(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR, MONITORING, POLICYMAKER, MANAGEMENT])
    }

    /// Returns whether cluster-wide lists include this vhost.
    pub(crate) fn can_see_vhost(&self, metadata: &Metadata, vhost: &VhostName) -> bool {
        self.is_monitor() || metadata.permission(&self.user, vhost).is_some()
    }

    /// Returns whether cluster-wide lists include the objects declared in this vhost.
    // rabbitmq: monitoring users see queues, exchanges and bindings only where they have
    // permissions
    pub(crate) fn can_access_vhost(&self, metadata: &Metadata, vhost: &VhostName) -> bool {
        self.is_administrator() || metadata.permission(&self.user, vhost).is_some()
    }

    /// Fails with 404 if the vhost does not exist or the caller has no access to it.
    pub(crate) fn check_vhost_access(&self, metadata: &Metadata, vhost: &VhostName) -> Result<()> {
        metadata
            .vhost(vhost)
            .map_err(|_| ApiError::ObjectNotFound)?;
        if !self.can_access_vhost(metadata, vhost) {
            return Err(ApiError::hidden());
        }
        Ok(())
    }

    /// Like [`Caller::check_vhost_access`], for data that monitoring users may see in every vhost.
    pub(crate) fn check_vhost_visible(&self, metadata: &Metadata, vhost: &VhostName) -> Result<()> {
        if self.is_monitor() {
            return metadata
                .vhost(vhost)
                .map(|_| ())
                .map_err(|_| ApiError::ObjectNotFound);
        }
        self.check_vhost_access(metadata, vhost)
    }

    /// Fails unless the caller has permission for the operation in the vhost.
    // rabbitmq: management acts over AMQP with the user's own permissions
    pub(crate) fn check_permission(
        &self,
        metadata: &Metadata,
        vhost: &VhostName,
        operation: &Operation<'_>,
    ) -> Result<()> {
        if self.is_operator {
            return Ok(metadata.vhost(vhost).map(|_| ())?);
        }
        let has_access = metadata.permission(&self.user, vhost).is_some();
        if !self.is_administrator() && !has_access {
            return Err(ApiError::hidden());
        }
        metadata.vhost(vhost)?;
        if !has_access {
            return Err(ApiError::NotAuthorised(ACCESS_REFUSED));
        }
        Ok(metadata.check_access(&self.user, vhost, operation)?)
    }
}

/// Requires any of the tags that give access to the HTTP API.
impl FromRequestParts<Api> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let caller = authenticate(parts, api).await?;
        // rabbitmq: a user without a management tag gets this error on every route
        if !caller.has_management_access() {
            return Err(ApiError::NotAuthorised("Not management user"));
        }
        if let Some(activity) = parts.extensions.get::<ConnectionActivity>() {
            activity.mark_authenticated();
        }
        Ok(caller)
    }
}

/// A caller with the tag `administrator`.
pub(crate) struct Administrator(pub(crate) Caller);

impl FromRequestParts<Api> for Administrator {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, api).await?;
        if !caller.is_administrator() {
            return Err(ApiError::NotAuthorised("Not administrator user"));
        }
        Ok(Self(caller))
    }
}

/// A caller with the tag `monitoring` or `administrator`.
pub(crate) struct Monitor;

impl FromRequestParts<Api> for Monitor {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, api).await?;
        if !caller.is_monitor() {
            return Err(ApiError::NotAuthorised("Not monitor user"));
        }
        Ok(Self)
    }
}

/// A caller with the tag `policymaker` or `administrator`.
pub(crate) struct Policymaker(pub(crate) Caller);

impl FromRequestParts<Api> for Policymaker {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, api).await?;
        if !caller.is_policymaker() {
            return Err(ApiError::NotAuthorised(
                "User not authorised to access object",
            ));
        }
        Ok(Self(caller))
    }
}

async fn authenticate(parts: &Parts, api: &Api) -> Result<Caller> {
    let (header, peer) = (parts.headers.get(header::AUTHORIZATION), peer_ip(parts));
    let key = parts.headers.get(OPERATOR_KEY_HEADER);
    let has_key = key.is_some_and(|key| is_operator_key(api, key.as_bytes(), peer));
    if header.is_none() && !has_key {
        return Err(ApiError::NoCredentials);
    }
    api.broker().caught_up().await;
    match header.and_then(|header| basic_credentials(header.to_str().ok()?)) {
        credentials if has_key => Ok(operator_caller(api, credentials, peer)),
        Some((user, password)) => check_login(api, &user, &password, peer).await,
        None => {
            api.auth_attempts().failed();
            Err(ApiError::BadCredentials)
        }
    }
}

fn is_operator_key(api: &Api, key: &[u8], peer: IpAddr) -> bool {
    peer.is_loopback() && api.operator_access().accepts(key)
}

/// Identifies the holder of the operator key. Tools send their default credentials along with the
/// key. If those belong to an administrator, the request runs under that name. Otherwise they are
/// ignored and do not count as a failed login.
fn operator_caller(api: &Api, credentials: Option<(String, Vec<u8>)>, peer: IpAddr) -> Caller {
    let check = |(user, password): (String, Vec<u8>)| {
        api.authenticator().check_password(&user, &password, peer)
    };
    let Some(AuthOutcome::Authenticated { user, tags }) = credentials.map(check) else {
        return Caller::operator();
    };
    api.auth_attempts().succeeded();
    let named = Caller {
        user: UserName::new(user),
        tags,
        is_operator: true,
        is_anonymous: false,
    };
    match named.is_administrator() {
        true => named,
        false => Caller::operator(),
    }
}

/// Checks a user's password, and counts the attempt.
pub(crate) async fn check_login(
    api: &Api,
    user: &str,
    password: &[u8],
    peer: IpAddr,
) -> Result<Caller> {
    if user == OPERATOR && is_operator_key(api, password, peer) {
        return Ok(Caller::operator());
    }
    match api.authenticator().check_password(user, password, peer) {
        AuthOutcome::Authenticated { user, tags } => {
            api.auth_attempts().succeeded();
            Ok(Caller {
                user: UserName::new(user),
                tags,
                is_operator: false,
                is_anonymous: false,
            })
        }
        AuthOutcome::Refused(why) => {
            api.auth_attempts().failed();
            tracing::warn!(%why, "HTTP login refused");
            tokio::time::sleep(api.record_login_failure(peer)).await;
            Err(ApiError::BadCredentials)
        }
    }
}

/// Returns the client's address. A request without a socket comes from this process.
fn peer_ip(parts: &Parts) -> IpAddr {
    let info = parts.extensions.get::<ConnectInfo<PeerAddress>>();
    info.map_or(
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        |ConnectInfo(PeerAddress(address))| address.ip().to_canonical(),
    )
}

/// Returns the user name and password from a `Basic` authorization header.
// rfc 7617, section 2
fn basic_credentials(header: &str) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|octet| *octet == b':')?;
    let user = String::from_utf8(decoded[..colon].to_vec()).ok()?;
    Some((user, decoded[colon + 1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_hold_colons_and_any_octets() {
        let encoded = BASE64_STANDARD.encode(b"guest:a:\xffb");
        let credentials = basic_credentials(&format!("bAsIc {encoded}"));
        assert_eq!(credentials, Some(("guest".to_owned(), b"a:\xffb".to_vec())));
    }

    #[test]
    fn other_schemes_and_broken_credentials_are_none() {
        assert_eq!(basic_credentials("Bearer abc"), None);
        assert_eq!(basic_credentials("Basic !!!"), None);
        assert_eq!(basic_credentials("Basic"), None);
        assert_eq!(
            basic_credentials(&format!("Basic {}", BASE64_STANDARD.encode("guest"))),
            None
        );
    }
}
