//! `m3ring token` and `m3ring password`. Only the secret goes to standard output, so that it can be
//! redirected into a file.

use super::args::Invocation;
use super::{Outcome, show};
use m3_access::secrets::{self, SecretError};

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
