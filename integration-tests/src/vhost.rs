//! A virtual host that belongs to one test, with helpers for HTTP and AMQP access.

use serde_json::{Value as Json, json};
use test_kit::wait::expect_soon;

use crate::channel::Channel;
use crate::connection::Connection;
use crate::fixture::TestContext;
use crate::http::{Answer, Http, Request};
use crate::login::Login;

/// A virtual host that is deleted after its test.
#[derive(Debug)]
pub struct Vhost<'a> {
    /// The context that it belongs to.
    pub ctx: &'a TestContext,
    /// The HTTP API as guest.
    pub http: Http,
    /// Its name, which needs no escapes in a path.
    pub name: String,
}

impl Vhost<'_> {
    /// Returns `/api/{list}/{vhost}/{rest}`, or the path of the whole list if `rest` is empty.
    pub fn path(&self, list: &str, rest: &str) -> String {
        let slash = if rest.is_empty() { "" } else { "/" };
        format!("/api/{list}/{}{slash}{rest}", self.name)
    }

    /// A request as guest.
    pub fn request(&self, verb: &str, list: &str, rest: &str) -> Request {
        self.http.request(verb, &self.path(list, rest))
    }

    /// Returns the body of a GET, which must succeed.
    #[track_caller]
    pub fn get(&self, list: &str, rest: &str) -> Json {
        self.http.get(&self.path(list, rest))
    }

    /// The answer to a PUT.
    #[track_caller]
    pub fn put(&self, list: &str, rest: &str, body: &Json) -> Answer {
        self.request("PUT", list, rest).json(body).send()
    }

    /// The answer to a POST.
    #[track_caller]
    pub fn post(&self, list: &str, rest: &str, body: &Json) -> Answer {
        self.request("POST", list, rest).json(body).send()
    }

    /// The answer to a DELETE.
    #[track_caller]
    pub fn delete(&self, list: &str, rest: &str) -> Answer {
        self.request("DELETE", list, rest).send()
    }

    /// Sets a policy, which the broker must accept.
    #[track_caller]
    pub fn policy(&self, name: &str, pattern: &str, priority: i32, definition: &Json) {
        self.any_policy("policies", name, pattern, priority, definition);
    }

    /// Sets an operator policy, which the broker must accept.
    #[track_caller]
    pub fn operator_policy(&self, name: &str, pattern: &str, definition: &Json) {
        self.any_policy("operator-policies", name, pattern, 0, definition);
    }

    #[track_caller]
    fn any_policy(&self, list: &str, name: &str, pattern: &str, priority: i32, keys: &Json) {
        let policy = json!({"pattern": pattern, "priority": priority, "definition": keys});
        self.http.put(&self.path(list, name), &policy);
    }

    /// Waits until an object's fields have these values. Statistics can lag by seconds.
    #[track_caller]
    pub fn expect_fields(&self, list: &str, rest: &str, wanted: &Json) {
        let wanted_fields = wanted.as_object().expect("Fields.");
        expect_soon(rest, wanted, || {
            let received = self.get(list, rest);
            let fields = wanted_fields.keys();
            fields
                .map(|key| (key.clone(), received[key].clone()))
                .collect()
        });
    }

    /// Guest's login to it.
    pub fn login(&self) -> Login {
        Login {
            vhost: self.name.clone(),
            ..Login::default()
        }
    }

    /// The login of another user.
    pub fn login_of(&self, user: &str) -> Login {
        Login {
            vhost: self.name.clone(),
            ..Login::of(user, PASSWORD)
        }
    }

    /// A fresh connection as guest.
    #[track_caller]
    pub fn connect(&self) -> Connection {
        self.ctx.connect_as(&self.login())
    }

    /// Channel 1 of a fresh connection as guest.
    #[track_caller]
    pub fn channel(&self) -> Channel {
        self.connect().channel(1)
    }

    /// A user with these tags and with rights to all of this virtual host.
    #[track_caller]
    pub fn user(&self, tags: &str) -> String {
        self.user_with(tags, [".*"; 3])
    }

    /// A user with these tags, and with rights to configure, write and read in this virtual host.
    #[track_caller]
    pub fn user_with(&self, tags: &str, [configure, write, read]: [&str; 3]) -> String {
        let user = self.ctx.user("user");
        let body = json!({"password": PASSWORD, "tags": tags});
        self.http.put(&format!("/api/users/{user}"), &body);
        let rights = json!({"configure": configure, "write": write, "read": read});
        let path = self.path("permissions", &user);
        self.http.put(&path, &rights);
        user
    }
}

/// The password of the users that [`Vhost::user`] and [`Vhost::user_with`] create.
pub const PASSWORD: &str = "secret";
