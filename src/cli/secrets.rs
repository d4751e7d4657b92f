//! `m3ring token`, `m3ring password` and `m3ring cluster certificate`. Only their result goes to
//! standard output, so that it can be redirected into a file.

use super::args::Invocation;
use super::{Outcome, show};
use m3_access::secrets::{self, SecretError};
use m3_io::{blocking, helper};
use serde_json::json;

pub(super) fn token(invocation: &Invocation) -> Outcome {
    let (token, line) = secrets::token(&invocation.args[0], &invocation.args[1..])?;
    eprint!("{line}");
    show(&format!("{token}\n"))
}

pub(super) fn password(_: &Invocation) -> Outcome {
    let mut typed = String::new();
    std::io::stdin().read_line(&mut typed).map_err(SecretError::Io)?;
    show(&format!("{}\n", secrets::hash_password(&typed)?))
}

pub(super) fn cluster_certificate(invocation: &Invocation) -> Outcome {
    let (certificate, key) = secrets::cluster_certificate(&invocation.args[1..])?;
    let dir = std::path::absolute(&invocation.args[0])?;
    let certificate_file = dir.join("cluster.pem");
    let key_file = dir.join("cluster.key");

    // Another certificate or key would cut the node off from its cluster.
    if [&certificate_file, &key_file].iter().any(|file| helper::metadata(file).is_ok()) {
        for file in [&certificate_file, &key_file] {
            helper::metadata(file).map_err(SecretError::HalfOfPair)?;
        }
        eprintln!(
            "m3ring: {} exists, and is kept with the host names that it has. For other names, \
             create a certificate in another directory",
            certificate_file.display()
        );
    } else {
        blocking::create_dir_all(&dir)?;
        helper::write_file(&key_file, key.as_bytes())?;
        helper::write_file(&certificate_file, certificate.as_bytes())?;
        helper::sync_dir(&dir)?;
    }

    // JSON is valid YAML, and can quote any path.
    let [certificate, key] = [certificate_file, key_file].map(|path| json!(path.to_string_lossy()));
    show(&format!(
        "tls_cluster_config: {{cert_file: {certificate}, key_file: {key}, client_ca_file: \
         {certificate}}}\n"
    ))
}
