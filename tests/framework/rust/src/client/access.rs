//! How a client reaches a member: with TLS or without, and as which user.

use metastore_messages::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::etcd::{CallResult, Client, endpoint};
use crate::pki::Authority;

/// The default uses no TLS, and does not log in.
#[derive(Debug, Clone, Default)]
pub struct Access {
    pub tls: Option<ClientTlsConfig>,
    /// The name and the password.
    pub login: Option<[&'static str; 2]>,
}

impl Access {
    /// With a new certificate that has this CommonName.
    pub fn certified(authority: &Authority, name: &str) -> Self {
        let leaf = authority.issue(name);
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.pem()));
        Self {
            tls: Some(tls.identity(Identity::from_pem(leaf.certificate, leaf.key))),
            login: None,
        }
    }

    /// A client with a connection of its own, which has not logged in.
    pub fn client(&self, url: &str) -> Client {
        let Some(tls) = self.tls.clone() else { return Client::new(url) };
        Client::of(endpoint(url).tls_config(tls).expect("valid certificates").connect_lazy())
    }

    /// The same after its login.
    pub async fn connect(&self, url: &str) -> CallResult<Client> {
        let client = self.client(url);
        let Some(login) = self.login else { return Ok(client) };
        client.logged_in(login).await
    }
}

impl Client {
    /// A client on the same connection, with the token of this user.
    pub async fn logged_in(&self, [name, password]: [&str; 2]) -> CallResult<Self> {
        let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        let response = AuthClient::new(self.channel()).authenticate(request).await?;
        Ok(self.clone().with_token(&response.get_ref().token))
    }
}
