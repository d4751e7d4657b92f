//! Decides where credentials come from, without a request: the first that is configured of
//! variables with a key, a web identity, the profile, the container's endpoint, the EC2 instance.
//!
//! Always holds: a source that is configured in part is an error, never a reason to go on to the
//! next, which would be another identity. Instance metadata is not used for a storage other than
//! AWS.

use super::profiles::{Files, Section};
use super::settings::{Settings, parse_url};
use crate::error::{AwsConfigError, RequestError};
use rusty_s3::Credentials;
use std::net::IpAddr;
use std::path::PathBuf;

/// The longest chain of `source_profile` references.
const PROFILE_DEPTH_MAX: usize = 8;
/// The agent of ECS.
const ECS_HOST: &str = "169.254.170.2";
/// Hosts besides loopback that may receive a container's token without TLS: the agents of ECS and
/// EKS.
const CONTAINER_HOSTS: [&str; 4] = ["localhost", ECS_HOST, "169.254.170.23", "fd00:ec2::23"];
const INSTANCE_IPV4: &str = "http://169.254.169.254";
const INSTANCE_IPV6: &str = "http://[fd00:ec2::254]";

/// Where credentials come from.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Source {
    Environment(Credentials),
    /// The key of a profile. Its files are read again when the storage rejects it.
    Profile(Files, String),
    /// A profile's `credential_process`.
    Process(String),
    WebIdentity(Role, PathBuf),
    AssumedRole(Role, Box<Source>),
    Container {
        url: String,
        token: Option<String>,
        token_file: Option<PathBuf>,
    },
    /// The endpoint of the instance metadata service.
    Instance(String),
}

/// A role to assume through STS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Role {
    pub(super) arn: String,
    pub(super) session_name: Option<String>,
    pub(super) external_id: Option<String>,
    pub(super) duration_seconds: Option<String>,
}

impl Source {
    pub(super) fn choose(settings: &Settings<'_>) -> Result<Self, RequestError> {
        let links = [environment, web_identity, selected_profile, container, instance];
        let found = links.iter().find_map(|link| link(settings).transpose());
        let source = found.unwrap_or_else(|| Err(AwsConfigError::NoCredentials.into()))?;

        if settings.profile != "default" && settings.selected().is_none() {
            let unknown = AwsConfigError::UnknownProfile(settings.profile.clone());
            tracing::warn!("no settings of a profile apply, such as encryption: {unknown}");
        }
        Ok(source)
    }

    /// A description for messages.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Environment(_) => "the environment".to_owned(),
            Self::Profile(_, name) => format!("the profile {name}"),
            Self::Process(_) => "the profile's credential_process".to_owned(),
            Self::WebIdentity(role, _) | Self::AssumedRole(role, _) => {
                format!("STS, for the role {}", role.arn)
            }
            Self::Container { .. } => "the container's credential endpoint".to_owned(),
            Self::Instance(url) => format!("the instance metadata service at {url}"),
        }
    }
}

type Link = Result<Option<Source>, RequestError>;

/// A key of the parts that are set; `Err` if one of the two that it needs is missing.
fn key(parts: [Option<String>; 3]) -> Result<Option<Credentials>, ()> {
    match parts {
        [Some(id), Some(secret), None] => Ok(Some(Credentials::new(id, secret))),
        [Some(id), Some(secret), Some(token)] => {
            Ok(Some(Credentials::new_with_token(id, secret, token)))
        }
        [None, None, _] => Ok(None),
        _ => Err(()),
    }
}

/// The static key of a profile.
pub(super) fn profile_key(name: &str, of: &Section) -> Result<Option<Credentials>, RequestError> {
    let parts = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
    key(parts.map(|part| of.get(part).cloned()))
        .map_err(|()| AwsConfigError::PartialProfileKey(name.to_owned()).into())
}

fn environment(settings: &Settings<'_>) -> Link {
    let parts = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    match key(parts.map(|name| settings.var(name))) {
        Ok(found) => Ok(found.map(Source::Environment)),
        Err(()) => Err(AwsConfigError::PartialKey.into()),
    }
}

fn web_identity(settings: &Settings<'_>) -> Link {
    let Some(file) = settings.var("AWS_WEB_IDENTITY_TOKEN_FILE") else { return Ok(None) };
    let Some(arn) = settings.setting("role_arn") else {
        return Err(AwsConfigError::NoRoleArn.into());
    };
    let role = Role { arn, session_name: settings.setting("role_session_name"), ..Role::default() };
    Ok(Some(Source::WebIdentity(role, file.into())))
}

fn selected_profile(settings: &Settings<'_>) -> Link {
    if settings.selected().is_none() && settings.profile == "default" {
        return Ok(None);
    }
    profile(settings, &settings.profile, 0)
}

/// `depth` profiles before this one have named the next as their source.
fn profile(settings: &Settings<'_>, name: &str, depth: usize) -> Link {
    let Some(section) = settings.profiles.section("profile", name) else {
        return Err(AwsConfigError::UnknownProfile(name.to_owned()).into());
    };
    if depth > PROFILE_DEPTH_MAX {
        return Err(AwsConfigError::ProfileDepth(PROFILE_DEPTH_MAX).into());
    }

    let get = |key: &str| section.get(key).cloned();
    let own_key = profile_key(name, section)?;
    let own_key = own_key.map(|_| Source::Profile(settings.files.clone(), name.to_owned()));

    // The key of a source profile ends the chain, even if that profile has a role as well.
    let Some(arn) = get("role_arn").filter(|_| depth == 0 || own_key.is_none()) else {
        let found = own_key.or_else(|| get("credential_process").map(Source::Process));
        if found.is_none() && section.keys().any(|key| key.starts_with("sso_")) {
            return Err(AwsConfigError::SingleSignOn(name.to_owned()).into());
        }
        return Ok(found);
    };

    let role = Role {
        arn,
        session_name: get("role_session_name"),
        external_id: get("external_id"),
        duration_seconds: get("duration_seconds"),
    };
    if let Some(file) = get("web_identity_token_file") {
        return Ok(Some(Source::WebIdentity(role, file.into())));
    }

    let source = match (get("source_profile"), get("credential_source").as_deref()) {
        (Some(other), None) if other == name => own_key,
        (Some(other), None) => profile(settings, &other, depth + 1)?,
        (None, Some("Environment")) => environment(settings)?,
        (None, Some("EcsContainer")) => container(settings)?,
        (None, Some("Ec2InstanceMetadata")) => instance(settings)?,
        _ => None,
    };

    match source {
        Some(source) => Ok(Some(Source::AssumedRole(role, Box::new(source)))),
        None => Err(AwsConfigError::RoleWithoutSource(name.to_owned()).into()),
    }
}

fn host_of(url: &str) -> Result<String, RequestError> {
    Ok(parse_url(url)?.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase())
}

fn container(settings: &Settings<'_>) -> Link {
    let relative = settings.var("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let url = relative.map(|path| format!("http://{ECS_HOST}/{}", path.trim_start_matches('/')));
    let Some(url) = url.or_else(|| settings.var("AWS_CONTAINER_CREDENTIALS_FULL_URI")) else {
        return Ok(None);
    };

    let host = host_of(&url)?;
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if !(url.starts_with("https://") || is_loopback || CONTAINER_HOSTS.contains(&host.as_str())) {
        return Err(AwsConfigError::InsecureContainerUri(host).into());
    }

    let token = settings.var("AWS_CONTAINER_AUTHORIZATION_TOKEN");
    let token_file = settings.var("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from);
    Ok(Some(Source::Container { url, token, token_file }))
}

fn instance(settings: &Settings<'_>) -> Link {
    let is = |value: Option<String>, word| value.is_some_and(|is| is.eq_ignore_ascii_case(word));
    if is(settings.var("AWS_EC2_METADATA_DISABLED"), "true") {
        return Ok(None);
    }
    if let Some(url) = settings.setting("ec2_metadata_service_endpoint") {
        return Ok(Some(Source::Instance(url.trim_end_matches('/').to_owned())));
    }

    let storage = host_of(&settings.endpoint("s3"))?;
    let is_aws = [".amazonaws.com", ".amazonaws.com.cn"].iter().any(|end| storage.ends_with(end));
    let is_ipv6 = is(settings.setting("ec2_metadata_service_endpoint_mode"), "ipv6");
    let url = if is_ipv6 { INSTANCE_IPV6 } else { INSTANCE_IPV4 };
    Ok(is_aws.then(|| Source::Instance(url.to_owned())))
}

/// These tests only look at what is chosen. Nothing here can send a request.
#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::TempDir;

    fn chosen(variables: &[(&str, &str)], config: &str) -> Result<Source, String> {
        let dir = TempDir::new("aws");
        let file = dir.path().join("config");
        m3_io::helper::write_file(&file, config.as_bytes()).unwrap();
        let env = |name: &str| match name {
            "AWS_CONFIG_FILE" => Some(file.display().to_string()),
            _ => variables.iter().find(|one| one.0 == name).map(|one| one.1.to_owned()),
        };
        Source::choose(&Settings::read(&env).unwrap()).map_err(|error| error.to_string())
    }

    fn name(variables: &[(&str, &str)], config: &str) -> String {
        chosen(variables, config).map_or_else(|error| error, |source| source.name())
    }

    #[test]
    fn the_first_configured_source_wins() {
        let all = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_ROLE_ARN", "arn"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
            ("AWS_PROFILE", "p"),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/"),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:2/"),
        ];

        let config = "[profile p]\naws_access_key_id = a\naws_secret_access_key = b\n";
        for (from, expected) in [
            (0, "the environment"),
            (1, "set both"),
            (2, "STS, for the role arn"),
            (3, "set AWS_ROLE_ARN"),
            (4, "the profile p"),
            (5, "container"),
            (6, "service at http://127.0.0.1:2"),
        ] {
            let name = name(&all[from..], config);
            assert!(name.contains(expected), "{from}: {name}");
        }
    }

    #[test]
    fn the_instance_is_only_a_source_for_aws() {
        assert!(chosen(&[], "") == Ok(Source::Instance(INSTANCE_IPV4.to_owned())));
        for (variables, config) in [
            (&[("AWS_EC2_METADATA_DISABLED", "TRUE")][..], ""),
            (&[("AWS_ENDPOINT_URL", "http://127.0.0.1:1")], ""),
            (&[("AWS_ENDPOINT_URL_S3", "https://amazonaws.com.test")], ""),
            (&[], "[default]\nendpoint_url = http://127.0.0.1:1"),
            (
                &[],
                "[default]\nservices = s\n[services s]\ns3 =\n endpoint_url = http://127.0.0.1:1",
            ),
        ] {
            assert!(name(variables, config).contains("no credentials"), "{variables:?} {config}");
        }
    }

    #[test]
    fn errors_name_the_misconfigured_source() {
        let profile = [("AWS_PROFILE", "p"), ("AWS_EC2_METADATA_DISABLED", "true")];
        for (config, expected) in [
            ("", "no profile p"),
            ("[profile p]\naws_access_key_id = a", "needs both"),
            ("[profile p]\nsso_session = s", "single sign-on"),
            ("[profile p]\nrole_arn = r", "no credentials to assume"),
            (
                "[profile p]\nrole_arn = r\nsource_profile = q\n\
                 [profile q]\nrole_arn = r\nsource_profile = p",
                "forms a cycle",
            ),
        ] {
            assert!(name(&profile, config).contains(expected), "{}", name(&profile, config));
        }

        let plain = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://elsewhere.test/")];
        assert!(name(&plain, "").contains("without TLS"));
    }
}
