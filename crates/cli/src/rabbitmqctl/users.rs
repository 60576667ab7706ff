//! Commands for users, their permissions and their limits.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use management_api::{Client, ClientError, api_path, encoded};
use serde_json::{Map, Value, json};

use crate::command_context::CommandContext;
use crate::failure::{EX_DATAERR, EX_NOUSER, EX_SOFTWARE, EX_USAGE, Failure, Result, optional};
use crate::terminal::print;
use crate::untyped::{items, string};

use super::command_line::CommandLine;
use super::limits;
use super::lists::fetch;
use super::rows::{self, Field};

fn no_user(user: &str) -> Failure {
    Failure::new(EX_NOUSER, format!("User {user} does not exist")).next_step("list_users")
}

fn find(client: &Client, user: &str) -> Result<Option<Value>> {
    optional(client.get(&api_path(["users", user])))
}

fn existing(client: &Client, user: &str) -> Result<Value> {
    find(client, user)?.ok_or_else(|| no_user(user))
}

/// Updates an existing user through a definitions import, because the users endpoint refuses to
/// change a user with the `protected` tag.
fn change(client: &Client, mut found: Value, fields: Value) -> Result<()> {
    if let (Value::Object(user), Value::Object(fields)) = (&mut found, fields) {
        if fields.contains_key("password") {
            user.remove("password_hash");
            user.remove("hashing_algorithm");
        }
        user.extend(fields);
    }
    client.post("/api/definitions", &json!({"users": [found]}))?;
    Ok(())
}

/// Returns the user and password arguments. A missing password is read from standard input.
fn user_and_password(command_line: &CommandLine) -> Result<(&str, String)> {
    match command_line.arguments() {
        [user] => match crate::input::read_secret("-")? {
            // rabbitmq: an empty password changes nothing
            none if none.is_empty() => Err(Failure::new(
                EX_DATAERR,
                "Password is not provided via argument or stdin",
            )),
            password => Ok((user, password)),
        },
        _ => {
            let [user, password] = command_line.exact_arguments(["username", "password"])?;
            Ok((user, password.to_owned()))
        }
    }
}

pub(super) fn add_user(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let (user, password) = user_and_password(command_line)?;
    let body = match command_line.has("pre-hashed-password") {
        false => json!({"password": password, "tags": ""}),
        true if BASE64_STANDARD.decode(&password).is_ok() => {
            json!({"password_hash": password, "tags": ""})
        }
        true => {
            let what = "Could not Base64 decode provided password hash value";
            return Err(Failure::new(EX_USAGE, what).next_step("hash_password PASSWORD"));
        }
    };
    command_line.banner(&format!("Adding user \"{user}\" ..."));
    let client = context.client()?;
    if find(client, user)?.is_some() {
        return Err(
            Failure::new(EX_SOFTWARE, format!("User \"{user}\" already exists"))
                .next_step(format!("change_password {user} PASSWORD")),
        );
    }
    client.put(&api_path(["users", user]), &body)?;
    command_line.banner(
        "Done. Don't forget to grant the user permissions to some virtual hosts! \
         See 'sluicectl declare permissions --help' to learn more.",
    );
    Ok(())
}

// rabbitmq: deleting an unknown user is a success
pub(super) fn delete_user(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [user] = command_line.exact_arguments(["username"])?;
    command_line.banner(&format!("Deleting user \"{user}\" ..."));
    let client = context.client()?;
    let Some(found) = find(client, user)? else {
        return Ok(());
    };
    if items(&found, "tags").iter().any(|tag| tag == "protected") {
        change(client, found, json!({"tags": []}))?;
    }
    optional(client.delete(&api_path(["users", user]))).map(drop)
}

pub(super) fn change_password(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let (user, password) = user_and_password(command_line)?;
    command_line.banner(&format!("Changing password for user \"{user}\" ..."));
    let client = context.client()?;
    let found = existing(client, user)?;
    change(client, found, json!({"password": password}))
}

pub(super) fn clear_password(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [user] = command_line.exact_arguments(["username"])?;
    command_line.banner(&format!("Clearing password for user \"{user}\" ..."));
    let client = context.client()?;
    let found = existing(client, user)?;
    change(client, found, json!({"password_hash": ""}))
}

pub(super) fn set_user_tags(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let Some((user, tags)) = command_line.arguments().split_first() else {
        return command_line.exact_arguments(["username"]).map(|_| ());
    };
    let listed = tags.join(", ");
    command_line.banner(&format!(
        "Setting tags for user \"{user}\" to [{listed}] ..."
    ));
    let client = context.client()?;
    let found = existing(client, user)?;
    change(client, found, json!({"tags": tags}))
}

pub(super) fn authenticate_user(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let (user, password) = user_and_password(command_line)?;
    command_line.banner(&format!("Authenticating user \"{user}\" ..."));
    if !is_password_valid(context, user, &password)? {
        let what = format!("Error: failed to authenticate user \"{user}\"");
        return Err(
            Failure::new(EX_DATAERR, what).why(format!("user '{user}' - invalid credentials"))
        );
    }
    print("Success\n");
    Ok(())
}

/// Returns whether the broker accepts this password for the user.
pub(super) fn is_password_valid(
    context: &CommandContext,
    user: &str,
    password: &str,
) -> Result<bool> {
    let client = context.client()?.clone().with_credentials(user, password);
    match client.get("/api/whoami") {
        Ok(_) => Ok(true),
        // The password is correct, but the user has no tag that allows HTTP API access.
        Err(ClientError::Refused { ref error, .. }) if error == "not_authorised" => Ok(true),
        Err(ClientError::Refused { status: 401, .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn clear_auth_backend_cache(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    command_line.exact_arguments([])?;
    command_line.banner("Clearing the cache of the authentication back ends on all nodes ...");
    context.client()?.delete("/api/auth/cache")?;
    Ok(())
}

pub(super) fn hash_password(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [password] = command_line.exact_arguments(["password"])?;
    command_line.banner(&format!("Will hash password {password}"));
    let client = context.client()?;
    let path = "/api/auth/hash_password";
    let hash = match client.post(path, &json!({"password": password})) {
        // rabbitmq: up to 4.3, it takes the password only in the path
        Err(ClientError::Refused {
            status: 404 | 405, ..
        }) => client.get(&format!("{path}/{}", encoded(password)))?,
        other => other?,
    };
    print(&format!("{}\n", string(&hash, "ok")));
    Ok(())
}

pub(super) fn list_users(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    command_line.banner("Listing users ...");
    let fields = [("user", "name"), ("tags", "tags")];
    rows::show(command_line, &fetch(context, "/api/users")?, &fields)
}

pub(super) fn set_permissions(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [user, configure, write, read] =
        command_line.exact_arguments(["username", "conf", "write", "read"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Setting permissions for user \"{user}\" in vhost \"{vhost}\" ..."
    ));
    let client = context.client()?;
    existing(client, user)?;
    let body = json!({"configure": configure, "write": write, "read": read});
    client.put(&api_path(["permissions", vhost, user]), &body)?;
    Ok(())
}

pub(super) fn set_permissions_globally(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [user, configure, write, read] =
        command_line.exact_arguments(["username", "conf", "write", "read"])?;
    if command_line.option("vhost").is_some() {
        let what = "set_permissions_globally does not support --vhost";
        return Err(Failure::new(EX_USAGE, what).next_step("set_permissions -p VHOST"));
    }
    command_line.banner(&format!(
        "Setting permissions for user \"{user}\" in all virtual hosts ..."
    ));
    let client = context.client()?;
    existing(client, user)?;
    let body = json!({"configure": configure, "write": write, "read": read});
    for vhost in fetch(context, "/api/vhosts")? {
        let path = api_path(["permissions", string(&vhost, "name"), user]);
        client.put(&path, &body)?;
    }
    Ok(())
}

pub(super) fn clear_permissions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [user] = command_line.exact_arguments(["username"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Clearing permissions for user \"{user}\" in vhost \"{vhost}\" ..."
    ));
    let client = context.client()?;
    existing(client, user)?;
    optional(client.delete(&api_path(["permissions", vhost, user]))).map(drop)
}

const PERMISSION: &[Field] = &[
    ("configure", "configure"),
    ("write", "write"),
    ("read", "read"),
];

pub(super) fn list_permissions(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!("Listing permissions for vhost \"{vhost}\" ..."));
    let rows = fetch(context, &api_path(["vhosts", vhost, "permissions"]))?;
    let fields = [&[("user", "user")], PERMISSION].concat();
    rows::show(command_line, &rows, &fields)
}

pub(super) fn list_user_permissions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [user] = command_line.exact_arguments(["username"])?;
    command_line.banner(&format!("Listing permissions for user \"{user}\" ..."));
    existing(context.client()?, user)?;
    let rows = fetch(context, &api_path(["users", user, "permissions"]))?;
    let fields = [&[("vhost", "vhost")], PERMISSION].concat();
    rows::show(command_line, &rows, &fields)
}

pub(super) fn set_topic_permissions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [user, exchange, write, read] =
        command_line.exact_arguments(["username", "exchange", "write", "read"])?;
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Setting topic permissions on \"{exchange}\" for user \"{user}\" in vhost \"{vhost}\" ..."
    ));
    let client = context.client()?;
    existing(client, user)?;
    let body = json!({"exchange": exchange, "write": write, "read": read});
    client.put(&api_path(["topic-permissions", vhost, user]), &body)?;
    Ok(())
}

pub(super) fn clear_topic_permissions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let vhost = command_line.vhost();
    let arguments = command_line.argument_strs();
    let user = match arguments[..] {
        [user, _exchange] => user,
        _ => command_line.exact_arguments(["username"])?[0],
    };
    let path = api_path(["topic-permissions", vhost].into_iter().chain(arguments));
    command_line.banner(&format!(
        "Clearing topic permissions for user \"{user}\" in vhost \"{vhost}\" ..."
    ));
    optional(context.client()?.delete(&path)).map(drop)
}

const TOPIC: &[Field] = &[
    ("exchange", "exchange"),
    ("write", "write"),
    ("read", "read"),
];

pub(super) fn list_topic_permissions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let vhost = command_line.vhost();
    command_line.banner(&format!(
        "Listing topic permissions for vhost \"{vhost}\" ..."
    ));
    let rows = fetch(context, &api_path(["vhosts", vhost, "topic-permissions"]))?;
    let fields = [&[("user", "user")], TOPIC].concat();
    rows::show(command_line, &rows, &fields)
}

pub(super) fn list_user_topic_permissions(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [user] = command_line.exact_arguments(["username"])?;
    command_line.banner(&format!(
        "Listing topic permissions for user \"{user}\" ..."
    ));
    existing(context.client()?, user)?;
    let rows = fetch(context, &api_path(["users", user, "topic-permissions"]))?;
    let fields = [&[("vhost", "vhost")], TOPIC].concat();
    rows::show(command_line, &rows, &fields)
}

pub(super) fn set_user_limits(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let [user, limits] = command_line.exact_arguments(["username", "definition"])?;
    command_line.banner(&format!(
        "Setting user limits to \"{limits}\" for user \"{user}\" ..."
    ));
    let client = context.client()?;
    existing(client, user)?;
    let limits: Map<String, Value> = crate::arguments::json_object(limits)?;
    for (name, value) in limits {
        let path = api_path(["user-limits", user, &name]);
        client.put(&path, &json!({"value": value}))?;
    }
    Ok(())
}

pub(super) fn clear_user_limits(
    context: &CommandContext,
    command_line: &CommandLine,
) -> Result<()> {
    let [user, which] = command_line.exact_arguments(["username", "limit|all"])?;
    command_line.banner(&format!("Clearing {which} limits for user \"{user}\" ..."));
    let client = context.client()?;
    existing(client, user)?;
    match which {
        "all" => limits::clear_all(client, "user-limits", user),
        name => limits::clear(client, "user-limits", user, name),
    }
}

pub(super) fn list_user_limits(context: &CommandContext, command_line: &CommandLine) -> Result<()> {
    let client = context.client()?;
    if command_line.has("global") {
        command_line.banner("Listing limits for all users ...");
        let fields = [("user", "user"), ("limits", "value")];
        return rows::show(command_line, &fetch(context, "/api/user-limits")?, &fields);
    }
    let user = command_line.option("user").unwrap_or("guest");
    command_line.banner(&format!("Listing limits for user \"{user}\" ..."));
    let value = limits::fetch(client, "user-limits", user)?;
    print(&format!("{}\n", Value::Object(value)));
    Ok(())
}
