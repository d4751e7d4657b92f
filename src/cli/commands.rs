//! The table of commands. Parsing, dispatch and `--help` all work from it.

mod flags;

pub(super) use flags::FLAGS;

use super::args::Invocation;
use super::{
    Outcome, args, backup, bucket, cluster, completion, downsample, export, health, help, import,
    inspect, man, node, placement, retention, rules, secrets, sites,
};
use m3_config::Setting;

#[derive(Debug)]
pub(super) struct Command {
    /// One or two words.
    pub(super) name: &'static str,
    /// The arguments as the usage shows them: `[OPTIONAL]`, `[REPEATED...]`.
    pub(super) args: &'static str,
    pub(super) summary: &'static str,
    /// Further paragraphs of the help.
    pub(super) details: &'static [&'static str],
    /// The key prefixes of the settings that the command uses; `None` means all.
    pub(super) settings: Option<&'static [&'static str]>,
    pub(super) run: fn(&Invocation) -> Outcome,
}

/// A flag that is no setting. Flags with the same name either all have a value or none has.
pub(super) struct Flag {
    pub(super) name: &'static str,
    /// The value as the help shows it; empty if the flag takes none.
    pub(super) value: &'static str,
    pub(super) about: &'static str,
    pub(super) commands: &'static [&'static str],
}

impl Command {
    /// The command with this name and its subcommands. The empty name gives all commands, starting
    /// with [`NODE`].
    pub(super) fn under(name: &str) -> impl Iterator<Item = &'static Self> {
        let all = [&NODE].into_iter().chain(COMMANDS);
        all.filter(move |command| ["", command.name, command.group()].contains(&name))
    }

    pub(super) fn flags(&self) -> impl Iterator<Item = &'static Flag> {
        FLAGS.iter().filter(|flag| flag.commands.contains(&self.name))
    }

    /// The first word of the name.
    pub(super) fn group(&self) -> &'static str {
        self.name.split(' ').next().unwrap_or_default()
    }

    pub(super) fn has_settings(&self) -> bool {
        self.settings.is_none_or(|prefixes| !prefixes.is_empty())
    }

    /// Whether to warn of a flag for `setting`, because this command does not use it. There is no
    /// warning for the flags that locate a node, which scripts pass to every command, nor for
    /// `health`, which gets all of the node's flags.
    pub(super) fn is_foreign(&self, setting: &Setting) -> bool {
        let is_listed = self.settings.is_none_or(|prefixes| setting.is_under(prefixes));
        let is_common = setting.is_under(&[DATA_DIR, LISTEN, WEB, LOGGING, BUCKET, "role"])
            || setting.flag == "metrics.listen";
        // A command that reads no settings never warns. That matters for `token`: users append its
        // standard error to a configuration file, which a warning would corrupt.
        let reads_no_settings = !self.has_settings();
        !is_listed && !is_common && !reads_no_settings && self.name != "health"
    }

    /// The words after the command's name; `None` if `words` do not begin with it.
    pub(super) fn arguments<'a>(&self, words: &'a [String]) -> Option<&'a [String]> {
        let (name, rest) = words.split_at_checked(self.name.split_whitespace().count())?;
        name.iter().eq(self.name.split_whitespace()).then_some(rest)
    }

    /// Whether the command takes `count` arguments.
    pub(super) fn accepts(&self, count: usize) -> bool {
        let required = self.args.split_whitespace().filter(|arg| !arg.starts_with('[')).count();
        let is_unlimited = self.args.contains("...");
        count >= required && (is_unlimited || count <= self.args.split_whitespace().count())
    }
}

const DATA_DIR: &str = "dataDir";
pub(super) const LISTEN: &str = "coordinator.listenAddress";
const WEB: &str = "web.configFile";
const LOGGING: &str = "logging";
const BUCKET: &str = "blocks.bucket.url";

const READ_ONLY: &str = "The command only reads, so the node may be running.";
const DESTINATION: &str = "TO is a directory or s3://BUCKET/PREFIX. S3 credentials are found as \
    the AWS tools find them.";
const CLIENT: &str = "A running node is reached at M3RING_URL, or else at the address in its \
    configuration. For authentication set M3RING_TOKEN, or else M3RING_USER and M3RING_PASSWORD. \
    For TLS set M3RING_CA_FILE, and for a client certificate M3RING_CERT_FILE and M3RING_KEY_FILE.";
const BUCKET_ACCESS: &str = "The bucket is that of --bucket or the configuration, or else that of \
    the running node. Its endpoint and credentials are found as the AWS tools find them.";
const MOVES: &str = "The command shows the progress until the shards have moved. Ctrl-C does not \
    stop the moves. It exits with 0 if they have finished, with 1 if the change was rejected, and \
    with 2 if they were canceled. The user needs the permission admin.";
const INSTANCE: &str = "ID is the node's db.hostID, and HOST:PORT is where the other nodes reach \
    its db.listenAddress. ID=HOST:PORT@GROUP also names its isolation group. The replicas of a \
    shard are in different groups, such as racks or zones.";

/// What runs if no command is named.
pub(super) static NODE: Command = Command {
    name: "",
    args: "",
    summary: "Run a node: a time series database for Prometheus, compatible with M3.",
    details: &[
        "Without flags, it stores data in ./m3ring_data and listens on ports 7201 and 7203 of \
        localhost. Flags override files, and later files override earlier ones. m3ring COMMAND --help \
        explains a command.",
        "Prometheus' flags work too, or name their counterpart: --config.file, --storage.tsdb.*, \
        --web.* and --query.*. Files and --retention override its flags for retention.",
    ],
    settings: None,
    run: node::run,
};

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "config",
        args: "",
        summary: "Print the configuration in effect, with every key and its help text.",
        details: &["The output is a valid configuration file."],
        settings: None,
        run: node::print_config,
    },
    Command {
        name: "health",
        args: "",
        summary: "Check that the running node is healthy.",
        details: &[
            "Give the -f files or the flags that the node runs with. Exits with 1 unless the node \
             responds to GET /health within 3 seconds. M3RING_URL is ignored, so that a probe \
             always checks its own node.",
        ],
        settings: Some(&[LISTEN, WEB]),
        run: health::run,
    },
    Command {
        name: "grant",
        args: "",
        summary: "Allow this binary to take over an empty data directory.",
        details: &[
            "Run it as root. It gives the file the capability CAP_CHOWN, so that a node that is \
             not root can use an empty volume that belongs to root.",
        ],
        settings: Some(&[]),
        run: node::grant,
    },
    Command {
        name: "inspect",
        args: "",
        summary: "Same as inspect list.",
        details: &[READ_ONLY],
        settings: Some(&[DATA_DIR]),
        run: inspect::list,
    },
    Command {
        name: "inspect list",
        args: "",
        summary: "List the namespaces, blocks and commit log of the data directory.",
        details: &[READ_ONLY],
        settings: Some(&[DATA_DIR]),
        run: inspect::list,
    },
    Command {
        name: "inspect verify",
        args: "[FILE]",
        summary: "Check all files of the data directory, or one, for corruption.",
        details: &["Exits with 1 if a file is corrupt or missing.", READ_ONLY],
        settings: Some(&[DATA_DIR]),
        run: inspect::verify,
    },
    Command {
        name: "inspect dump",
        args: "FILE",
        summary: "Print the samples of a block file or a commit log segment.",
        details: &["A block file is printed as OpenMetrics, a segment entry by entry.", READ_ONLY],
        settings: Some(&[DATA_DIR]),
        run: inspect::dump,
    },
    Command {
        name: "token",
        args: "USER [PERMISSION...] [LABEL=VALUE...]",
        summary: "Create a bearer token.",
        details: &[
            "Prints the token to standard output, and its line for the section users of the web \
             configuration file (--web.config.file) to standard error.",
            "The permissions are read, write, rules and admin; the default is read. LABEL=VALUE restricts \
             the user to the series with that label.",
        ],
        settings: Some(&[]),
        run: secrets::token,
    },
    Command {
        name: "password",
        args: "",
        summary: "Print the bcrypt hash of the password on standard input.",
        details: &[
            "The hash belongs in the section basic_auth_users of the web configuration file \
             (--web.config.file).",
        ],
        settings: Some(&[]),
        run: secrets::password,
    },
    Command {
        name: "backup",
        args: "TO",
        summary: "Create an incremental backup of the data directory.",
        details: &[
            "The node may be running or stopped. Exits with 1 if the data directory has a corrupt \
             file. If a running node has authentication, the user needs the permission admin.",
            DESTINATION,
            CLIENT,
        ],
        settings: Some(&[
            DATA_DIR,
            LISTEN,
            WEB,
            LOGGING,
            "backup.bytesPerSecond",
            "backup.withObjects",
            "db.hostID",
        ]),
        run: backup::create,
    },
    Command {
        name: "backup list",
        args: "[TO]",
        summary: "List the backups, by default those in backup.to.",
        details: &[DESTINATION],
        settings: Some(&[LOGGING, "backup.to"]),
        run: backup::list,
    },
    Command {
        name: "backup verify",
        args: "[TO] [NAME]",
        summary: "Check all backups, or one, for corruption.",
        details: &["TO defaults to backup.to. Exits with 1 if a file is corrupt.", DESTINATION],
        settings: Some(&[LOGGING, "backup.to"]),
        run: backup::verify,
    },
    Command {
        name: "backup prune",
        args: "TO [DIRECTORY]",
        summary: "Remove old backups, by --backup.keep and --backup.keepFor.",
        details: &[
            "Only the backups of one data directory are pruned: the one of --data-dir, or the one \
             with the ID DIRECTORY, as backup list shows it.",
            DESTINATION,
        ],
        settings: Some(&[DATA_DIR, LOGGING, "backup.keep"]),
        run: backup::prune,
    },
    Command {
        name: "backup remove",
        args: "TO NAME",
        summary: "Remove one backup.",
        details: &[DESTINATION],
        settings: Some(&[LOGGING]),
        run: backup::remove,
    },
    Command {
        name: "restore",
        args: "FROM [NAME]",
        summary: "Restore a backup into an empty data directory.",
        details: &["Without NAME it restores the newest backup. FROM is a directory or \
             s3://BUCKET/PREFIX. With --bucket it looks for uploaded blocks there, instead of where \
             they were at the time of the backup."],
        settings: Some(&[DATA_DIR, BUCKET, LOGGING]),
        run: backup::restore,
    },
    Command {
        name: "bucket status",
        args: "",
        summary: "Show what is in object storage, and what needs attention.",
        details: &[
            "It asks the running node. With --bucket it also lists the claims in the bucket, \
             which needs no node. Exits with 1 if there is a problem.",
            CLIENT,
        ],
        settings: Some(&[BUCKET, LISTEN, WEB]),
        run: bucket::status,
    },
    Command {
        name: "bucket verify",
        args: "",
        summary: "Try each kind of request on the bucket, and check all objects for corruption.",
        details: &[
            "It reads every claimed object whole. Exits with 1 if a request fails, or an object is \
             missing or corrupt.",
            BUCKET_ACCESS,
        ],
        settings: Some(&[BUCKET, LISTEN, WEB, "blocks.bucket.bytesPerSecond"]),
        run: bucket::verify,
    },
    Command {
        name: "bucket forget",
        args: "KEY",
        summary: "Remove the claim of a lost data directory or backup, or give up a missing object.",
        details: &[
            "KEY is a claim, the ID of its holder, or the key of a missing object, as \
             bucket status shows them. Objects that no other claim names are deleted after \
             blocks.bucket.deleteAfter. A missing object is given up by the running node.",
            BUCKET_ACCESS,
            CLIENT,
        ],
        settings: Some(&[BUCKET, LISTEN, WEB]),
        run: bucket::forget,
    },
    Command {
        name: "bucket attach",
        args: "ID",
        summary: "Rebuild an empty data directory from the bucket, after all disks are lost.",
        details: &[
            "ID is a store, a holder or a claim, as bucket status --bucket URL lists them. The \
             result is the directory of a standalone node with all uploaded samples. Exits with 1 \
             if an object is missing or corrupt; the others are attached.",
            "If ID fits both an original and a copy of it, the command lists them and stops. \
             STORE/cluster stands for the replicas of the cluster that has that store.",
        ],
        settings: Some(&[BUCKET, DATA_DIR]),
        run: bucket::attach,
    },
    Command {
        name: "bucket download",
        args: "",
        summary: "Bring all samples of the running node back from the bucket to its disk.",
        details: &[
            "The node stops uploading, and the command shows the progress. Ctrl-C does not stop \
             the download. Afterwards, restart the node without --bucket. The user needs the \
             permission admin.",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB, BUCKET]),
        run: bucket::download,
    },
    Command {
        name: "import",
        args: "KIND SOURCE",
        summary: "Send the data of another system or of a file to the running node.",
        details: &[
            "KIND and SOURCE:\n\
             prometheus DIR    TSDB blocks: a data directory, a snapshot, or Thanos' blocks\n\
             m3 DIR            the file sets of an M3DB node\n\
             whisper DIR       Graphite's files\n\
             remote-read URL   a running Prometheus, M3, Thanos or Mimir\n\
             jsonl FILE        JSON lines, as VictoriaMetrics and m3ring export them\n\
             openmetrics FILE  OpenMetrics text with timestamps\n\
             csv FILE          CSV with a header",
            "A FILE may be compressed with gzip or zstd, and - is standard input. After an \
             interruption the same command resumes, and repeating it changes nothing. Exits with 1 \
             if a sample was rejected. The user needs the permission write.",
            "remote-read needs --start. Its credentials and certificates are in the variables \
             below, with M3RING_SOURCE_ in place of M3RING_.",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: import::run,
    },
    Command {
        name: "export",
        args: "FORMAT [FILE]",
        summary: "Write samples of the running node to a file, or to TSDB blocks.",
        details: &[
            "FORMAT and FILE:\n\
             jsonl [FILE]        JSON lines, as VictoriaMetrics imports them\n\
             csv [FILE]          a row for each sample, for spreadsheets\n\
             openmetrics [FILE]  text for promtool tsdb create-blocks-from\n\
             tsdb DIR            Prometheus' blocks, one for each day",
            "Without FILE the samples go to standard output, and a FILE.gz is compressed. Nothing \
             is overwritten. Exits with 1 if the format cannot hold some samples, such as native \
             histograms in csv. The user needs the permission read.",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: export::run,
    },
    Command {
        name: "rules check",
        args: "FILE...",
        summary: "Check files of recording and alerting rules.",
        details: &[
            "Checks their keys, expressions and templates as a node does, and warns of rules with \
             the same name and labels. Exits with 1 if a file is invalid.",
        ],
        settings: Some(&[]),
        run: rules::check,
    },
    Command {
        name: "rules test",
        args: "FILE...",
        summary: "Run unit tests of recording and alerting rules.",
        details: &[
            "The files have the format of promtool test rules. The command needs no running node. \
             Exits with 1 if a test fails.",
        ],
        settings: Some(&[]),
        run: rules::test,
    },
    Command {
        name: "rules backfill",
        args: "FILE...",
        summary: "Evaluate recording rules for the past, and store the results in the running node.",
        details: &[
            "A rule runs after those whose results it reads, and alerting rules are skipped. \
             Repeating the command overwrites its earlier samples. It fails rather than store a \
             result of partial data. The user needs the permissions read and write.",
            "Give the -f files of the node, and the rule files at the paths where it reads them. \
             The samples then get the times that the node would have chosen.",
            "examples:\n\
             m3ring rules backfill /etc/m3ring/slo.yml --start 2026-01-01 --end 2026-01-31",
            CLIENT,
        ],
        settings: Some(&[
            LISTEN,
            WEB,
            "global.evaluation_interval",
            "global.rule_query_offset",
            "coordinator.lookbackDuration",
            "coordinator.query.keepMetricNames",
            "coordinator.query.prometheus",
        ]),
        run: rules::backfill::run,
    },
    Command {
        name: "downsample backfill",
        args: "",
        summary: "Downsample the samples that were stored before a rule existed.",
        details: &[
            "The running node computes the windows again, by all present mapping, rollup and \
             retention rules. The command waits for that; Ctrl-C does not stop it. In a cluster, \
             run it on one storage node. The user needs the permission admin.",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: downsample::backfill,
    },
    Command {
        name: "retention",
        args: "",
        summary: "Show how long each namespace keeps its samples.",
        details: &[CLIENT],
        settings: Some(&[LISTEN, WEB]),
        run: retention::list,
    },
    Command {
        name: "retention set",
        args: "DURATION",
        summary: "Change the retention of a namespace, on all nodes of a cluster.",
        details: &[
            "A shorter retention needs --force. It hides older samples at once, and they come back \
             if it is raised again within blocks.freeAfter. It must be at least the namespace's \
             block size. It may be the word forever. The user needs the permission admin.",
            "examples:\n\
             m3ring retention set 1y",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: retention::set,
    },
    Command {
        name: "sites",
        args: "",
        summary: "Show the remotes and forwarding targets, with their errors and lag.",
        details: &["Exits with 1 if one of them has a problem.", CLIENT],
        settings: Some(&[LISTEN, WEB]),
        run: sites::status,
    },
    Command {
        name: "cluster status",
        args: "",
        summary: "Show the nodes, shards, moves, replication lag and clocks of the cluster.",
        details: &["Exits with 1 if the cluster has a problem.", CLIENT],
        settings: Some(&[LISTEN, WEB]),
        run: cluster::status,
    },
    Command {
        name: "cluster accept-loss",
        args: "",
        summary: "Give up the samples that a node has lost and no replica could restore.",
        details: &[
            "Run it for the node that m3ring cluster status names, once neither its former data \
             directory nor a newer backup can be had. The node deletes its corrupt block files, \
             queries stop warning, and its shards can move again.",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: cluster::accept_loss,
    },
    Command {
        name: "cluster certificate",
        args: "DIR [HOST...]",
        summary: "Create the certificate by which the nodes of a cluster authenticate each other.",
        details: &[
            "Writes cluster.pem and cluster.key into DIR, unless they exist, and prints the line \
             for the web configuration file (--web.config.file). Copy both files to every node. \
             Whoever has the key can read, write and delete all data.",
            "etcd can use the certificate too, if HOST names each of its members.",
        ],
        settings: Some(&[]),
        run: secrets::cluster_certificate,
    },
    Command {
        name: "cluster found",
        args: "",
        summary: "Make a stopped standalone node the first member of a new cluster.",
        details: &[
            "Give the -f files that the node will have in the cluster, and run the command as \
             the node's user. It flushes and compacts the data directory, copies the namespaces, \
             rules and runtime settings to etcd, and creates a placement with this node and one \
             replica. Then start the node, and add others with m3ring placement add.",
            "etcd must have no placement and no namespaces in that environment; nodes with empty \
             directories may already run. After a crash, repeat the command. Once it has \
             finished, the directory no longer starts as a standalone node.",
            "examples:\n\
             m3ring cluster found -f n.yml\n\
             m3ring cluster found -f n.yml --endpoint db1.example.com:9000 --group rack1",
        ],
        settings: Some(&[DATA_DIR, "db.hostID", "db.listenAddress", "io.cores", "peers", LOGGING]),
        run: cluster::found,
    },
    Command {
        name: "placement",
        args: "",
        summary: "Same as placement show.",
        details: &[CLIENT],
        settings: Some(&[LISTEN, WEB]),
        run: placement::show,
    },
    Command {
        name: "placement show",
        args: "",
        summary: "Show the instances of the cluster, their shards and the moves.",
        details: &[CLIENT],
        settings: Some(&[LISTEN, WEB]),
        run: placement::show,
    },
    Command {
        name: "placement init",
        args: "ID=HOST:PORT...",
        summary: "Create the placement and a namespace for a cluster of empty nodes.",
        details: &[
            "An existing placement is kept, and so are existing namespaces, so the command can \
             be repeated. If none is for raw samples, the new one is named default and accepts \
             late samples, back to its retention. While the node or etcd is unavailable, the \
             command retries for two minutes.",
            "With --service m3aggregator it creates the aggregator tier instead, from running \
             nodes with --role aggregator. They form shard sets of --replicas members.",
            INSTANCE,
            "examples:\n\
             m3ring placement init a=db1:9000 b=db2:9000 c=db3:9000 --retention 90d\n\
             m3ring placement init g=agg1:9000 h=agg2:9000 --service m3aggregator",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::init,
    },
    Command {
        name: "placement add",
        args: "[ID=HOST:PORT...]",
        summary: "Add running nodes to the cluster, or raise the replication factor.",
        details: &[
            "Start each node with an empty data directory first. With --replicas the factor is \
             raised in steps of one, each with one of the new nodes. If the command is \
             interrupted between steps, repeat it. Aggregators are added as whole shard sets.",
            INSTANCE,
            MOVES,
            "examples:\n\
             m3ring placement add d=db4:9000 --dry-run\n\
             m3ring placement add b=db2:9000 c=db3:9000 --replicas 3",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::add,
    },
    Command {
        name: "placement replace",
        args: "OLD NEW=HOST:PORT",
        summary: "Move the shards of a node, which may be down, to a new one.",
        details: &[
            "Start the new node with an empty data directory first. It gets the isolation group \
             and the weight of the old one.",
            MOVES,
            "examples:\n\
             m3ring placement replace c e=db5:9000",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::replace,
    },
    Command {
        name: "placement remove",
        args: "ID...",
        summary: "Move the shards of nodes to the remaining ones.",
        details: &[
            "Keep the nodes running until the command says that they can be stopped. Nodes that \
             share a shard are removed one after the other. Aggregators are removed as whole \
             shard sets.",
            MOVES,
            "examples:\n\
             m3ring placement remove d --dry-run",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::remove,
    },
    Command {
        name: "placement cancel",
        args: "[ID...]",
        summary: "Cancel all moves, or those to and from some nodes.",
        details: &[
            "Shards that are still being copied stay with their sources. Shards that have moved \
             stay where they are.",
            "examples:\n\
             m3ring placement cancel d",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::cancel,
    },
    Command {
        name: "placement update",
        args: "ID",
        summary: "Change the weight, isolation group or endpoint of a node.",
        details: &[
            MOVES,
            "examples:\n\
             m3ring placement update d --weight 2",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::update,
    },
    Command {
        name: "placement delete",
        args: "",
        summary: "Delete the aggregator tier, so that the storage nodes downsample again.",
        details: &[
            "The aggregators still compute the windows that begin before the switch. Keep them \
             running until the command says that they can be stopped.",
            "examples:\n\
             m3ring placement delete --service m3aggregator",
            CLIENT,
        ],
        settings: Some(&[LISTEN, WEB]),
        run: placement::delete,
    },
    Command {
        name: "kv restore",
        args: "",
        summary: "Restore the cluster's metadata to etcd from a node's copy.",
        details: &[
            "Use it after etcd has lost its data or was restored from an older snapshot. Give the \
             -f files and the data directory of a node, which may be running.",
        ],
        settings: Some(&[DATA_DIR]),
        run: cluster::restore_kv,
    },
    Command {
        name: "completion",
        args: "bash|zsh|fish",
        summary: "Print a script that completes commands and flags in a shell.",
        details: &["examples:\n\
             source <(m3ring completion bash)\n\
             autoload -U compinit; compinit; source <(m3ring completion zsh)\n\
             m3ring completion fish | source"],
        settings: Some(&[]),
        run: completion::run,
    },
    Command {
        name: "man",
        args: "",
        summary: "Print the manual page.",
        details: &["examples:\nm3ring man | man -l -"],
        settings: Some(&[]),
        run: man::run,
    },
    Command {
        name: "help",
        args: "[COMMAND...]",
        summary: "Print the help of a command.",
        details: &[],
        settings: Some(&[]),
        run: args::show_help,
    },
    Command {
        name: "version",
        args: "",
        summary: "Print the version.",
        details: &[],
        settings: Some(&[]),
        run: help::version,
    },
];
