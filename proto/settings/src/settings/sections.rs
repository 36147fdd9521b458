//! The parsed settings: one small struct for each component that needs settings.
//!
//! *The table* (`crate::table`) lists every `METASTORE_` variable with its default.

use std::path::PathBuf;
use std::time::Duration;

use metastore_messages::data_dir::Name;

use super::auth::AuthSettings;
use super::backup::BackupSettings;
use super::discovery::DiscoverySettings;
use super::follow::FollowSettings;
use super::fresh_start::FreshStart;
use super::http::HttpSettings;
use super::leader::LeaderSettings;
use super::log::LogSettings;
use super::members;
use super::pod::PodSettings;
use super::quotas::QuotaSettings;
use super::rates::{self, Exempt, RateRule};
use super::sidecar::SidecarSettings;
use super::tls::TlsSettings;
use super::traces::TraceSettings;
use super::usage::UsageSettings;
use crate::effective::{ConfigStyle, Effective, ValueSource};
use crate::finding::{ConfigError, Finding};
use crate::shown::shortened;
use crate::table::Fields;
use crate::value::parse;
use crate::value::urls;
use crate::value::{
    ClusterState, ListedMember, ListenHost, ListenUrl, MetricsDetail, RaftLogCompression, Share,
};

/// The default peer URL, as in etcd.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
/// The quota if METASTORE_QUOTA_BACKEND_BYTES is 0: 80 % of the volume, or of the capacity that is
/// configured for this member. A share is counted in hundredths of a percent.
pub const DEFAULT_QUOTA: Share = Share::Part(8000);
/// A larger request would not fit in memory.
const REQUEST_BYTES_MAX: usize = 1 << 30;
/// A transaction with more operations would not fit in memory.
pub(crate) const TXN_OPS_MAX: usize = 1_000_000;
/// What 0 means for METASTORE_SNAPSHOT_CATCHUP_ENTRIES, as in etcd.
const DEFAULT_CATCHUP_ENTRIES: u64 = 5000;
/// What 0 means for METASTORE_WARNING_UNARY_REQUEST_DURATION, as in etcd.
const DEFAULT_SLOW_REQUEST: Duration = Duration::from_millis(300);
/// What 0 means for METASTORE_WATCH_PROGRESS_NOTIFY_INTERVAL, as in etcd.
const DEFAULT_PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
/// A shorter interval is raised to this one.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// All settings of core and the sidecar.
#[derive(Clone, Debug)]
pub struct Settings {
    pub member: MemberSettings,
    /// `None` outside a StatefulSet.
    pub pod: Option<PodSettings>,
    pub listen: ListenSettings,
    pub http: HttpSettings,
    pub tls: TlsSettings,
    pub raft: RaftSettings,
    pub leader: LeaderSettings,
    pub store: StoreSettings,
    pub limits: LimitSettings,
    pub rates: RateSettings,
    pub warnings: WarningSettings,
    pub traces: TraceSettings,
    pub usage: UsageSettings,
    pub quotas: QuotaSettings,
    pub auth: AuthSettings,
    pub follow: FollowSettings,
    pub watch: WatchSettings,
    pub metrics: MetricsDetail,
    pub log: LogSettings,
    pub admin: AdminSettings,
    pub sidecar: SidecarSettings,
    pub backup: BackupSettings,
    /// The file of METASTORE_ENV_FILE, for a process that watches it for changes.
    pub env_file: Option<PathBuf>,
    /// etcd's YAML file.
    pub config_file: Option<PathBuf>,
    /// etcd's `--wal-dir`. Core ignores it, but a migration must find that log.
    pub etcd_wal_dir: Option<PathBuf>,
    /// Every variable with its effective text and where it comes from, in the table's order.
    pub effective: Vec<Effective>,
    pub suspects: Suspects,
    /// How the program was configured: with its own variables, or with etcd's flags, variables or
    /// YAML file.
    pub(crate) config_style: ConfigStyle,
}

/// Signs that the settings may select the wrong data directory, or may not allow a first start.
/// Whether they are errors depends on the disk, so `check/stores.rs` decides that before core
/// starts.
#[derive(Clone, Debug, Default)]
pub struct Suspects {
    /// Suspicious settings. They are always reported as warnings, and are errors if the data
    /// directory is empty.
    pub(crate) findings: Vec<Finding>,
    /// Errors for a member without data, and warnings for one with data.
    pub(crate) of_first_start: Vec<Finding>,
    /// The subset of `of_first_start` that also stops the first start after a restore.
    pub(crate) of_restored: Vec<Finding>,
    /// The finding about a suspicious member name, if the data directory is `NAME.etcd`.
    pub(crate) of_name: Option<Finding>,
    /// The setting for the data directory is invalid, so the intended directory is unknown.
    pub(crate) is_data_dir_setting_invalid: bool,
    /// The directory that would be used with the other set of defaults: metastore's if etcd's apply
    /// now, and the reverse. If it contains a store and the data directory is empty, the operator
    /// probably means that store.
    pub(crate) other_data_dir: Option<PathBuf>,
}

/// The name, the ids and the addresses of this member.
#[derive(Clone, Debug)]
pub struct MemberSettings {
    pub name: String,
    pub data_dir: PathBuf,
    /// Normalised, sorted, at least one.
    pub advertise_client_urls: Vec<String>,
    /// Normalised, sorted, at least one. Part of the member's and the cluster's id.
    pub advertise_peer_urls: Vec<String>,
    /// The initial members, sorted by name: those in METASTORE_INITIAL_CLUSTER, or only this
    /// member.
    pub cluster: Vec<ListedMember>,
    /// METASTORE_INITIAL_CLUSTER is set and has no error. Otherwise it is ignored here, and
    /// `cluster` has only this member.
    pub(crate) is_listed: bool,
    /// If this is set, DNS lists the initial members, and `cluster` contains only this member.
    pub discovery: Option<DiscoverySettings>,
    /// Gives clusters with the same URLs different ids.
    pub initial_cluster_token: String,
    pub initial_cluster_state: ClusterState,
    /// If not 0, makes this member the only member of its cluster after a majority is permanently
    /// lost. The value numbers the recovery (`true` is 1), and each number takes effect only once.
    pub force_new_cluster: u32,
    pub fresh_start: Option<FreshStart>,
}

/// How clients are served.
#[derive(Clone, Debug)]
pub struct ListenSettings {
    /// At least one.
    pub client_urls: Vec<ListenUrl>,
    /// URLs that serve only HTTP. If there are any, `client_urls` serve only gRPC.
    pub client_http_urls: Vec<ListenUrl>,
    /// For metrics and health only.
    pub metrics_urls: Vec<ListenUrl>,
    /// For other members. At least one.
    pub peer_urls: Vec<ListenUrl>,
    /// The ports for which a setting names an IPv6 address. On these ports, `0.0.0.0` serves only
    /// IPv4 instead of both families.
    pub ipv6_ports: Vec<u16>,
    /// The number of threads that serve clients. 0 derives it from the number of processors.
    pub serving_threads: usize,
    /// HTTP/2 streams on one connection; at least 1.
    pub max_concurrent_streams: u32,
    /// How long requests in flight may take to finish after SIGTERM.
    pub shutdown_grace: Duration,
}

/// Raft's timeouts, the log that it keeps, and the interval of the corruption check.
#[derive(Clone, Debug)]
pub struct RaftSettings {
    /// At least 1 ms.
    pub heartbeat_interval: Duration,
    /// At least five heartbeats, at most 50 s.
    pub election_timeout: Duration,
    /// Log entries kept behind the applied index; at least 1.
    pub snapshot_catchup_entries: u64,
    pub log_compression: RaftLogCompression,
    /// The interval of the full consistency check; 0: never.
    pub corrupt_check_time: Duration,
}

/// How the store uses disk and memory.
#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// Bytes of the file system that this member may use; 0: all.
    pub disk_capacity_bytes: u64,
    /// Bytes; 0: [`DEFAULT_QUOTA`]; negative: no quota.
    pub quota_backend_bytes: i64,
    /// `None`: core chooses. At least 1: RocksDB aborts with a cache of 0.
    pub block_cache_bytes: Option<u64>,
    /// The size of the files that core removes when the disk is full, so that deletes still work. 0
    /// disables them.
    pub ballast_bytes: u64,
}

/// The largest request, and the limits on the state that every member keeps in memory.
#[derive(Clone, Debug)]
pub struct LimitSettings {
    /// From 1 byte to 1 GiB.
    pub max_request_bytes: usize,
    /// With 0, as in etcd, every transaction with an operation is refused.
    pub max_txn_ops: usize,
    pub max_key_bytes: usize,
    pub max_leases: usize,
    pub max_auth_bytes: usize,
}

/// Rate limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateSettings {
    pub limits: Vec<RateRule>,
    /// Limits that count calls and refuse none.
    pub trial: Vec<RateRule>,
    /// How long a call waits for admission.
    pub wait: Duration,
    /// Clients that are exempt from all rules.
    pub exempt: Vec<Exempt>,
}

/// The durations above which core warns of slow work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WarningSettings {
    pub unary_request_duration: Duration,
    /// The threshold for applying one group of writes.
    pub apply_duration: Duration,
}

#[derive(Clone, Debug)]
pub struct WatchSettings {
    /// At least 100 ms.
    pub progress_notify_interval: Duration,
}

/// The socket between core and the sidecar.
#[derive(Clone, Debug)]
pub struct AdminSettings {
    /// The path may be too long for a socket address, so bind and connect through
    /// `metastore_messages::socket_path`.
    pub socket: PathBuf,
}

impl Settings {
    /// The priority of this member. A higher number is preferred as the leader.
    pub fn leader_priority(&self) -> i32 {
        self.leader.priority.of(&self.member.name)
    }

    /// Whether etcd's defaults apply. They do if the program was started with any flag. If
    /// METASTORE_DATA_DIR is not set, they also apply with a YAML file or an `ETCD_` variable.
    pub fn is_like_etcd(&self) -> bool {
        self.config_style != ConfigStyle::Own
    }

    /// Whether the variable has etcd's default, in place of the table's.
    pub(crate) fn is_etcd_default(&self, name: &str) -> bool {
        self.effective
            .iter()
            .any(|it| it.variable.name == name && it.source == ValueSource::EtcdDefault)
    }

    /// Whether the peer port is open from the start, and not only once a second member is added.
    pub fn expects_peers(&self) -> bool {
        self.member.cluster.len() > 1 || self.pod.is_some()
    }

    /// The URLs that core binds at its start, each with its variable.
    pub fn bound_urls(&self) -> impl Iterator<Item = (&'static str, &ListenUrl)> {
        let listen = &self.listen;
        let peer_urls = if self.expects_peers() { listen.peer_urls.as_slice() } else { &[] };
        let all = [
            ("METASTORE_LISTEN_CLIENT_URLS", listen.client_urls.as_slice()),
            ("METASTORE_LISTEN_CLIENT_HTTP_URLS", listen.client_http_urls.as_slice()),
            ("METASTORE_LISTEN_METRICS_URLS", listen.metrics_urls.as_slice()),
            ("METASTORE_LISTEN_PEER_URLS", peer_urls),
        ];
        all.into_iter().flat_map(|(variable, urls)| urls.iter().map(move |url| (variable, url)))
    }

    /// Whether only callers with a verified certificate reach the peer port.
    pub fn peers_are_authenticated(&self) -> bool {
        self.tls.peer.is_authenticated()
    }

    /// Whether this member listens for other members with TLS, or a listed member does.
    pub fn needs_peer_tls(&self) -> bool {
        let mut listed = self.member.cluster.iter().flat_map(|member| &member.peer_urls);
        self.tls.peer.serves_tls || listed.any(|url| url.starts_with("https://"))
    }

    /// A finding about a variable of the table, with the effective value. It names each setting in
    /// the operator's spelling, such as etcd's flag.
    pub fn finding(
        &self,
        variable: &str,
        reason: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Finding {
        let effective = self.effective.iter().find(|it| it.variable.name == variable);
        let value = effective.and_then(Effective::redacted).as_deref().map(shortened);
        self.respelled(Finding { value, ..Finding::of_name(variable, reason, remedy) })
    }

    /// Parses each variable separately. An invalid value is added to `errors`, and replaced by
    /// its default.
    pub(crate) fn parse(
        fields: &Fields,
        effective: Vec<Effective>,
        config_style: ConfigStyle,
        errors: &mut Vec<ConfigError>,
    ) -> Self {
        let mut listen = ListenSettings::parse(fields, errors);
        let capacity_bytes = fields.disk_capacity_bytes.take(errors, parse::bytes);
        let member = MemberSettings::parse(fields, &listen, errors);
        if listen.peer_urls.is_empty() {
            listen.peer_urls = urls::default_listen_peer_urls(&member.advertise_peer_urls);
        }
        let mut settings = Self {
            pod: PodSettings::parse(fields, &member.name, &member.advertise_peer_urls, errors),
            tls: TlsSettings::parse(
                fields,
                &listen.for_clients(),
                &listen.metrics_urls,
                &listen.peer_urls,
                errors,
            ),
            member,
            listen,
            http: HttpSettings::parse(fields, errors),
            raft: RaftSettings::parse(fields, errors),
            store: StoreSettings::parse(fields, capacity_bytes, errors),
            limits: LimitSettings::parse(fields, errors),
            leader: LeaderSettings::parse(fields, errors),
            rates: RateSettings::parse(fields, errors),
            warnings: WarningSettings::parse(fields, errors),
            traces: TraceSettings::parse(fields, errors),
            usage: UsageSettings::parse(fields, errors),
            quotas: QuotaSettings::parse(fields, errors),
            auth: AuthSettings::parse(fields, errors),
            follow: FollowSettings::parse(fields, errors),
            watch: WatchSettings::parse(fields, errors),
            metrics: fields.metrics.take(errors, MetricsDetail::parse),
            log: LogSettings::parse(fields, errors),
            admin: AdminSettings::parse(fields, errors),
            sidecar: SidecarSettings::parse(fields, capacity_bytes, errors),
            backup: BackupSettings::parse(fields, errors),
            env_file: fields.env_file.take_optional(errors, parse::text).map(PathBuf::from),
            config_file: fields.config_file.take_optional(errors, parse::text).map(PathBuf::from),
            effective,
            // `read.rs` and `start_risks.rs` fill in these two afterwards.
            etcd_wal_dir: None,
            suspects: Suspects::default(),
            config_style,
        };
        settings.listen.ipv6_ports = settings.ipv6_ports(fields);
        if settings.is_like_etcd() {
            // With auto TLS, etcd ignores the settings that verify other members.
            settings.tls.peer.clear_verification_if_auto_tls();
        }
        settings.with_computed_defaults()
    }

    fn ipv6_ports(&self, fields: &Fields) -> Vec<u16> {
        let ListenSettings { client_urls, client_http_urls, metrics_urls, peer_urls, .. } =
            &self.listen;
        let urls = [client_urls, client_http_urls, metrics_urls, peer_urls].into_iter().flatten();
        let of_urls = urls.filter(|url| matches!(url.host, ListenHost::Ip(ip) if ip.is_ipv6()));
        let sidecar = self.sidecar.listen;
        let of_sidecar =
            (fields.sidecar_listen.is_given() && sidecar.is_ipv6()).then(|| sidecar.port());
        of_urls.map(|url| url.port).chain(of_sidecar).filter(|port| *port != 0).collect()
    }

    /// Writes the defaults that depend on other settings into `effective`, so that reports show the
    /// values in use.
    fn with_computed_defaults(mut self) -> Self {
        let compaction = &self.sidecar.compaction;
        let computed = [
            ("METASTORE_ADMIN_SOCKET", self.admin.socket.display().to_string()),
            ("METASTORE_AUTO_COMPACT", compaction.auto_compact.to_string()),
            ("METASTORE_CHECK_INTERVAL", parse::shown(compaction.check_interval)),
            ("METASTORE_KEEP_DURATION", parse::shown(compaction.keep_duration)),
            ("METASTORE_KEEP_REVISIONS", compaction.keep_revisions.to_string()),
        ];
        let defaults = self.effective.iter_mut().filter(|it| it.source == ValueSource::Default);
        for effective in defaults {
            let name = effective.variable.name;
            if let Some((_, text)) = computed.iter().find(|(variable, _)| *variable == name) {
                effective.text.clone_from(text);
            }
        }
        self
    }
}

impl MemberSettings {
    /// Whether METASTORE_FORCE_NEW_CLUSTER is on, even if its number has already taken effect.
    pub fn is_forced(&self) -> bool {
        self.force_new_cluster > 0
    }

    /// The data directory as logs and reports name it.
    pub fn absolute_data_dir(&self) -> PathBuf {
        std::path::absolute(&self.data_dir).unwrap_or_else(|_| self.data_dir.clone())
    }

    /// The peer URLs of this member in the list of first members. They may spell its addresses
    /// differently than `advertise_peer_urls`.
    pub fn listed_peer_urls(&self) -> &[String] {
        let own = self.cluster.iter().find(|member| member.name == self.name);
        own.map_or(&self.advertise_peer_urls, |member| &member.peer_urls)
    }

    fn parse(fields: &Fields, listen: &ListenSettings, errors: &mut Vec<ConfigError>) -> Self {
        let name = fields.name.take(errors, parse::name);
        let advertised =
            fields.initial_advertise_peer_urls.take_optional(errors, urls::advertised_urls);
        // An invalid list is treated as empty here. It stops only a first start, so
        // `check/first_start.rs` reports the error.
        let listed = members::listed(fields, &name, advertised.as_deref()).unwrap_or_default();
        let own_entry = listed.iter().find(|member| member.name == name);
        let advertise_peer_urls = advertised
            .or_else(|| own_entry.map(|member| member.peer_urls.clone()))
            .unwrap_or_else(|| vec![DEFAULT_PEER_URL.to_owned()]);

        // A list from before the cluster's move to TLS still has `http` URLs, which become `https`.
        let mut cluster = urls::moved_to_tls(listed, &name, &advertise_peer_urls);
        let is_listed = !cluster.is_empty();
        if !is_listed {
            cluster
                .push(ListedMember { name: name.clone(), peer_urls: advertise_peer_urls.clone() });
        }

        let mut advertise_client_urls = fields
            .advertise_client_urls
            .take_optional(errors, urls::advertised_client_urls)
            .unwrap_or_else(|| listen.sorted_client_urls());
        // In a cluster, clients learn these URLs from other members too, so a wildcard address is
        // replaced by the host of the peer URL.
        if cluster.len() > 1 {
            advertise_client_urls =
                urls::without_wildcards(advertise_client_urls, &advertise_peer_urls);
        }
        Self {
            advertise_client_urls,
            is_listed,
            cluster,
            discovery: DiscoverySettings::parse(fields, errors),
            name,
            data_dir: fields.data_dir.take(errors, parse::text).into(),
            advertise_peer_urls,
            initial_cluster_token: fields.initial_cluster_token.take(errors, parse::text),
            initial_cluster_state: fields.initial_cluster_state.take(errors, ClusterState::parse),
            force_new_cluster: fields.force_new_cluster.take(errors, parse::recovery),
            fresh_start: fields.fresh_start.take_optional(errors, FreshStart::parse),
        }
    }
}

impl ListenSettings {
    /// The URLs at which clients reach the data, over gRPC or HTTP.
    pub fn for_clients(&self) -> Vec<ListenUrl> {
        [self.client_urls.as_slice(), &self.client_http_urls].concat()
    }

    fn sorted_client_urls(&self) -> Vec<String> {
        let mut urls: Vec<_> = self.client_urls.iter().map(|url| url.text.clone()).collect();
        urls.sort();
        urls
    }

    /// `ipv6_ports` and the default of `peer_urls` depend on other sections, so
    /// [`Settings::parse`] fills them in.
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let client_urls = fields.listen_client_urls.take(errors, urls::listen_urls);
        let http_urls = fields.listen_client_http_urls.take_optional(errors, urls::listen_urls);
        let metrics_urls = fields.listen_metrics_urls.take_optional(errors, urls::listen_urls);
        let peer_urls = fields.listen_peer_urls.take_optional(errors, urls::listen_peer_urls);
        let serving_threads = fields.serving_threads.take(errors, parse::count(0..=1024));
        let streams = fields.max_concurrent_streams.take(errors, parse::count(0..=u32::MAX));
        Self {
            client_urls,
            client_http_urls: http_urls.unwrap_or_default(),
            metrics_urls: metrics_urls.unwrap_or_default(),
            peer_urls: peer_urls.unwrap_or_default(),
            ipv6_ports: Vec::new(),
            serving_threads,
            // 0 means no limit.
            max_concurrent_streams: if streams == 0 { u32::MAX } else { streams },
            shutdown_grace: fields.shutdown_grace.take(errors, parse::duration),
        }
    }
}

impl RaftSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let heartbeat_interval = fields.heartbeat_interval.take(errors, parse::milliseconds);
        let election_timeout = fields.election_timeout.take(errors, parse::milliseconds);
        // `signed_duration` accepts a negative duration, as etcd does, and returns 0 for it.
        let corrupt_check_time = fields.corrupt_check_time.take(errors, parse::signed_duration);
        let entries = fields.snapshot_catchup_entries.take(errors, parse::count(0..=u64::MAX));
        Self {
            heartbeat_interval,
            election_timeout,
            corrupt_check_time,
            snapshot_catchup_entries: if entries == 0 { DEFAULT_CATCHUP_ENTRIES } else { entries },
            log_compression: fields.raft_log_compression.take(errors, RaftLogCompression::parse),
        }
    }
}

impl StoreSettings {
    fn parse(fields: &Fields, capacity_bytes: u64, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            disk_capacity_bytes: capacity_bytes,
            quota_backend_bytes: fields.quota_backend_bytes.take(errors, parse::signed_bytes),
            block_cache_bytes: fields
                .block_cache_bytes
                .take_optional(errors, parse::bytes)
                .map(|bytes| bytes.max(1)),
            ballast_bytes: fields.ballast_bytes.take(errors, parse::bytes),
        }
    }
}

impl LimitSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let request_bytes = fields.max_request_bytes.take(errors, parse::positive_bytes);
        let txn_ops = fields.max_txn_ops.take(errors, parse::count(0..=usize::MAX));
        let key_bytes = fields.max_key_bytes.take(errors, parse::positive_bytes);
        let max_leases = fields.max_leases.take(errors, parse::count(1..=usize::MAX));
        let auth_bytes = fields.max_auth_bytes.take(errors, parse::positive_bytes);
        Self {
            max_request_bytes: usize::try_from(request_bytes)
                .unwrap_or(usize::MAX)
                .min(REQUEST_BYTES_MAX),
            max_txn_ops: txn_ops.min(TXN_OPS_MAX),
            max_key_bytes: usize::try_from(key_bytes).unwrap_or(usize::MAX),
            max_leases,
            max_auth_bytes: usize::try_from(auth_bytes).unwrap_or(usize::MAX),
        }
    }
}

impl RateSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            limits: rates::rules(&fields.rate_limits, errors),
            trial: rates::rules(&fields.rate_limits_trial, errors),
            wait: fields.rate_limit_wait.take(errors, parse::duration),
            exempt: rates::exempt(&fields.rate_limit_exempt, errors),
        }
    }
}

impl WarningSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let unary = fields.warning_unary_request_duration.take(errors, parse::signed_duration);
        Self {
            unary_request_duration: if unary.is_zero() { DEFAULT_SLOW_REQUEST } else { unary },
            apply_duration: fields.warning_apply_duration.take(errors, parse::signed_duration),
        }
    }
}

impl WatchSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let interval = fields.watch_progress_notify_interval.take(errors, parse::signed_duration);
        Self {
            progress_notify_interval: match interval {
                Duration::ZERO => DEFAULT_PROGRESS_INTERVAL,
                interval => interval.max(PROGRESS_INTERVAL_MIN),
            },
        }
    }
}

impl AdminSettings {
    fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let given = fields.admin_socket.take_optional(errors, parse::text).map(PathBuf::from);
        Self {
            socket: given
                .unwrap_or_else(|| PathBuf::from(fields.data_dir.text()).join(Name::AdminSocket)),
        }
    }
}
