//! Changes the settings of a running process: applies a reload, and fills in the peer URLs that the
//! data directory has recorded.

use super::effective::{Effective, ValueSource};
use super::finding::Warning;
use super::read::fields_from_texts;
use super::settings::Settings;
use super::value::urls;

/// The result of a reload: which new values apply now, and which need a restart.
#[derive(Debug)]
pub struct Change {
    /// The effective settings: the old settings, with the new values that need no restart.
    pub settings: Settings,
    /// Variables that have a new value now.
    pub now: Vec<&'static str>,
    /// Variables whose new value takes effect at the next start.
    pub later: Vec<&'static str>,
    /// A warning for each variable that is no longer in the settings file, with its old and its new
    /// value.
    pub lost: Vec<Warning>,
}

const ADVERTISE_PEER_URLS: &str = "METASTORE_INITIAL_ADVERTISE_PEER_URLS";
const FORCE_NEW_CLUSTER: &str = "METASTORE_FORCE_NEW_CLUSTER";

impl Settings {
    /// If no setting gives this member's peer URLs, uses the URLs that the data directory has
    /// `recorded` at the previous start. Unset advertised client URLs are then derived from them.
    ///
    /// As with etcd, a member that has data thus needs no METASTORE_INITIAL_CLUSTER, and ignores
    /// that setting if the member is not listed in it.
    pub fn keep_peer_urls(&mut self, recorded: &[String]) {
        if recorded.is_empty() || self.sets_peer_urls() {
            return;
        }
        let client_urls =
            urls::without_wildcards(self.member.advertise_client_urls.clone(), recorded);
        let kept =
            [(ADVERTISE_PEER_URLS, recorded), ("METASTORE_ADVERTISE_CLIENT_URLS", &client_urls)];
        let mut effective = std::mem::take(&mut self.effective);
        for unset in effective.iter_mut().filter(|it| it.text.is_empty()) {
            if let Some((_, urls)) = kept.iter().find(|(name, _)| *name == unset.variable.name) {
                unset.text = urls.join(",");
                unset.source = ValueSource::Data;
            }
        }
        *self = self.rebuild_from(effective);
    }

    /// Whether [`Self::keep_peer_urls`] has taken the peer URLs from the data directory.
    pub fn has_stored_peer_urls(&self) -> bool {
        self.effective
            .iter()
            .any(|it| it.variable.name == ADVERTISE_PEER_URLS && it.source == ValueSource::Data)
    }

    /// Whether this member's peer URLs are set, directly or through METASTORE_INITIAL_CLUSTER.
    pub fn sets_peer_urls(&self) -> bool {
        let is_set =
            |it: &Effective| it.variable.name == ADVERTISE_PEER_URLS && !it.text.is_empty();
        self.member.is_listed || self.effective.iter().any(is_set)
    }

    /// Builds settings from `effective`. The values were validated before, so errors are discarded.
    fn rebuild_from(&self, effective: Vec<Effective>) -> Self {
        let given = effective.iter().filter(|it| it.source != ValueSource::Default);
        let texts = given.map(|it| (it.variable.name.to_owned(), it.text.clone()));
        let fields = fields_from_texts(texts);
        let mut settings = Self::parse(&fields, effective, self.config_style, &mut Vec::new());
        // This address never changes, and its default depends on the process's environment.
        settings.sidecar.listen = self.sidecar.listen;
        settings
    }

    /// Compares these settings with the reloaded settings `fresh`, and adopts the new values that
    /// can change at run time.
    pub fn change_to(&self, fresh: &Self) -> Change {
        let mut now = Vec::new();
        let mut later = Vec::new();
        let mut merged = Vec::new();
        // Both lists have all variables in the same order.
        for (old, new) in self.effective.iter().zip(&fresh.effective) {
            let is_reloadable = new.variable.is_reloadable();
            let differs = old.source != new.source || old.text != new.text;
            // `fresh` lacks the values that `keep_peer_urls` took from the data directory, so a
            // difference in them is not reported.
            if differs && old.source != ValueSource::Data {
                if is_reloadable {
                    now.push(new.variable.name);
                } else if old.text != new.text && self.needs_restart(fresh, new.variable.name) {
                    later.push(new.variable.name);
                }
            }
            merged.push(if is_reloadable { new.clone() } else { old.clone() });
        }

        let settings = self.rebuild_from(merged);
        let lost = self.effective.iter().zip(&fresh.effective).filter_map(warn_if_lost).collect();
        Change { settings, now, later, lost }
    }

    /// Whether a restart with the new value of the variable `name` would change anything.
    ///
    /// The initial cluster and its state are rewritten after each membership change, but they
    /// matter only to a start without data. They require a restart only if this member's own peer
    /// URLs change.
    fn needs_restart(&self, fresh: &Self, name: &str) -> bool {
        let own = &self.member.advertise_peer_urls;
        match name {
            "METASTORE_INITIAL_CLUSTER" => {
                fresh.sets_peer_urls() && fresh.member.advertise_peer_urls != *own
            }
            "METASTORE_INITIAL_CLUSTER_STATE" => false,
            // These settings trigger an action at a start, so removing them requires no restart.
            "METASTORE_ROOT_PASSWORD" | "METASTORE_ROOT_PASSWORD_FILE" => {
                fresh.auth.root_password.is_some()
            }
            FORCE_NEW_CLUSTER => fresh.member.is_forced(),
            _ => true,
        }
    }
}

/// Warns if a variable has disappeared from the settings file, and its value changes as a result. A
/// faulty template can drop lines from the file without causing any error.
fn warn_if_lost((old, new): (&Effective, &Effective)) -> Option<Warning> {
    let is_lost = matches!(old.source, ValueSource::EnvFile | ValueSource::ConfigFile)
        && !new.source.is_given()
        && old.text != new.text;
    // The loss of a secret, or of a setting for a one-time recovery, counts as intended.
    let is_meant_to_be_removed = new.variable.is_secret()
        || ["METASTORE_RECOVER_FROM", FORCE_NEW_CLUSTER].contains(&new.variable.name);
    if !is_lost || is_meant_to_be_removed {
        return None;
    }

    let [was, is] = [old, new].map(|it| it.redacted().unwrap_or_else(|| "empty".to_owned()));
    let when = if new.variable.is_reloadable() { "now" } else { "from the next start on" };
    let reason = format!("the settings file no longer sets it: it was {was}, and is {is} {when}");
    let warning =
        Warning::of_name(new.variable.name, reason, "restore the line if that was not meant");
    Some(Warning { written_as: old.written_as(), ..warning })
}

#[cfg(test)]
mod tests {
    use crate::{Settings, read_with};

    fn settings(lines: &[(&str, &str)]) -> Settings {
        let lines = lines.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        read_with([], lines).unwrap().0
    }

    #[test]
    fn a_value_that_needs_a_restart_waits_for_it() {
        let old = settings(&[("METASTORE_NAME", "a"), ("METASTORE_MAX_TXN_OPS", "5")]);
        let lines = [("METASTORE_NAME", "b"), ("METASTORE_RATE_LIMITS", "Put=1")];
        let change = old.change_to(&settings(&lines));
        assert_eq!(change.later, ["METASTORE_NAME"]);
        assert_eq!(change.now, ["METASTORE_MAX_TXN_OPS", "METASTORE_RATE_LIMITS"]);
        assert_eq!(change.settings.member.name, "a");
        assert_eq!(change.settings.limits.max_txn_ops, 128);
        assert_eq!(change.settings.rates.limits.len(), 1);
        let back = change.settings.change_to(&old);
        assert_eq!((back.later, back.settings.limits.max_txn_ops), (vec![], 5));
    }

    #[test]
    fn the_steps_of_a_recovery_ask_for_no_restart() {
        let name = ("METASTORE_NAME", "a");
        let force = ("METASTORE_FORCE_NEW_CLUSTER", "true");
        let list = |text| ("METASTORE_INITIAL_CLUSTER", text);
        let alone = list("a=http://a:1");
        let grown = list("a=http://a:1,b=http://b:1,c=http://c:1");
        let state = ("METASTORE_INITIAL_CLUSTER_STATE", "existing");
        let change = settings(&[name, alone, force]).change_to(&settings(&[name, grown, state]));
        assert!(change.later.is_empty() && change.lost.is_empty(), "{:?}", change.later);
        let moved = settings(&[name, list("a=http://e:1"), force]);
        assert_eq!(settings(&[name, alone]).change_to(&moved).later, [alone.0, force.0]);
    }

    #[test]
    fn a_member_that_is_told_no_peer_urls_keeps_them() {
        let last = ["http://a:2380".to_owned()];
        let listen = ("METASTORE_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379");
        let mut kept = settings(&[listen]);
        kept.keep_peer_urls(&last);
        let changed = kept.change_to(&settings(&[listen, ("METASTORE_MAX_TXN_OPS", "5")]));
        assert_eq!(changed.later, Vec::<&str>::new());
        for Settings { member, listen, .. } in [&kept, &changed.settings] {
            assert_eq!(member.advertise_peer_urls, last);
            assert_eq!(member.advertise_client_urls, ["http://a:2379"]);
            assert_eq!(listen.peer_urls[0].text, "http://[::]:2380");
        }
        let mut configured = settings(&[("METASTORE_INITIAL_ADVERTISE_PEER_URLS", "http://b:1")]);
        configured.keep_peer_urls(&last);
        assert_eq!(configured.member.advertise_peer_urls, ["http://b:1"]);
    }
}
