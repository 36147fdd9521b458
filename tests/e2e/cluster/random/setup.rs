//! What a seed chooses before the members start, and the settings that follow from it.

use std::collections::BTreeMap;
use std::time::Duration;

use metastore_tests::client::Access;
use metastore_tests::operator::ROOT;
use metastore_tests::pki::Authority;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tempfile::TempDir;

/// The name and the password of the clients' user.
pub(super) const USER: &str = "client";
/// Large values of one of the clients' keys exceed this quota.
const QUOTAS: &str = "e=64KiB,lock/=1000keys";
/// The round trip between distant members, and between the sites.
pub(super) const DISTANCE: Duration = Duration::from_millis(30);
/// A round trip for each of them takes longer than their TTL in `make chaos`.
pub(super) const MANY_LEASES: usize = 500;
const FEW_LEASES: usize = 20;

pub(super) type Settings = BTreeMap<String, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Users {
    None,
    WithPasswords,
    /// Requires TLS.
    WithCertificates,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub members: usize,
    /// The members of a standby that forwards; 0: there is none.
    pub standby_members: usize,
    /// The primary's members that begin with the last release.
    pub released_members: usize,
    pub has_tls: bool,
    pub users: Users,
    pub has_backups: bool,
    pub has_quotas: bool,
    pub has_distant_members: bool,
    pub has_small_limits: bool,
    /// On one keep-alive stream at each site.
    pub leases: usize,
    /// They cancel hundreds of calls at once, or die.
    pub has_impatient_clients: bool,
    /// Overload would also hit any other test that runs on the machine.
    pub may_overload: bool,
}

impl Setup {
    pub(super) fn choose(rng: &mut StdRng) -> Self {
        let members = *[3, 3, 5].choose(rng).unwrap();
        let users =
            *[Users::None, Users::WithPasswords, Users::WithCertificates].choose(rng).unwrap();
        // Drawn in any case, so that the rest does not depend on the variable.
        let released = rng.random_range(1..=members) * usize::from(rng.random_bool(0.25));
        let has_release = std::env::var_os("METASTORE_TESTS_BEFORE").is_some();
        let released_members = if has_release { released } else { 0 };
        Self {
            members,
            standby_members: *[0, 1, 3].choose(rng).unwrap(),
            released_members,
            has_tls: rng.random_bool(0.5) || users == Users::WithCertificates,
            users,
            has_backups: rng.random_bool(0.75),
            has_quotas: rng.random_bool(0.5),
            has_distant_members: rng.random_bool(0.5),
            has_small_limits: rng.random_bool(0.75),
            // A defect that such clients find at once would hide all others.
            leases: *[FEW_LEASES, MANY_LEASES].choose(rng).unwrap(),
            has_impatient_clients: rng.random_bool(0.5),
            may_overload: true,
        }
    }

    /// The number of members at each site.
    pub(super) fn sizes(self) -> Vec<usize> {
        [self.members, self.standby_members].into_iter().filter(|size| *size > 0).collect()
    }

    pub(super) fn url(self, plain: &str) -> String {
        if self.has_tls { plain.replace("http://", "https://") } else { plain.to_owned() }
    }
}

/// The certificates of both sites, and how clients identify themselves.
pub(super) struct Credentials {
    setup: Setup,
    authority: Authority,
    files: TempDir,
}

impl Credentials {
    pub(super) fn new(setup: Setup) -> Self {
        let authority = Authority::new("tests");
        let files = tempfile::tempdir().unwrap();
        std::fs::write(files.path().join("ca"), authority.pem()).unwrap();
        std::fs::write(files.path().join("other-ca"), Authority::new("other").pem()).unwrap();
        for name in ["member", ROOT[0]] {
            let leaf = authority.issue(name);
            std::fs::write(files.path().join(name), leaf.certificate + &leaf.key).unwrap();
        }
        Self { setup, authority, files }
    }

    pub(super) fn file(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    pub(super) fn access(&self, login: [&'static str; 2]) -> Access {
        let Setup { has_tls, users, .. } = self.setup;
        let tls = has_tls.then(|| Access::certified(&self.authority, login[0]).tls).flatten();
        Access { tls, login: (users == Users::WithPasswords).then_some(login) }
    }

    /// The settings that all members share.
    pub(super) fn settings(&self) -> Settings {
        let setup = self.setup;
        let mut settings = Settings::new();
        let mut set = |name: &str, value: &str| settings.insert(name.into(), value.into());
        set("METASTORE_BCRYPT_COST", "4");
        if setup.has_tls {
            for name in ["METASTORE_TRUSTED_CA_FILE", "METASTORE_PEER_TRUSTED_CA_FILE"] {
                set(name, &self.file("ca"));
            }
            for name in ["METASTORE_CERT_FILE", "METASTORE_PEER_CERT_FILE"] {
                set(name, &self.file("member"));
            }
            for name in ["METASTORE_KEY_FILE", "METASTORE_PEER_KEY_FILE"] {
                set(name, &self.file("member"));
            }
            set("METASTORE_CLIENT_CERT_AUTH", "true");
            set("METASTORE_PEER_CLIENT_CERT_AUTH", "true");
        }
        if setup.has_backups {
            set("METASTORE_BACKUP_INTERVAL", "20s");
            set("METASTORE_BACKUP_LOG_INTERVAL", "1s");
        }
        if setup.has_quotas {
            set("METASTORE_PREFIX_QUOTAS", QUOTAS);
        }
        if setup.has_small_limits {
            set("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "10");
        }
        settings
    }

    /// The settings with which a member follows the other site at `urls`.
    pub(super) fn follow(&self, urls: &[String]) -> Settings {
        let mut settings = Settings::new();
        let mut set = |name: &str, value: &str| settings.insert(name.into(), value.into());
        set("METASTORE_FOLLOW", &urls.join(","));
        set("METASTORE_FOLLOW_FORWARD", "true");
        set("METASTORE_FOLLOW_CHECK_INTERVAL", "10s");
        if self.setup.has_tls {
            set("METASTORE_FOLLOW_TRUSTED_CA_FILE", &self.file("ca"));
            set("METASTORE_FOLLOW_CERT_FILE", &self.file(ROOT[0]));
            set("METASTORE_FOLLOW_KEY_FILE", &self.file(ROOT[0]));
        }
        if self.setup.users == Users::WithPasswords {
            set("METASTORE_FOLLOW_USER", ROOT[0]);
            set("METASTORE_FOLLOW_PASSWORD", ROOT[1]);
        }
        settings
    }
}

pub(super) fn variables(settings: &Settings) -> Vec<(&str, &str)> {
    settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}
