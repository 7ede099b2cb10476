//! Requests temporary credentials from STS, a container's agent or EC2's metadata service.
//!
//! **Invariant:** an endpoint is contacted only if a setting, a variable or the profile selects it.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ringlog_config::{StoreSettings, decode_properties};
use rusty_s3::credentials::Ec2SecurityCredentialsMetadataResponse as CredentialsDocument;
use ureq::http::{Response, Uri};
use ureq::{Agent, Body, RequestBuilder};

use super::client::{aws_endpoint, is_loopback, new_agent};
use super::environment::{Environment, Profile, read_file};
use super::errors::{ErrorResponse, broken, element, rejected, unavailable};
use super::renewal::Temporary;
use crate::store::StoreError;

const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
const RESPONSE_SIZE_MAX: u64 = 64 << 10;

const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";
const ECS_HOST: &str = "169.254.170.2";
/// Besides loopback addresses, only these agents of ECS and EKS may be reached without TLS.
const CONTAINER_HOSTS: [&str; 4] = [ECS_HOST, "169.254.170.23", "fd00:ec2::23", "localhost"];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Role {
    WebIdentity {
        arn: String,
        token_file: PathBuf,
        session_name: String,
        /// `None` for AWS's STS in the bucket's region.
        endpoint: Option<String>,
    },
    Container {
        url: String,
    },
    Instance {
        endpoint: String,
    },
}

/// The server that issues a role's credentials.
struct Issuer {
    agent: Agent,
    /// The host and port, for messages.
    name: String,
}

impl Role {
    /// Returns the first role that is configured. Sends nothing.
    pub(super) fn select(
        settings: &StoreSettings,
        environment: &Environment,
        profile: &Profile,
    ) -> Result<Option<Role>, StoreError> {
        if let Some(role) = web_identity(environment, profile)? {
            return Ok(Some(role));
        }
        if let Some(role) = container(environment)? {
            return Ok(Some(role));
        }
        let disabled = environment.first(&["AWS_EC2_METADATA_DISABLED"]);
        let endpoint = environment.first(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]);
        let endpoint = endpoint.or(settings.uses_instance_role.then_some(INSTANCE_ENDPOINT));
        if endpoint
            .and(disabled)
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
        {
            return Err(rejected(
                "AWS_EC2_METADATA_DISABLED forbids the instance role; unset it, or set an access \
                 key",
            ));
        }
        Ok(endpoint.map(|it| Role::Instance {
            endpoint: it.trim_end_matches('/').to_owned(),
        }))
    }

    /// Reads token files again each time, because their platforms rotate them.
    pub(super) fn request(
        &self,
        settings: &StoreSettings,
        environment: &Environment,
        region: &str,
    ) -> Result<Temporary, StoreError> {
        let issuer = |url: &str| Issuer::new(url, settings, environment);
        let (kind, remedy, issued) = match self {
            Role::WebIdentity {
                arn,
                token_file,
                session_name,
                endpoint,
            } => {
                let url = endpoint.clone().unwrap_or(aws_endpoint("sts", region));
                let issued =
                    issuer(&url).and_then(|it| it.assume(&url, arn, session_name, token_file));
                (
                    "web identity",
                    "the token file and the role's trust policy",
                    issued,
                )
            }
            Role::Container { url } => {
                let issued = issuer(url).and_then(|it| it.container_role(url, environment));
                ("container", "the role of the task or pod", issued)
            }
            Role::Instance { endpoint } => {
                let issued = issuer(endpoint).and_then(|it| it.instance_role(endpoint));
                (
                    "instance",
                    "the instance profile, and in a container the hop limit",
                    issued,
                )
            }
        };
        issued.map_err(|error| {
            let cause = format!("the {kind} role has no credentials: {error}; check {remedy}");
            StoreError::new(error.kind, cause)
        })
    }
}

fn web_identity(environment: &Environment, profile: &Profile) -> Result<Option<Role>, StoreError> {
    let value = |variable, key| environment.first(&[variable]).or(profile.get(key));
    let Some(path) = value("AWS_WEB_IDENTITY_TOKEN_FILE", "web_identity_token_file") else {
        return Ok(None);
    };
    let arn = value("AWS_ROLE_ARN", "role_arn");
    let arn = arn.ok_or_else(|| rejected("the web identity has no role; set AWS_ROLE_ARN"))?;
    let endpoint = environment.first(&["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"]);
    let endpoint = endpoint.or(profile.get("endpoint_url"));
    // A token for another provider must not be sent to AWS.
    if endpoint.is_none() && !arn.starts_with("arn:aws") {
        return Err(rejected(
            "the role's ARN is not one of AWS; correct it, or set AWS_ENDPOINT_URL_STS",
        ));
    }
    let session_name = value("AWS_ROLE_SESSION_NAME", "role_session_name");
    Ok(Some(Role::WebIdentity {
        arn: arn.to_owned(),
        token_file: environment.expand(path).unwrap_or(path.into()),
        session_name: session_name.unwrap_or("ringlog").to_owned(),
        endpoint: endpoint.map(str::to_owned),
    }))
}

fn container(environment: &Environment) -> Result<Option<Role>, StoreError> {
    if let Some(path) = environment.first(&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]) {
        let url = format!("http://{ECS_HOST}/{}", path.trim_start_matches('/'));
        return Ok(Some(Role::Container { url }));
    }
    let Some(url) = environment.first(&["AWS_CONTAINER_CREDENTIALS_FULL_URI"]) else {
        return Ok(None);
    };
    let uri: Uri = url.parse().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    if uri.scheme_str() != Some("https") && !is_loopback(host) && !CONTAINER_HOSTS.contains(&host) {
        return Err(rejected(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI must be an https: URL, or name a loopback address \
             or the agent of ECS or EKS",
        ));
    }
    Ok(Some(Role::Container {
        url: url.to_owned(),
    }))
}

impl Issuer {
    fn new(
        url: &str,
        settings: &StoreSettings,
        environment: &Environment,
    ) -> Result<Issuer, StoreError> {
        let uri: Uri = url.parse().unwrap_or_default();
        let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else {
            return Err(rejected("its endpoint is not an http: or https: URL"));
        };
        let has_tls = scheme == "https";
        let port = uri.port_u16().unwrap_or(if has_tls { 443 } else { 80 });
        Ok(Issuer {
            agent: new_agent(has_tls.then_some((host, port)), settings, environment)?,
            name: format!("{host}:{port}"),
        })
    }

    fn assume(
        &self,
        url: &str,
        arn: &str,
        session_name: &str,
        token_file: &Path,
    ) -> Result<Temporary, StoreError> {
        let token = read_token(token_file)?;
        let response = limited(self.agent.post(url)).send_form([
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            ("RoleArn", arn),
            ("RoleSessionName", session_name),
            ("WebIdentityToken", &token),
        ]);
        let document = self.body(response, &token)?;
        let fields = serde_json::json!({
            "AccessKeyId": element(&document, "AccessKeyId"),
            "SecretAccessKey": element(&document, "SecretAccessKey"),
            "Token": element(&document, "SessionToken"),
            "Expiration": element(&document, "Expiration"),
        });
        self.parse(&fields.to_string())
    }

    fn container_role(
        &self,
        url: &str,
        environment: &Environment,
    ) -> Result<Temporary, StoreError> {
        let token = match environment.first(&["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]) {
            Some(path) => Some(read_token(Path::new(path))?),
            None => environment
                .first(&["AWS_CONTAINER_AUTHORIZATION_TOKEN"])
                .map(str::to_owned),
        };
        let mut request = limited(self.agent.get(url));
        if let Some(token) = &token {
            request = request.header("authorization", token);
        }
        self.parse(&self.body(request.call(), &token.unwrap_or_default())?)
    }

    /// Uses IMDSv2 only.
    fn instance_role(&self, endpoint: &str) -> Result<Temporary, StoreError> {
        let request = limited(self.agent.put(format!("{endpoint}/latest/api/token")));
        let request = request.header("x-aws-ec2-metadata-token-ttl-seconds", "60");
        let token = self.body(request.send_empty(), "")?;
        let get = |name: &str| {
            let url = format!("{endpoint}/latest/meta-data/iam/security-credentials/{name}");
            let request = limited(self.agent.get(url));
            let request = request.header("x-aws-ec2-metadata-token", token.trim());
            self.body(request.call(), &token)
        };
        self.parse(&get(get("")?.trim())?)
    }

    /// Returns the body of a successful response. Errors omit `token`.
    fn body(
        &self,
        response: Result<Response<Body>, ureq::Error>,
        token: &str,
    ) -> Result<String, StoreError> {
        let secrets = Vec::from_iter(token.split_whitespace());
        let failed = |error| broken(&error, &self.name, &secrets);
        let mut response = response.map_err(failed)?;
        let body = response.body_mut().with_config().limit(RESPONSE_SIZE_MAX);
        let body = body.read_to_string().map_err(failed)?;
        if response.status() == 200 {
            return Ok(body);
        }
        let error = ErrorResponse::parse(response.status().as_u16(), &body);
        let cause = error.cause(&self.name, &secrets);
        Err(if error.is_transient() {
            unavailable(cause)
        } else {
            rejected(cause)
        })
    }

    fn parse(&self, json: &str) -> Result<Temporary, StoreError> {
        // The parser's error could quote a secret.
        let invalid = |_| unavailable(format!("{} responded without a valid key", self.name));
        let document = CredentialsDocument::deserialize(json).map_err(invalid)?;
        let expiry = u64::try_from(document.expiration().as_second()).unwrap_or(0);
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Ok(Temporary {
            lifetime: Duration::from_secs(expiry).saturating_sub(now),
            credentials: document.into_credentials(),
        })
    }
}

fn limited<B>(request: RequestBuilder<B>) -> RequestBuilder<B> {
    request
        .config()
        .timeout_global(Some(REQUEST_TIME_MAX))
        .build()
}

fn read_token(path: &Path) -> Result<String, StoreError> {
    let bytes = read_file(path).map_err(|error| error.to_string());
    let cause = match bytes.and_then(|bytes| decode_properties(&bytes)) {
        Ok(text) if text.trim().lines().count() == 1 => return Ok(text.trim().to_owned()),
        Ok(_) => "it must have exactly one line".to_owned(),
        Err(cause) => cause,
    };
    Err(rejected(format!(
        "cannot read the token file {}: {cause}",
        path.display()
    )))
}
