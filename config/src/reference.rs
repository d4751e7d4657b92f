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
  keys `scrape_configs`, `scrape_config_files`, `rule_files` and `alerting` are the exception.
- Sizes are bytes, with an optional unit: `KiB`, `MiB`, `GiB`, `TiB`, or `KB`, `MB`, `GB`, `TB`.
- A string is read as it is written, with or without quotes: `no`, `010` and `1.10` stay as they
  are. Quote `null`, `Null`, `NULL`, `~` and the empty string, which otherwise mean no value.
  Also quote text that YAML takes for syntax, such as `[::]:7201`.
- `${NAME}` and `${NAME:default}` in a file are replaced by environment variables.
  Write `$${` for a literal `${`.
- An unknown key is an error. The configuration files of M3, the database whose APIs m3ring
  implements, load as they are: see
  [the keys that have no effect](#keys-of-m3-that-have-no-effect).

Users and TLS are in a separate file: see [security](security.md#web-configuration-file).

The tables use these [terms](concepts.md):

- A *namespace* is a set of series with its own retention. The *unaggregated* namespace has the raw
  samples. An *aggregated* namespace has downsampled values, and its *storage policy* is its
  resolution and retention, as in `1m:30d`.
- A *standalone* node is not part of a cluster. In a cluster, a *shard* is a subset of the series, a
  *replica* is one node's copy of a shard, and the *placement* assigns the shards to nodes.
- A *site* is the node or cluster in one data center, and a *remote* is another site that queries
  read.
- A *Graphite fetch* reads the series of one path pattern in a Graphite query. Its *step* is the
  interval between the points that it returns.
";

/// What follows the tables of settings.
const APPENDIX: &str = "
## M3's aggregator file

A node that is started with a configuration file of M3's aggregator, and without the sections `db`
and `coordinator`, is an [aggregator](aggregators.md): it downsamples for the other nodes. It takes
the addresses of etcd from the file's `kvClient.etcd`, its ID from `aggregator.hostID` and
`aggregator.instanceID`, and the address of its own metrics from `metrics`. The listen address under
`m3msg` or `rawtcp` becomes its `db.listenAddress`. Only m3ring nodes can use that port: M3's
coordinators and clients cannot send to it.

## Names that earlier versions misread

Earlier versions read an unquoted `y` as `true`, `010` as `10` and `1.10` as `1.1`. So with
`dataDir: 010` they stored their data in the directory `10`. If data are stored under such a misread
name and none under the name as it is written, the node keeps using the misread one. The server log,
`m3ring config` and `--check` then warn and say what to write, here `dataDir: \"10\"`. A name in
quotes is always used as it is.

| Setting | The node keeps using the misread name if |
|---|---|
| `dataDir` | The directory with the misread name has a node's data |
| `backup.to` | The directory with the misread name has backups |
| The node's ID, `db.hostID` | The data directory records the misread ID. If that directory is \
empty: the placement in etcd lists the misread ID |
| The cluster's `env` and `zone` | The cluster is stored under the misread name in the node's \
local copy of etcd's data, or in etcd itself if the node has no such copy |
| A forwarding target's `name` | The data directory records, under the misread name, how far \
samples have been forwarded to the target |

A cluster node with an empty data directory has no record of these names. If its ID, `env` or `zone`
could have been misread, it looks the name up in etcd, and does not start until etcd responds.
`m3ring config`, `--check` and the other commands look only in the data directory, so with an empty
one they use the name as it is written and do not warn. A new node cannot look up the names of
forwarding targets at all, and would take a target for a different one than the other nodes do. So
put the names in quotes, as the warning says, before you add or replace a node.

## Keys of remotes and forwarding targets

The entries of `coordinator.rpc.remotes` and `coordinator.writeForwarding.promRemoteWrite.targets`
have these keys. A remote is a server that queries also read from, and a target is a server to which
samples are forwarded: see [data centers](data-centers.md). Each list has at most 64 entries. An
invalid entry keeps the node from starting. But if the entry uses only keys that M3 also has, the
node ignores it with a warning, so that M3's files load. For a remote, those keys are `name`,
`remoteListenAddresses` and `errorBehavior`. For a target, they are `url`, `method`, `headers`,
`noRetry` and `shadow`. An invalid value of `errorBehavior` always keeps the node from starting.

| Key | Of | Description |
|---|---|---|
| `name` | both | The name in errors, metrics and the status. The default is the URL. |
| `url` | both | A remote's base URL, or a target's remote write endpoint. Redirects are not \
followed. |
| `remoteListenAddresses` | remote | More addresses, as `HOST:PORT` or URLs. The next one is \
tried if one fails. |
| `remoteReadUrl` | remote | The URL of the remote's remote read endpoint. It is needed only if \
the path is neither `/api/v1/read` nor `/api/v1/prom/remote/read`. |
| `errorBehavior` | remote | What a query does if the remote fails: `fail`, or `warn` and return \
the other sites' data. The default is `coordinator.rpc.errorBehavior`. |
| `owns` | remote | One label and its values, as in `{dc: [eu]}`. Queries read the series with \
those values from this remote instead of the local site, and read no other series from it. |
| `timeout` | remote | The longest time for a request. The default is the time that the query has \
left. |
| `selector` | target | Only series that match are forwarded, as in `'{job=\"api\"}'`. |
| `method` | target | The HTTP method; the default is `POST`. |
| `noRetry` | target | With `true`, the samples of a failed request are dropped. |
| `partialWrites` | target | Set it to `true` if the target stores the valid samples of a request \
that it rejects. Otherwise the node sends a rejected request again in smaller parts, to skip only \
the bad samples. |
| `shadow` | target | Forwards only a share of the series, always the same ones: `{percent: 0.1}` \
forwards a tenth. `hash` is the function that picks them, `xxhash` or `murmur3`. |
| `headers` | both | Headers of every request. |
| `basicAuth` | both | `username`, and `password` or `passwordFile`. |
| `bearerToken`, `bearerTokenFile` | both | A token, or the file that has it. |
| `tls` | both | `caFile` (the default is the system's list), `certFile`, `keyFile`, \
`serverName`, `insecureSkipVerify`. |

The node reads the password, token and certificate files again every ten seconds while they are in
use, so replacing them needs no restart. `m3ring config` shows `<secret>` for passwords, tokens and
the values of headers, and prints URLs without their user, password and query string.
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
        // Drop the example addresses from the text, which is shared with error messages: their
        // ports would be wrong for most listeners.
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
         These keys are for features that m3ring lacks. The node ignores them and logs a warning. \
         There are two exceptions: a node without the section `db` takes the addresses of etcd \
         from `coordinator.clusters` and becomes a [coordinator](cluster.md#roles), and an \
         aggregator uses the keys [named above](#m3s-aggregator-file).\n\n{}\n\
         For these keys the node always uses the value in parentheses, and logs a warning if the \
         file has another: {fixed}.\n",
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
