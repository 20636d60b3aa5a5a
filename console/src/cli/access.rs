//! The `shardline user`, `role`, `token`, `console` and `whoami` commands.

use super::{
    access_arguments::{
        PasswordArguments, TokenVerb, UserAddArguments, UserUpdateArguments, UserVerb,
    },
    arguments::Output,
    confirm,
    job::print_json,
    operator_arguments::ApiArguments,
    shard::client,
    show::table,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_api::{
    handlers::{
        Empty,
        access::{RoleView, TokenRequest, TokenView, UserChange, UserRequest, UserView},
        session::LinkView,
    },
    identity::SessionInfo,
};
use shardline_operations::view::Listing;
use std::io::{IsTerminal, Read};

/// Environment variable that supplies a new password.
const NEW_PASSWORD: &str = "SHARDLINE_NEW_PASSWORD";
/// Maximum number of bytes read for a password on standard input.
const FILE_BYTES_MAX: u64 = 4_096;

/// Runs `shardline user`.
pub(super) async fn user(verb: &UserVerb) -> Result<(), Failure> {
    match verb {
        UserVerb::List(api) => {
            let all: Listing<UserView> = client(api)?.get("/api/v1/users").await?;
            print_output(&all, api.output, || users(&all.items))
        }
        UserVerb::Add(arguments) => add(arguments).await,
        UserVerb::Update(arguments) => update(arguments).await,
        UserVerb::Remove(arguments) => {
            let name = &arguments.name;
            if arguments.consent.dry_run {
                println!("would remove user {name} and their tokens");
                return Ok(());
            }
            confirm::ask(&format!("remove user {name}"), name, arguments.consent)?;
            let path = format!("/api/v1/users/{}:remove", percent_encode(name));
            let Empty {} = client(&arguments.api)?.post(&path, &Empty {}).await?;
            print_output(&Empty {}, arguments.api.output, || format!("✓ user {name} removed"))
        }
    }
}

async fn add(arguments: &UserAddArguments) -> Result<(), Failure> {
    let password = password(&arguments.password)?.ok_or_else(|| {
        Failure::new(ExitReason::Usage, "no password given")
            .hint(format!("pass --password-file FILE or set {NEW_PASSWORD}"))
    })?;
    let (name, role) = (arguments.name.clone(), arguments.role.clone());
    let request = UserRequest { name, role, password };
    let user: UserView = client(&arguments.api)?.post("/api/v1/users", &request).await?;
    print_output(&user, arguments.api.output, || {
        format!("✓ user {} created with role {}", user.name, user.role)
    })
}

async fn update(arguments: &UserUpdateArguments) -> Result<(), Failure> {
    let disabled = match (arguments.disable, arguments.enable) {
        (true, _) => Some(true),
        (false, true) => Some(false),
        (false, false) => None,
    };
    let password = password(&arguments.password)?;
    let request = UserChange { role: arguments.role.clone(), password, disabled };
    if request == UserChange::default() {
        return Err(Failure::new(ExitReason::Usage, "no changes specified")
            .hint("pass --role, --password-file, --disable or --enable"));
    }
    let path = format!("/api/v1/users/{}:update", percent_encode(&arguments.name));
    let user: UserView = client(&arguments.api)?.post(&path, &request).await?;
    print_output(&user, arguments.api.output, || users(std::slice::from_ref(&user)))
}

/// Reads a password from a file, standard input or the environment; `None` if none is given.
fn password(arguments: &PasswordArguments) -> Result<Option<String>, Failure> {
    let failed = |error: std::io::Error| {
        Failure::new(ExitReason::Unavailable, format!("cannot read the password: {error}"))
    };
    let text = match &arguments.password_file {
        Some(path) if path.as_os_str() == "-" => {
            if std::io::stdin().is_terminal() {
                eprintln!("Type the password, then press Enter and Ctrl-D:");
            }
            let mut text = String::new();
            std::io::stdin().take(FILE_BYTES_MAX).read_to_string(&mut text).map_err(failed)?;
            Some(text)
        }
        Some(path) => Some(std::fs::read_to_string(path).map_err(failed)?),
        None => std::env::var(NEW_PASSWORD).ok(),
    };
    Ok(text.map(|text| shardline_config::environment::password_in(&text).to_owned()))
}

/// Runs `shardline role list`.
pub(super) async fn roles(api: &ApiArguments) -> Result<(), Failure> {
    let all: Listing<RoleView> = client(api)?.get("/api/v1/roles").await?;
    print_output(&all, api.output, || {
        let mut table = table(&["ROLE", "SCOPES"]);
        for role in &all.items {
            table.add_row([role.name.clone(), role.scopes.join(" ")]);
        }
        table.to_string()
    })
}

/// Runs `shardline token`.
pub(super) async fn token(verb: &TokenVerb) -> Result<(), Failure> {
    match verb {
        TokenVerb::List(api) => {
            let all: Listing<TokenView> = client(api)?.get("/api/v1/tokens").await?;
            print_output(&all, api.output, || tokens(&all.items))
        }
        TokenVerb::Add(arguments) => {
            let request = TokenRequest {
                name: arguments.name.clone(),
                scopes: arguments.scopes.clone(),
                days: arguments.days,
                user: arguments.user.clone(),
            };
            let token: TokenView = client(&arguments.api)?.post("/api/v1/tokens", &request).await?;
            print_output(&token, arguments.api.output, || {
                let secret = token.secret.as_deref().unwrap_or("-");
                format!(
                    "✓ token {} created for user {}; its secret is shown only once:\n{secret}",
                    token.id, token.user
                )
            })
        }
        TokenVerb::Revoke(arguments) => {
            let path = format!("/api/v1/tokens/{}:revoke", percent_encode(&arguments.id));
            let Empty {} = client(&arguments.api)?.post(&path, &Empty {}).await?;
            print_output(&Empty {}, arguments.api.output, || {
                format!("✓ token {} revoked", arguments.id)
            })
        }
    }
}

/// Runs `shardline console`.
pub(super) async fn console(api: &ApiArguments) -> Result<(), Failure> {
    let client = client(api)?;
    let made: LinkView = client.post("/api/v1/login-links", &Empty {}).await?;
    print_output(&made, api.output, || {
        format!(
            "{}/?login={}\nThis link works once and expires in 15 minutes.",
            client.url(),
            made.link
        )
    })
}

/// Runs `shardline whoami`.
pub(super) async fn whoami(api: &ApiArguments) -> Result<(), Failure> {
    let session: Option<SessionInfo> = client(api)?.get("/api/v1/session").await?;
    let session = session.ok_or_else(|| {
        Failure::new(ExitReason::Unavailable, "not authenticated to the API")
            .hint("pass --token-file FILE or set SHARDLINE_TOKEN")
    })?;
    print_output(&session, api.output, || {
        format!("{} · {} · {}", session.user, session.role, session.scopes.join(" "))
    })
}

/// Prints `value` as JSON, or the result of `text` for table output.
pub(super) fn print_output(
    value: &impl serde::Serialize,
    output: Output,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(value),
        Output::Table => {
            println!("{}", text());
            Ok(())
        }
    }
}

/// Percent-encodes a name for use in a URL.
pub(super) fn percent_encode(name: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}

fn users(users: &[UserView]) -> String {
    let mut table = table(&["USER", "ROLE", "STATE", "CREATED"]);
    for user in users {
        let state = if user.disabled { "disabled" } else { "enabled" };
        let since = format_utc(user.created_unix_s);
        table.add_row([user.name.clone(), user.role.clone(), state.to_owned(), since]);
    }
    table.to_string()
}

fn tokens(tokens: &[TokenView]) -> String {
    let mut table = table(&["TOKEN", "NAME", "USER", "SCOPES", "EXPIRES"]);
    for token in tokens {
        table.add_row([
            token.id.clone(),
            token.name.clone(),
            token.user.clone(),
            token.scopes.join(" "),
            token.expires_unix_s.map_or_else(|| "never".to_owned(), format_utc),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_paths() {
        assert_eq!(percent_encode("li.wei"), "li.wei");
        assert_eq!(percent_encode("a/b:c é"), "a%2Fb%3Ac%20%C3%A9");
    }
}
