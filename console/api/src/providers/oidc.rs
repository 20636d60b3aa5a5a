//! The OpenID Connect authorization code flow, with PKCE. The browser keeps the verifier between
//! the two steps, so that they may reach different proxies.

use super::{ExternalUser, TIMEOUT, failure};
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation, jwk::JwkSet};
use reqwest::{Client, RequestBuilder, Url, header::CONTENT_TYPE};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use shardline_admin::{error::OperationError, secret};
use shardline_base::chain;
use shardline_policy::console_login::{OidcLogin, secure_url};

const CLIENT_SECRET: &str = "SHARDLINE_OIDC_CLIENT_SECRET";
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const NAME_MAX: usize = 128;

/// The start of a login at the provider.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct OidcStart {
    /// Where to send the browser.
    url: String,
    /// The provider returns this value with the code; check that it does.
    state: String,
    /// Keep this secret, and send it to `/login` with the code.
    verifier: String,
}

/// The provider's discovery document.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: String,
}

fn digest(text: &str) -> String {
    BASE64URL_NOPAD.encode(secret::hash(text).as_ref())
}

/// The nonce is derived from the verifier, which ties an ID token to the browser that asked.
fn nonce(verifier: &str) -> String {
    digest(&format!("nonce {verifier}"))
}

async fn fetch<T: DeserializeOwned>(what: &str, request: RequestBuilder) -> Result<T, String> {
    let unreachable = |error: reqwest::Error| format!("cannot read {what}: {}", chain(&error));
    let (mut response, mut body) = (request.send().await.map_err(unreachable)?, Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(format!("{what} exceeds {RESPONSE_BYTES_MAX} bytes"));
        }
    }
    if !response.status().is_success() {
        let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = problem["error"].as_str().unwrap_or_default();
        return Err(format!("cannot read {what}: HTTP {} {code:.64}", response.status()));
    }
    serde_json::from_slice(&body).map_err(|error| format!("{what} is invalid: {error}"))
}

async fn discover(provider: &OidcLogin) -> Result<(Client, Discovery), String> {
    let client = shardline_admin::http::client(TIMEOUT)?;
    let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
    let found: Discovery = fetch("the discovery document", client.get(url)).await?;
    match found.issuer == provider.issuer {
        true => Ok((client, found)),
        false => {
            Err(format!("the provider's issuer is {:?}, not {:?}", found.issuer, provider.issuer))
        }
    }
}

/// Returns the provider's login page, for a new login.
pub(crate) async fn start(provider: &OidcLogin) -> Result<OidcStart, OperationError> {
    let (state, verifier) = (secret::generate()?, secret::generate()?);
    let found = discover(provider).await;
    let url =
        found.and_then(|(_, it)| secure_url("authorization_endpoint", &it.authorization_endpoint));
    let mut url = url.map_err(|why| failure("OpenID Connect", why))?;
    url.query_pairs_mut().extend_pairs([
        ("response_type", "code"),
        ("client_id", &provider.client_id),
        ("redirect_uri", &provider.redirect_url),
        ("scope", provider.scopes.as_deref().unwrap_or("openid profile groups")),
        ("state", &state),
        ("nonce", &nonce(&verifier)),
        ("code_challenge", &digest(&verifier)),
        ("code_challenge_method", "S256"),
    ]);
    Ok(OidcStart { url: url.into(), state, verifier })
}

/// Redeems an authorization code.
pub(crate) async fn authenticate(
    provider: &OidcLogin,
    code: &str,
    verifier: &str,
) -> Result<ExternalUser, OperationError> {
    user(provider, code, verifier).await.map_err(|why| failure("OpenID Connect", why))
}

async fn user(provider: &OidcLogin, code: &str, verifier: &str) -> Result<ExternalUser, String> {
    let (client, found) = discover(provider).await?;
    let tokens = redeem(
        &client,
        provider,
        secure_url("token_endpoint", &found.token_endpoint)?,
        [code, verifier],
    )
    .await?;
    let keys =
        fetch("the signing keys", client.get(secure_url("jwks_uri", &found.jwks_uri)?)).await?;
    let claims = verify(provider, &keys, &tokens.id_token, verifier)?;
    let user_claim = provider.user_claim.as_deref().unwrap_or("preferred_username");
    let groups_claim = provider.groups_claim.as_deref().unwrap_or("groups");
    let mut more = Value::Null;
    if let Some(url) = &found.userinfo_endpoint
        && (claims[user_claim].is_null() || claims[groups_claim].is_null())
    {
        let request = client.get(secure_url("userinfo_endpoint", url)?);
        more = fetch("the user's claims", request.bearer_auth(&tokens.access_token)).await?;
        if more["sub"] != claims["sub"] {
            return Err("the user's claims are not those of the ID token's subject".to_owned());
        }
    }
    let claim = |name: &str| claims.get(name).unwrap_or(&more[name]);
    let is_name =
        |name: &&str| (1..=NAME_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let name = claim(user_claim).as_str().filter(is_name);
    let name = name.ok_or_else(|| format!("the claim {user_claim} has no user name"))?;
    let groups = claim(groups_claim);
    let groups = groups.as_array().map_or(std::slice::from_ref(groups), Vec::as_slice);
    let role = provider.roles.highest(|group| groups.iter().any(|one| one == group));
    Ok(ExternalUser { name: name.to_lowercase(), role })
}

async fn redeem(
    client: &Client,
    provider: &OidcLogin,
    url: Url,
    [code, verifier]: [&str; 2],
) -> Result<Tokens, String> {
    let form = url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs([
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", &provider.redirect_url),
            ("client_id", &provider.client_id),
        ])
        .finish();
    let encoded =
        |text: &str| String::from_iter(url::form_urlencoded::byte_serialize(text.as_bytes()));
    let mut request = client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    if let Ok(secret) = std::env::var(CLIENT_SECRET) {
        request = request.basic_auth(encoded(&provider.client_id), Some(encoded(&secret)));
    }
    fetch("the tokens", request.body(form)).await
}

/// Checks an ID token's signature, issuer, audience, expiry and nonce, and returns its claims.
fn verify(
    provider: &OidcLogin,
    keys: &JwkSet,
    token: &str,
    verifier: &str,
) -> Result<Value, String> {
    let invalid = |error: jsonwebtoken::errors::Error| format!("the ID token is invalid: {error}");
    let header = jsonwebtoken::decode_header(token).map_err(invalid)?;
    let key = header.kid.as_ref().map_or(keys.keys.first(), |id| keys.find(id));
    let key = key.filter(|_| !AlgorithmFamily::Hmac.algorithms().contains(&header.alg));
    let key = key.ok_or("the ID token is not signed with one of the provider's public keys")?;
    let mut rules = Validation::new(header.alg);
    rules.set_issuer(&[&provider.issuer]);
    rules.set_audience(&[&provider.client_id]);
    rules.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    let key = DecodingKey::from_jwk(key).map_err(invalid)?;
    let claims: Value = jsonwebtoken::decode(token, &key, &rules).map_err(invalid)?.claims;
    match claims["nonce"] == nonce(verifier) {
        true => Ok(claims),
        false => Err("the ID token belongs to another login".to_owned()),
    }
}
