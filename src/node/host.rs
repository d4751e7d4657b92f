//! Core 0 reports failures of the machine's services as problems: DNS lookups that fail, and file
//! reads that hang.

use super::core::Core;
use m3_io::background::Schedule;
use m3_io::external::{self, OverdueCall};
use m3_io::net::dns::{self, FailingName};
use m3_status::problems::Topic;
use std::convert::Infallible;
use std::time::Duration;

pub(super) const CHECKED: Schedule = Schedule::every(Duration::from_secs(2));

pub(super) async fn check(core: &Core) -> Result<(), Infallible> {
    let node = &core.shared.settings.config.host.id;
    let names = names_problem(node, &dns::failing_names());
    core.problems.set(Topic::Host, &format!("names of {node}"), names);
    dns::retry_failing_names();

    let files = files_problem(node, &external::overdue_calls());
    core.problems.set(Topic::Host, &format!("files of {node}"), files);
    Ok(())
}

fn names_problem(node: &str, failing: &[FailingName]) -> Option<String> {
    let FailingName { name, why, .. } = failing.first()?;
    let names = match failing.len() {
        1 => format!("{name:.255}"),
        count => format!("{count} host names, such as {name:.255}"),
    };
    let effect = match failing.iter().filter(|name| !name.has_addresses).count() {
        0 => "Connections use the last known addresses".to_owned(),
        count if count == failing.len() => "No earlier address is known".to_owned(),
        count => format!("Connections use the last known addresses, but {count} names have none"),
    };
    Some(format!(
        "node {node} cannot look up {names}: {why}. {effect}. Check the name servers in \
         /etc/resolv.conf"
    ))
}

fn files_problem(node: &str, overdue: &[OverdueCall]) -> Option<String> {
    let first = overdue.first()?;
    let others = match overdue.len() {
        1 => String::new(),
        count => format!(" ({count} reads hang in all)"),
    };
    Some(format!(
        "on node {node}, {first}{others}. What was read before stays in use. Check the file \
         system or the service behind it"
    ))
}
