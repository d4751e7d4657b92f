//! Which changes of the web configuration a running node accepts.
//!
//! A file that is being written is empty or truncated for a moment, and is often still valid.
//! Invariant: a reload never grants access because something is missing from the file. Removing a
//! protection takes a restart.

use m3_config::web::tls::TlsConfig;
use m3_config::web::{Account, WebConfig};
use m3_metric::Permissions;
use std::collections::HashMap;

/// The protection that a reload would remove, and how to make that change on purpose.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReloadError {
    #[error(
        "no users are left in it, so authentication would be off; if that is meant, restart the node"
    )]
    NoUsers,
    #[error("tls_cluster_config was added or removed, which takes a restart")]
    ClusterTls,
    #[error("{section} {lost}; if that is meant, restart the node")]
    WeakerTls { section: &'static str, lost: &'static str },
    #[error(
        "{0} was removed from users but still has a password in basic_auth_users, which would lift \
         their restrictions; remove the password too, or list them in users with the rights they \
         should have"
    )]
    Unlisted(String),
    #[error(
        "users.{0} has lost labels, so they would see the series of others; if that is meant, \
         remove the user and add them again, or restart the node"
    )]
    FewerLabels(String),
}

/// Checks that `next` may replace `before`.
pub(super) fn check(before: &WebConfig, next: &WebConfig) -> Result<(), ReloadError> {
    if before.has_users() && !next.has_users() {
        return Err(ReloadError::NoUsers);
    }
    if before.cluster_tls.is_some() != next.cluster_tls.is_some() {
        // Links keep their TLS mode for as long as both nodes run.
        return Err(ReloadError::ClusterTls);
    }

    for (section, before, next) in [
        ("tls_server_config", &before.tls, &next.tls),
        ("tls_cluster_config", &before.cluster_tls, &next.cluster_tls),
    ] {
        if let Some(lost) = before.as_ref().and_then(|before| lost_by_tls(before, next.as_ref())) {
            return Err(ReloadError::WeakerTls { section, lost });
        }
    }

    let known: HashMap<_, _> = before.accounts.iter().map(|one| (&one.user.name, one)).collect();
    next.accounts.iter().try_for_each(|next| {
        known.get(&next.user.name).map_or(Ok(()), |before| check_user(before, next))
    })
}

fn lost_by_tls(before: &TlsConfig, next: Option<&TlsConfig>) -> Option<&'static str> {
    let Some(next) = next else { return Some("is gone, which would turn TLS off") };
    let old = before.client_auth();
    let new = next.client_auth();
    if old.is_required() && !new.is_required() {
        Some("would no longer require client certificates")
    } else if old.is_required() && old.is_verified() && !new.is_verified() {
        Some("would no longer verify client certificates")
    } else if before.restricts_names() && !next.restricts_names() {
        Some("has lost client_allowed_sans, which would admit any name")
    } else {
        None
    }
}

fn check_user(before: &Account, next: &Account) -> Result<(), ReloadError> {
    let old = &before.user;
    let new = &next.user;
    let name = &next.user.name;
    let was_restricted =
        old.permissions.is_some_and(|had| had != Permissions::ALL) || old.is_tenant_restricted();
    if was_restricted && new.permissions.is_none() {
        return Err(ReloadError::Unlisted(name.clone()));
    }

    let has_fewer = new.tenant.pairs().len() < old.tenant.pairs().len();
    if has_fewer && new.tenant.pairs().iter().all(|label| old.tenant.pairs().contains(label)) {
        return Err(ReloadError::FewerLabels(name.clone()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const PASSWORDS: &str = "\
basic_auth_users:
  root: $2y$04$abcdefghijklmnopqrstuuW3TuHvoVGfLkYbhJJfDjVCX4J5fTnm6
  team: $2y$04$abcdefghijklmnopqrstuuW3TuHvoVGfLkYbhJJfDjVCX4J5fTnm6
";
    const TLS: &str = "\
tls_server_config:
  cert_file: a
  key_file: b
  client_auth_type: RequireAndVerifyClientCert
  client_ca_file: c
  client_allowed_sans: [grafana]
";
    const USERS: &str = "\
users:
  team:
    rights: [read]
    labels:
      env: prod
      team: a
";

    fn reload(before: &str, next: &str) -> Result<(), String> {
        let read = |text| WebConfig::read(Path::new("web.yml"), text);
        let next = read(next).map_err(|error| error.to_string())?;
        check(&read(before).unwrap(), &next).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_that_is_cut_off_is_rejected() {
        for whole in
            [TLS.to_owned(), [PASSWORDS, USERS, TLS].concat(), [TLS, USERS, PASSWORDS].concat()]
        {
            for end in 0..whole.trim_end().len() {
                assert!(reload(&whole, &whole[..end]).is_err(), "{}", &whole[..end]);
            }
        }

        let whole = [PASSWORDS, USERS].concat();
        for (end, _) in whole.trim_end().match_indices('\n').skip(2) {
            assert!(reload(&whole, &whole[..end]).is_err(), "{}", &whole[..end]);
        }
    }

    #[test]
    fn weaker_client_authentication_is_rejected() {
        let before = TLS.replace("  client_allowed_sans: [grafana]\n", "");
        for weaker in ["VerifyClientCertIfGiven", "RequireAnyClientCert", "RequestClientCert"] {
            let error = reload(&before, &before.replace("RequireAndVerifyClientCert", weaker));
            assert!(error.unwrap_err().contains("would no longer"), "{weaker}");
        }
    }

    #[test]
    fn explicit_changes_are_accepted() {
        let whole = [PASSWORDS, USERS, TLS].concat();
        for (from, to) in [
            ("[read]", "[read, write, admin]"),
            ("team: a", "team: b"),
            ("[grafana]", "[]"),
            ("[grafana]", "[grafana, prometheus]"),
            ("root", "other"),
        ] {
            assert_eq!(reload(&whole, &whole.replace(from, to)), Ok(()), "{to}");
        }

        assert_eq!(reload("", &whole), Ok(()));
        let administrator = format!("{PASSWORDS}users: {{team: {{rights: [read, write, admin]}}}}");
        assert_eq!(reload(&administrator, PASSWORDS), Ok(()));
    }
}
