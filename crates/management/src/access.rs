//! Authentication and authorization of HTTP requests.
//!
//! `routes::access_table` names the tag and the vhost access that each route requires. A handler
//! that needs the admitted user takes a [`Caller`]. Operations on objects are then checked against
//! the user's permissions, in the same way as over AMQP.

mod client_filter;
mod effects;
mod external;

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Deref;
use std::sync::Arc;

use auth::backend::Login;
use auth::{AuthOutcome, AuthenticatedUser};
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::header;
use axum::http::request::Parts;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use broker::admin::AuditScope;
use broker::{ExternalPermissions, ExternalUser, PermissionSource};
use broker_core::audit::login_text_for_log;
use broker_core::metadata::Metadata;
use broker_core::names::INTERNAL_BACKEND;
use broker_core::permission::Operation;
use broker_core::refusal::Permission;
use broker_core::secrets::without_tokens;
use broker_core::{Refusal, UserName, VhostName};
use management_api::{OPERATOR, OPERATOR_KEY_HEADER};

pub(crate) use self::client_filter::ClientFilter;
use self::external::{ExternalCaller, OwnPermissions};
use crate::base::time::system_ms;
use crate::error::{ACCESS_REFUSED, ApiError, Result};
use crate::http::connections::{ConnectionActivity, PeerAddress};
use crate::http::request_audit::record_failed_login;
use crate::state::Api;

/// Replaces the names of a client that the caller may not see.
pub(crate) const HIDDEN: &str = "(hidden)";

/// The authenticated user of a request.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Caller {
    pub(crate) user: UserName,
    /// The back end that the name belongs to.
    backend: String,
    pub(crate) tags: Vec<Box<str>>,
    /// Whether the request carried the operator key, which permits everything.
    pub(crate) is_operator: bool,
    /// Whether `user` is only a label for the key's holder, and not the broker user of that name.
    is_anonymous: bool,
    /// Set if a back end other than the internal one has accepted the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    external: Option<ExternalCaller>,
}

/// The name under which the audit trail records the holder of the operator key.
const KEY_HOLDER: &str = "(operator key)";

const ADMINISTRATOR: &str = "administrator";
const MONITORING: &str = "monitoring";
const POLICYMAKER: &str = "policymaker";
const MANAGEMENT: &str = "management";

impl Caller {
    /// Returns the caller for the holder of the operator key, without a broker user's name.
    fn operator() -> Self {
        Self {
            user: UserName::new("operator"),
            backend: INTERNAL_BACKEND.to_owned(),
            tags: vec![ADMINISTRATOR.into()],
            is_operator: true,
            is_anonymous: true,
            external: None,
        }
    }

    /// Returns the caller for a user that has logged in.
    pub(crate) fn of(api: &Api, user: &AuthenticatedUser) -> Self {
        let name = UserName::new(user.name.as_str());
        let external = (!user.is_internal()).then(|| ExternalCaller::new(api.broker(), user));
        Self {
            user: name,
            backend: user.backend.to_owned(),
            tags: user.tags.clone(),
            is_operator: false,
            is_anonymous: false,
            external,
        }
    }

    /// Returns whether the internal back end alone has accepted the user.
    pub(crate) fn is_internal(&self) -> bool {
        self.external.is_none()
    }

    /// Returns what a session needs to know about an external user.
    pub(crate) fn external_user(&self) -> Option<ExternalUser> {
        Some(
            self.external
                .as_ref()?
                .session_user(&self.backend, &self.tags),
        )
    }

    fn own_permissions(&self) -> Option<&OwnPermissions> {
        self.external.as_ref()?.own.as_ref()
    }

    fn own_permissions_mut(&mut self) -> Option<&mut OwnPermissions> {
        self.external.as_mut()?.own.as_mut()
    }

    /// Returns the user's permissions if they have to be fetched before they are checked.
    fn remote_permissions(&self) -> Option<&ExternalPermissions> {
        let permissions = self.own_permissions()?.permissions.as_deref();
        permissions.filter(|permissions| permissions.is_remote())
    }

    /// Returns the user's permissions, unless the metadata holds them.
    pub(crate) fn permission_source(&self) -> Option<PermissionSource> {
        self.own_permissions().map(OwnPermissions::source)
    }

    /// Restores the permissions of a caller that another node has sent.
    pub(crate) fn set_permission_source(&mut self, source: PermissionSource) {
        if let Some(own) = self.own_permissions_mut() {
            own.permissions = Some(Arc::new(ExternalPermissions::new(source)));
        }
    }

    /// Prepares [`Caller::has_vhost`] for one vhost, or else for all. Returns those that exist.
    pub(crate) async fn fetch_vhosts(&mut self, api: &Api, only: Option<&str>) -> Vec<VhostName> {
        let vhosts = existing_vhosts(&api.broker().metadata(), only);
        if let Some(own) = self.own_permissions_mut() {
            own.fetch_vhosts(&vhosts).await;
        }
        vhosts
    }

    /// Asks an external back end about the vhosts that a route needs. A route with a vhost in its
    /// path needs no other. The others list what the caller may see, which for an administrator is
    /// everything.
    pub(crate) async fn fetch_vhosts_of_route(&mut self, api: &Api, in_path: Option<&str>) {
        if self.own_permissions().is_some() && (in_path.is_some() || !self.is_administrator()) {
            self.fetch_vhosts(api, in_path).await;
        }
    }

    /// Returns whether the user's permissions, apart from the tags, give access to the vhost.
    pub(crate) fn has_vhost(&self, metadata: &Metadata, vhost: &VhostName) -> bool {
        match self.own_permissions() {
            Some(own) => own.has_vhost(vhost),
            None => metadata.permission(&self.user, vhost).is_some(),
        }
    }

    /// Returns the user that the request runs as, if any.
    pub(crate) fn broker_user(&self) -> Option<&UserName> {
        (!self.is_anonymous).then_some(&self.user)
    }

    /// Like [`Caller::broker_user`], but only for a user whose permissions the broker stores. A
    /// token's user may have the same name as a stored user, and must not act for that one.
    pub(crate) fn stored_user(&self) -> Option<&UserName> {
        self.broker_user()
            .filter(|_| self.own_permissions().is_none())
    }

    /// Reloads the user's tags, for a long-running request. Returns whether the user still exists
    /// and may use the API.
    pub(crate) fn refresh(&mut self, metadata: &Metadata) -> bool {
        if self.is_operator {
            return true;
        }
        let user = metadata.user(&self.user);
        if let Some(external) = &self.external {
            let stored_tags = user.map(|user| &user.tags);
            let is_unchanged =
                external.own.is_some() || stored_tags == external.stored_tags.as_ref();
            return is_unchanged
                && external
                    .expires_at_ms
                    .is_none_or(|at_ms| system_ms() < at_ms);
        }
        self.tags = user.map(|user| user.tags.clone()).unwrap_or_default();
        self.has_management_access()
    }

    /// Repeats the login of a long-running request, because an external back end does not announce
    /// changes. Returns whether the user may still use the API.
    pub(crate) async fn log_in_again(&mut self, api: &Api, login: &Login) -> bool {
        let Ok(user) = api.authenticator().log_in(login).await else {
            return false;
        };
        *self = Self::of(api, &user);
        if self.own_permissions().is_some() && !self.is_monitor() {
            self.fetch_vhosts(api, None).await;
        }
        self.has_management_access()
    }

    fn has_any_tag(&self, tags: &[&str]) -> bool {
        self.tags.iter().any(|tag| tags.contains(&&**tag))
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR])
    }

    /// Selects the connections that the caller may see.
    pub(crate) fn visible_clients(&self) -> ClientFilter {
        if self.is_monitor() {
            return ClientFilter::default();
        }
        self.own_clients()
    }

    /// Selects the caller's own connections.
    pub(crate) fn own_clients(&self) -> ClientFilter {
        ClientFilter::of_user(&self.backend, self.user.as_str())
    }

    /// Returns whether the caller may see the clients of this user.
    pub(crate) fn sees_clients_of(&self, backend: Option<&str>, user: &str) -> bool {
        self.is_monitor() || self.is_user(backend, user)
    }

    /// Returns whether the caller is this user.
    pub(crate) fn is_user(&self, backend: Option<&str>, user: &str) -> bool {
        self.user.as_str() == user && backend == Some(self.backend.as_str())
    }

    /// Returns whether the caller may see all connections, all vhosts and the nodes.
    pub(crate) fn is_monitor(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR, MONITORING])
    }

    pub(crate) fn check_administrator(&self) -> Result<()> {
        require(self.is_administrator(), "Not administrator user")
    }

    pub(crate) fn check_monitor(&self) -> Result<()> {
        require(self.is_monitor(), "Not monitor user")
    }

    pub(crate) fn check_policymaker(&self) -> Result<()> {
        let has_tag = self.has_any_tag(&[ADMINISTRATOR, POLICYMAKER]);
        require(has_tag, "User not authorised to access object")
    }

    fn has_management_access(&self) -> bool {
        self.has_any_tag(&[ADMINISTRATOR, MONITORING, POLICYMAKER, MANAGEMENT])
    }

    /// Returns whether cluster-wide lists include this vhost.
    pub(crate) fn can_see_vhost(&self, metadata: &Metadata, vhost: &VhostName) -> bool {
        self.is_monitor() || self.has_vhost(metadata, vhost)
    }

    /// Returns whether cluster-wide lists include the objects declared in this vhost.
    // rabbitmq: monitoring users see queues, exchanges and bindings only where they have
    // permissions
    pub(crate) fn can_access_vhost(&self, metadata: &Metadata, vhost: &VhostName) -> bool {
        self.is_administrator() || self.has_vhost(metadata, vhost)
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
    pub(crate) async fn authorize(
        &self,
        api: &Api,
        vhost: &VhostName,
        operation: &Operation<'_>,
    ) -> Result<()> {
        if let Some(remote) = self.remote_permissions()
            && self
                .own_permissions()
                .is_some_and(|own| own.has_vhost(vhost))
        {
            let requests = api.broker().metadata().access_requests(vhost, operation);
            remote
                .fetch_for_operation(requests, operation.is_passive())
                .await;
        }
        self.check_permission(&api.broker().metadata(), vhost, operation)?;
        if operation.uses_event_exchange()
            && !self.is_monitor()
            && api.broker().is_event_exchange_restricted(vhost)
        {
            let user = self.user.clone();
            return Err(Refusal::EventExchangeRestricted { user }.into());
        }
        Ok(())
    }

    /// Fails unless the caller may declare an object that exists. Returns why the caller may not create
    /// it, if that is so. The answer then comes from this node's metadata, which must be current.
    pub(crate) async fn authorize_declaration(
        &self,
        api: &Api,
        vhost: &VhostName,
        declare: &Operation<'_>,
    ) -> Result<Option<ApiError>> {
        let creation_refusal = self.authorize(api, vhost, declare).await.err();
        if creation_refusal.is_some() {
            self.authorize(api, vhost, &declare.as_redeclaration())
                .await?;
            api.require_current_metadata().await?;
        }
        Ok(creation_refusal)
    }

    /// Fails unless the caller's topic permissions allow the key on the exchange.
    pub(crate) async fn authorize_key(
        &self,
        api: &Api,
        vhost: &VhostName,
        exchange: &str,
        key: &str,
        permission: Permission,
    ) -> Result<()> {
        let broker = api.broker();
        self.authorize_key_in(|| broker.metadata(), vhost, exchange, key, permission)
            .await
    }

    /// Like [`Caller::authorize_key`], for the exchange as it is in this metadata.
    pub(crate) async fn authorize_key_in<M: Deref<Target = Metadata>>(
        &self,
        metadata: impl Fn() -> M,
        vhost: &VhostName,
        exchange: &str,
        key: &str,
        permission: Permission,
    ) -> Result<()> {
        let (user, key) = (&self.user, key.as_bytes());
        if let Some(remote) = self.remote_permissions() {
            let request = metadata().topic_request(vhost, exchange, key, permission);
            if let Some(request) = request {
                remote.fetch(request.to_static()).await;
            }
        }
        let metadata = metadata();
        Ok(match self.own_permissions() {
            Some(own) => metadata.check_granted_topic_access(
                user,
                vhost,
                (exchange, key),
                permission,
                |request| own.allows(request),
            ),
            None => metadata.check_topic_access(user, vhost, exchange, key, permission),
        }?)
    }

    /// Like [`Caller::authorize`], but refuses what a back end's server has not allowed yet.
    // rabbitmq: management acts over AMQP with the user's own permissions
    fn check_permission(
        &self,
        metadata: &Metadata,
        vhost: &VhostName,
        operation: &Operation<'_>,
    ) -> Result<()> {
        if self.is_operator {
            return Ok(metadata.vhost(vhost).map(|_| ())?);
        }
        let has_access = self.has_vhost(metadata, vhost);
        if !self.is_administrator() && !has_access {
            return Err(ApiError::hidden());
        }
        metadata.vhost(vhost)?;
        if !has_access {
            return Err(ApiError::NotAuthorised(ACCESS_REFUSED));
        }
        let user = &self.user;
        Ok(match self.own_permissions() {
            Some(own) => {
                metadata.check_granted_access(user, vhost, operation, |request| own.allows(request))
            }
            None => metadata.check_access(user, vhost, operation),
        }?)
    }
}

fn existing_vhosts(metadata: &Metadata, only: Option<&str>) -> Vec<VhostName> {
    let names = metadata.vhosts().map(|vhost| vhost.name());
    let names = names.filter(|name| only.is_none_or(|only| only == name.as_str()));
    names.cloned().collect()
}

fn require(has_tag: bool, reason: &'static str) -> Result<()> {
    has_tag.ok_or(ApiError::NotAuthorised(reason))
}

/// Takes the caller that the route's access check has admitted.
impl FromRequestParts<Api> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _api: &Api) -> Result<Self> {
        let caller = parts.extensions.get::<Self>().cloned();
        caller.ok_or_else(|| ApiError::Internal("the route requires no login, but uses one".into()))
    }
}

/// Authenticates a request, and requires any of the tags that give access to the HTTP API.
pub(crate) async fn management_user(parts: &Parts, api: &Api) -> Result<Caller> {
    let caller = authenticate(parts, api).await?;
    // rabbitmq: a user without a management tag gets this error on every route
    if !caller.has_management_access() {
        return Err(ApiError::NotAuthorised("Not management user"));
    }
    let user = caller.broker_user().cloned();
    AuditScope::set_current_user(user.unwrap_or_else(|| UserName::new(KEY_HOLDER)));
    if let Some(activity) = parts.extensions.get::<ConnectionActivity>() {
        activity.mark_authenticated();
    }
    Ok(caller)
}

/// Requires the tag `monitoring` or `administrator` on the metrics listener.
pub(crate) struct Monitor;

impl FromRequestParts<Api> for Monitor {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        management_user(parts, api).await?.check_monitor()?;
        Ok(Self)
    }
}

async fn authenticate(parts: &Parts, api: &Api) -> Result<Caller> {
    let (header, peer) = (parts.headers.get(header::AUTHORIZATION), peer_ip(parts));
    let key = parts.headers.get(OPERATOR_KEY_HEADER);
    let has_key = key.is_some_and(|key| is_operator_key(api, key.as_bytes(), peer));
    if header.is_none() && !has_key {
        if key.is_some() {
            let error = "the operator key is wrong, or was sent from another machine";
            record_failed_login(api, "", error);
        }
        return Err(ApiError::NoCredentials);
    }
    api.broker().caught_up().await;
    match credentials_of(parts) {
        credentials if has_key => Ok(operator_caller(api, credentials, peer).await),
        Some((user, password)) => check_login(api, &user, &password, peer).await,
        None => {
            api.auth_attempts().failed();
            record_failed_login(api, "", "the Authorization header cannot be read");
            Err(ApiError::BadCredentials)
        }
    }
}

/// The credentials of a request, for [`Caller::log_in_again`].
pub(crate) struct RequestLogin(pub(crate) Option<Login>);

impl FromRequestParts<Api> for RequestLogin {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _api: &Api) -> Result<Self> {
        let address = peer_ip(parts);
        Ok(Self(credentials_of(parts).map(|(user, secret)| Login {
            user,
            secret: Some(secret),
            address,
        })))
    }
}

fn credentials_of(parts: &Parts) -> Option<(String, Vec<u8>)> {
    let header = parts.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    basic_credentials(header).or_else(|| bearer_credentials(header))
}

fn is_operator_key(api: &Api, key: &[u8], peer: IpAddr) -> bool {
    peer.is_loopback() && api.operator_access().accepts(key)
}

/// Identifies the holder of the operator key. Tools send their default credentials along with the
/// key. If those belong to an administrator, the request runs under that name. Otherwise they are
/// ignored and do not count as a failed login.
async fn operator_caller(
    api: &Api,
    credentials: Option<(String, Vec<u8>)>,
    peer: IpAddr,
) -> Caller {
    let Some((user, password)) = credentials else {
        return Caller::operator();
    };
    let outcome = api
        .authenticator()
        .check_password(&user, &password, peer)
        .await;
    let AuthOutcome::Authenticated { user, tags } = outcome else {
        return Caller::operator();
    };
    api.auth_attempts().succeeded();
    let named = Caller {
        user: UserName::new(user),
        backend: INTERNAL_BACKEND.to_owned(),
        tags,
        is_operator: true,
        is_anonymous: false,
        external: None,
    };
    if named.is_administrator() {
        named
    } else {
        Caller::operator()
    }
}

/// Checks a user's password or token, and counts the attempt.
pub(crate) async fn check_login(
    api: &Api,
    user: &str,
    password: &[u8],
    peer: IpAddr,
) -> Result<Caller> {
    if user == OPERATOR && is_operator_key(api, password, peer) {
        return Ok(Caller::operator());
    }
    // A bearer token has no user name.
    if api.options().single_sign_on.refuses_passwords && !user.is_empty() {
        let why = "Basic authentication is disabled; use an access token";
        api.auth_attempts().failed();
        record_failed_login(api, user, why);
        return Err(ApiError::NotAuthorised(why));
    }
    let login = Login {
        user: user.to_owned(),
        secret: Some(password.to_vec()),
        address: peer,
    };
    match api.authenticator().log_in(&login).await {
        Ok(authenticated) => {
            api.auth_attempts().succeeded();
            Ok(Caller::of(api, &authenticated))
        }
        Err(why) => {
            api.auth_attempts().failed();
            let why = without_tokens(&why.to_string());
            tracing::warn!(%peer, why = %login_text_for_log(&why), "HTTP login refused");
            record_failed_login(api, user, &why);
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
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let user = String::from_utf8(decoded[..colon].to_vec()).ok()?;
    Some((user, decoded[colon + 1..].to_vec()))
}

/// Returns the token from a `Bearer` authorization header, as the password of a user without a
/// name.
// rfc 6750, section 2.1
fn bearer_credentials(header: &str) -> Option<(String, Vec<u8>)> {
    let (scheme, token) = header.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| (String::new(), token.trim().as_bytes().to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_colons_and_any_bytes() {
        let encoded = BASE64_STANDARD.encode(b"guest:a:\xffb");
        let credentials = basic_credentials(&format!("bAsIc {encoded}"));
        assert_eq!(credentials, Some(("guest".to_owned(), b"a:\xffb".to_vec())));
    }

    #[test]
    fn a_bearer_token_is_a_password_without_a_user_name() {
        let credentials = bearer_credentials("bEaReR  a.b.c");
        assert_eq!(credentials, Some((String::new(), b"a.b.c".to_vec())));
        assert_eq!(bearer_credentials("Basic abc"), None);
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
