//! Random puts, deletes, transactions, leases, compactions, users and roles.

use crate::client::Client;
use crate::client::requests::{
    OPEN, Operation, branches, bytes, delete, delete_span, missing, put, txn,
};
use crate::operator::ROOT;
use bytes::Bytes;
use metastore_messages::authpb;
use metastore_messages::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};

/// A user has one of these, or none.
pub const PASSWORDS: [&str; 3] = [ROOT[1], "first", "second"];
/// The setting with which core accepts the longest keys of a workload.
pub const LONG_KEYS: (&str, &str) = ("METASTORE_MAX_KEY_BYTES", "64KiB");
const USERS: [&str; 5] = ["ann", "bob", "bob/2", "zoë", "Z"];
const ROLES: [&str; 4] = ["reader", "writer", "rôle", "empty"];
const KEYS: u32 = 300;

#[derive(Debug)]
pub struct Workload<'w> {
    client: &'w Client,
    random: &'w mut StdRng,
    leases: Vec<i64>,
}

impl<'w> Workload<'w> {
    pub fn new(client: &'w Client, random: &'w mut StdRng) -> Self {
        Self { client, random, leases: Vec::new() }
    }

    pub async fn run(&mut self) {
        let mut compacted = 0;
        for _ in 0..self.random.random_range(0..4) {
            self.change_keys(100).await;
            // Often exactly at a delete, whose row then stays without the key's versions.
            let key = self.key();
            self.client.set(&key, "soon deleted").await;
            self.client.delete(delete(key)).await.unwrap();
            let newest = self.client.revision().await;
            let any = self.random.random_range(compacted + 1..=newest);
            compacted = if self.random.random() { newest } else { any };
            self.client.compact_to(compacted).await;
        }
        self.change_keys(150).await;
        self.client.set("last", "the watches end here").await;
        for _ in 0..80 {
            self.change_users().await;
        }
    }

    pub async fn change_keys(&mut self, times: usize) {
        let client = self.client;
        for _ in 0..times {
            let key = self.key();
            match self.random.random_range(0..20) {
                0..8 => drop(client.put(self.put(key)).await.unwrap()),
                8..11 => drop(client.delete(delete(key)).await.unwrap()),
                11 => {
                    let first = self.random.random_range(0..KEYS);
                    client.delete(delete_span(name(first), name(first + 20))).await.unwrap();
                }
                12..15 => {
                    let first = self.random.random_range(0..KEYS);
                    let operations = (first..first + 16).map(|number| match number % 5 {
                        0 => delete(name(number)).op(),
                        _ => self.put(name(number)).op(),
                    });
                    client.txn(txn(operations)).await.unwrap();
                }
                15..17 => {
                    let create = self.put(key.clone()).op();
                    let remove = delete(&key).op();
                    client.txn(branches([missing(key)], [create], [remove])).await.unwrap();
                }
                17..19 => {
                    let id = self.random.random_range(1..i64::MAX);
                    let ttl = self.random.random_range(3600..100_000);
                    client.grant(pb::LeaseGrantRequest { id, ttl }).await.unwrap();
                    self.leases.push(id);
                }
                _ if self.leases.is_empty() => {}
                _ => {
                    let at = self.random.random_range(0..self.leases.len());
                    let id = self.leases.swap_remove(at);
                    client.revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
                }
            }
        }
    }

    fn key(&mut self) -> Bytes {
        match self.random.random_range(0..20) {
            0 => bytes([&b"\0"[..], b"a\0b", b"\xff\xff", b"\0\xff"].choose(self.random).unwrap()),
            // Longer than a leaf of the file, and than bbolt's own keys.
            1 => vec![b'k'; 40_000].into(),
            _ => name(self.random.random_range(0..KEYS)),
        }
    }

    /// Values of 4 KiB lie apart from their rows, and those near 32 KiB fill a leaf.
    fn put(&mut self, key: Bytes) -> pb::PutRequest {
        let len = match self.random.random_range(0..40) {
            0..3 => 0,
            3..7 => self.random.random_range(4094..4099),
            7 => self.random.random_range(32_600..32_800),
            8 => self.random.random_range(5000..70_000),
            _ => self.random.random_range(1..2000),
        };
        let mut value = vec![0; len];
        self.random.fill_bytes(&mut value);
        let lease = self.leases.choose(self.random).copied();
        let lease = lease.filter(|_| self.random.random_ratio(1, 4)).unwrap_or(0);
        pb::PutRequest { lease, ..put(key, value) }
    }

    /// Many of these are refused, because the user or the role is missing or exists already.
    pub async fn change_users(&mut self) {
        let mut auth = AuthClient::new(self.client.channel());
        let mut pick = |all: &[&str]| (*all.choose(self.random).unwrap()).to_owned();
        let user = pick(&USERS);
        let role = pick(&ROLES);
        let password = pick(&PASSWORDS);
        let outcome = match self.random.random_range(0..20) {
            0..4 => {
                let no_password = self.random.random_ratio(1, 4);
                let options = Some(authpb::UserAddOptions { no_password });
                let add =
                    pb::AuthUserAddRequest { name: user, password, options, ..<_>::default() };
                auth.user_add(add).await.map(drop)
            }
            4..7 => auth.role_add(pb::AuthRoleAddRequest { name: role }).await.map(drop),
            7..11 => {
                auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await.map(drop)
            }
            11..16 => {
                let first = self.random.random_range(0..KEYS);
                let ends = [Bytes::new(), name(first + 9), bytes(OPEN)];
                let perm = Some(authpb::Permission {
                    perm_type: self.random.random_range(0..3),
                    key: name(first),
                    range_end: ends.choose(self.random).unwrap().clone(),
                });
                let grant = pb::AuthRoleGrantPermissionRequest { name: role, perm };
                auth.role_grant_permission(grant).await.map(drop)
            }
            16..18 => {
                let change =
                    pb::AuthUserChangePasswordRequest { name: user, password, ..<_>::default() };
                auth.user_change_password(change).await.map(drop)
            }
            18 => auth.user_delete(pb::AuthUserDeleteRequest { name: user }).await.map(drop),
            _ => auth.role_delete(pb::AuthRoleDeleteRequest { role }).await.map(drop),
        };
        if let Err(status) = outcome {
            assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status}");
        }
    }
}

fn name(number: u32) -> Bytes {
    format!("key/{number:03}").into()
}
