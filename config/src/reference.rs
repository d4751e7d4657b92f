//! Generates `docs/configuration.md` from the tables of settings, and checks their help texts.

use super::foreign::{IGNORED, UNSUPPORTED};
use super::schema::FIXED;
use super::structured::STRUCTURED;
use super::values::print_size;
use super::{Config, SETTINGS};
use m3_testing::generated::{check_help, check_page};
use std::collections::BTreeMap;

const INTRODUCTION: &str = "\
# Configuration reference

A node needs no configuration. Settings come from YAML files (`-f FILE.yml`) and flags. Flags
override files, and later files override earlier ones. `m3ring config` prints the values in effect,
and `m3ring --check` validates them.

Most nodes need only these keys: `dataDir`, `retention` or `retentionSize`,
`coordinator.listenAddress`, `web.configFile`, `memory.limit`, `limits.seriesPerNamespaceMax`,
`backup.to`, `scrape_configs`, `rule_files` and `alerting`.

- A dot in a key stands for nesting: `memory.limit` is `memory: {limit: 4GiB}`.
- Durations need a unit, as in `500ms`, `30s`, `5m`, `12h`, `30d`, `2w` or `1y`.
- Relative paths start at the working directory, not at the file that has them. Prometheus'
  keys `scrape_configs`, `rule_files` and `alerting` are the exception.
- Sizes are bytes, with an optional unit: `KiB`, `MiB`, `GiB`, `TiB`, or `KB`, `MB`, `GB`, `TB`.
- A text is read as it is written, with or without quotes: `no`, `010` and `1.10` stay as they are.
  Only `null` and `~` need quotes, since they mean no value.
- `${NAME}` and `${NAME:default}` in a file are replaced by environment variables.
  Write `$${` for a literal `${`.
- An unknown key is an error. M3's own files load as they are: see
  [the keys that have no effect](#keys-of-m3-that-have-no-effect).

Users and TLS are in a separate file: see [security](security.md#web-configuration-file).
";

/// What follows the tables of settings.
const APPENDIX: &str = "
## M3's aggregator file

With M3's aggregator file and no other section, a node is an [aggregator](aggregators.md). It then
takes its etcd from `kvClient.etcd`, its ID from `aggregator.hostID` and `aggregator.instanceID`,
`db.listenAddress` from the listener of `m3msg` or `rawtcp`, and the address of its own metrics from
`metrics`. It does not speak M3's protocols on that port.

## Names that earlier versions misread

Earlier versions read an unquoted `y` as `true`, `010` as `10` and `1.10` as `1.1`. If data are
stored under such a name and none under the name as it is written, the node keeps using the misread
one. The server log, `m3ring config` and `--check` then say what to write, as in `dataDir: \"10\"`.
A name in quotes is always used as it is.

| Setting | The misread name stays if |
|---|---|
| `dataDir` | That directory has a node's data |
| `backup.to` | That directory has backups |
| The host ID | The data directory records it. With an empty directory: the placement has it |
| The cluster's `env` and `zone` | The node's copy of etcd has the cluster there. \
Without a copy: etcd has |
| A forwarding target's `name` | The data directory has its progress |

A cluster node with an empty directory and such an ID, `env` or `zone` waits for etcd before it
starts. Commands do not ask etcd. Nor does etcd know the targets, so quote their names as the \
warning
says before you add or replace a node.

## Keys of remotes and forwarding targets

The entries of `coordinator.rpc.remotes` and `coordinator.writeForwarding.promRemoteWrite.targets`
have these keys. Each list has at most 64 entries. An entry that has only M3's keys and cannot work
is left out with a warning; any other mistake is an error. See [data centers](data-centers.md).

| Key | Of | Description |
|---|---|---|
| `name` | both | The name in errors, metrics and the status. The default is the URL. |
| `url` | both | A remote's base URL, or a target's remote write endpoint. Redirects are not \
followed. |
| `remoteListenAddresses` | remote | More addresses, as `HOST:PORT` or URLs. The next one is \
tried if one fails. |
| `remoteReadUrl` | remote | For a remote read endpoint that is not `/api/v1/read` or \
`/api/v1/prom/remote/read`. |
| `errorBehavior` | remote | `fail` or `warn`. The default is `coordinator.rpc.errorBehavior`. |
| `owns` | remote | One label with the values that the remote is responsible for, as in `{dc: \
[eu]}`. |
| `timeout` | remote | The longest time for a request. The default is the time that the query has \
left. |
| `selector` | target | Only series that match are forwarded, as in `'{job=\"api\"}'`. |
| `method` | target | The HTTP method; the default is `POST`. |
| `noRetry` | target | With `true`, the samples of a failed request are dropped. |
| `partialWrites` | target | With `true`, a rejected request is not sent again in parts, since \
the target has stored its valid samples. |
| `shadow` | target | Forwards a fixed share of the series: `percent` from 0 to 1, `hash` \
`xxhash` or `murmur3`. |
| `headers` | both | Headers of every request. |
| `basicAuth` | both | `username`, and `password` or `passwordFile`. |
| `bearerToken`, `bearerTokenFile` | both | A token, or the file that has it. |
| `tls` | both | `caFile` (the default is the system's list), `certFile`, `keyFile`, \
`serverName`, `insecureSkipVerify`. |

The files are read again every ten seconds while they are in use. `m3ring config` shows `<secret>`
for passwords, tokens and the values of headers, and URLs without their login and query.
";

#[test]
fn the_configuration_reference_is_up_to_date() {
    let defaults = Config::default();
    let mut rows = BTreeMap::new();
    let section = |key: &'static str| key.split_once('.').map_or("", |(first, _)| first);

    for setting in SETTINGS {
        let key = setting.names[0];
        let mut about = setting.about.replace("__name__", "`__name__`");
        check_help(key, setting.about);
        if let [_, aliases @ ..] = setting.names
            && !aliases.is_empty()
        {
            about.push_str(&format!(" Alias: `{}`.", aliases.join("`, `")));
        }

        let flag = if setting.flag.is_empty() {
            String::new()
        } else {
            format!("<br>`--{}`", setting.flag)
        };

        let mut default = setting.value(&defaults);
        if let (Ok(bytes @ 1..), "BYTES") = (default.parse(), setting.placeholder()) {
            default = print_size(bytes);
        }
        let default = format!("`{}`", default.trim_start_matches("./"));
        let default = default.replace("``", "empty");
        let expected = setting.expected().replace("__name__", "`__name__`");
        // The examples of error messages have the ports of other listeners.
        let expected =
            expected.replace(", as in 0.0.0.0:6001", "").replace(", as in 0.0.0.0:7201", "");
        rows.insert(
            (section(key), key),
            format!("`{key}`{flag} | {expected} | {default} | {about}"),
        );
    }

    for one in STRUCTURED {
        check_help(one.key, one.about);
        let row = format!("`{}` | {} | not set | {}", one.key, one.expected, one.about);
        rows.insert((section(one.key), one.key), row);
    }

    let mut page = INTRODUCTION.to_owned();
    let mut current = None;
    for ((section, _), row) in rows {
        if current.replace(section) != Some(section) {
            let title = if section.is_empty() { "General" } else { section };
            page += &format!(
                "\n## {title}\n\n| Key, flag | Type and range | Default | Description |\n|---|---|---|---|\n"
            );
        }
        page += &format!("| {row} |\n");
    }

    page += APPENDIX;
    let fixed = FIXED.map(|(key, value)| format!("`{key}` (`{value}`)")).join(", ");
    page += &format!(
        "\n## Keys of M3 that have no effect\n\n\
         These keys tune M3's own runtime. They are accepted and logged at startup:\n\n{}\n\
         These keys are for features that m3ring lacks, and cause a warning. `coordinator.clusters` \
         is the exception on a node without the section `db`: it names the etcd of a \
         [coordinator](cluster.md#roles).\n\n{}\n\
         These keys support one value, and any other causes a warning: {fixed}.\n",
        by_section(IGNORED),
        by_section(UNSUPPORTED)
    );
    check_page("configuration.md", &page);
}

/// A table of keys, with a row for each section.
fn by_section(keys: &[&str]) -> String {
    let mut sections = BTreeMap::<_, Vec<_>>::new();
    for key in keys {
        let (section, name) = key.rsplit_once('.').unwrap_or((".", key));
        sections.entry(section).or_default().push(name);
    }

    let mut table = "| Section | Keys |\n|---|---|\n".to_owned();
    for (section, names) in sections {
        table += &format!("| `{section}` | `{}` |\n", names.join("`, `"));
    }
    table
}
