//! Keeps a connection to each member of the source cluster while its standby (a live copy) takes
//! over. A *survey* asks all members for their state. The source is *fenced* once the take-over has
//! removed its quorum for good.
//!
//! Only the URLs in `METASTORE_FOLLOW` are dialled. From this network, the URLs that the members
//! advertise may lead to other hosts, which would receive the standby's password.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_domain::standby::SourceState;
use metastore_messages::etcdserverpb as pb;
use metastore_messages::source::Description;

use crate::api::{Context, Worker};
use crate::server::standby::session::{self, Session, within};
use crate::source::{Report, SourceClient, SourceError, Token};

/// The timeouts of a report, and of a new connection with its login. They are short, because
/// clients' writes may be waiting for the take-over.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Replaces `CONNECT_TIMEOUT` if the leader has responded in the last survey. Only the URLs that
/// failed in that survey need a new connection.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Members<'w> {
    pub worker: &'w Worker,
    endpoints: Vec<Endpoint>,
    /// Why each URL has failed in the last survey.
    pub failures: Vec<String>,
    /// The leader has responded in the last survey.
    leader_responded: bool,
    /// The auth token that was obtained just before the take-over began.
    token: Option<Token>,
}

struct Endpoint {
    url: String,
    /// This is `None` before the first survey, and after a failure.
    client: Option<SourceClient>,
    /// The member that has last responded there.
    member: Option<u64>,
}

/// The best report of a survey: from a member that shows the source to be fenced if there is one,
/// otherwise from the leader, otherwise from any member.
pub(super) struct Survey<'w> {
    pub source: SourceState,
    /// etcd's form of the member list, which also contains the names and the URLs.
    pub members: Vec<pb::Member>,
    /// The session with the member that has reported.
    pub session: Session<'w>,
    /// How the source describes itself. `checks.rs` sets this if the source is metastore.
    pub description: Option<Description>,
}

/// A member's report, and the connection on which it has arrived.
struct Answer {
    report: Report,
    client: SourceClient,
}

impl Answer {
    fn is_from_leader(&self) -> bool {
        self.report.source.leader == self.report.source.reporter
    }

    /// Orders the answers of a survey. It prefers a fenced member, then a leader, then the highest
    /// term, then a member that knows a leader.
    fn rank(&self) -> (bool, bool, u64, bool) {
        let Report { source, term, .. } = &self.report;
        let is_fenced = source.fenced_by().is_some();
        let knows_leader = source.leader != 0;
        (is_fenced, self.is_from_leader(), *term, knows_leader)
    }
}

impl<'w> Members<'w> {
    pub(super) fn new(worker: &'w Worker) -> Self {
        let urls = worker.context.settings().follow.urls.clone();
        let endpoint = |url| Endpoint { url, client: None, member: None };
        let endpoints = urls.into_iter().map(endpoint).collect();
        Self { worker, endpoints, failures: Vec::new(), leader_responded: false, token: None }
    }

    /// Asks all members at once. Returns `None` if no member responds.
    pub(super) async fn survey(&mut self) -> Option<Survey<'w>> {
        let answers = self.ask_all().await;
        self.leader_responded = answers.iter().any(Answer::is_from_leader);
        let responding_ids: Vec<_> =
            answers.iter().map(|answer| answer.report.source.reporter).collect();

        let best = answers.into_iter().max_by_key(Answer::rank)?;
        if best.is_from_leader() {
            self.forget_unlisted(&best.report.source);
        }
        let Answer { report, mut client } = best;
        let Report { mut source, members, .. } = report;
        for member in &mut source.members {
            member.responds = responding_ids.contains(&member.id);
        }
        client.is_fenced = source.fenced_by().is_some();
        let worker = self.worker;
        let session = Session { worker, context: &worker.context, source: client };
        Some(Survey { source, members, session, description: None })
    }

    /// Asks at all URLs at once. Returns the answers, and stores the errors in `failures`.
    async fn ask_all(&mut self) -> Vec<Answer> {
        let context = &*self.worker.context;
        let connect_timeout =
            if self.leader_responded { RECONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        // Prefer an existing token to a login, which requires the source's quorum.
        let token = self.token.clone().or_else(|| context.following.token.lock().clone());
        let endpoints = self.endpoints.iter_mut();
        let calls = endpoints.map(|endpoint| endpoint.ask(context, token.clone(), connect_timeout));
        let outcomes = join_all(calls).await;

        self.failures.clear();
        let mut answers = Vec::new();
        for outcome in outcomes {
            match outcome {
                Ok(answer) => answers.push(answer),
                Err(error) => self.failures.push(error.to_string()),
            }
        }
        answers
    }

    /// Forgets unreachable members that the leader no longer lists. Their removal may have
    /// succeeded although its response was lost.
    fn forget_unlisted(&mut self, at_leader: &SourceState) {
        let is_listed = |id| at_leader.members.iter().any(|member| member.id == id);
        self.endpoints
            .retain(|endpoint| endpoint.client.is_some() || endpoint.member.is_none_or(is_listed));
    }

    /// Gives all connections a new token. A fenced source cannot replace one that expires.
    pub(super) async fn log_in_again(&mut self, source: &SourceClient) -> Result<(), SourceError> {
        let token = source.log_in_again().await?;
        let clients = self.endpoints.iter().filter_map(|endpoint| endpoint.client.as_ref());
        for client in clients {
            client.set_token(token.clone());
        }
        self.token = Some(token);
        Ok(())
    }

    /// Forgets the URLs of a removed member, which may hang while it exits.
    pub(super) fn forget(&mut self, member: u64) {
        self.endpoints.retain(|endpoint| endpoint.member != Some(member));
    }

    /// Forgets the URLs that do not respond. Call this only once every voter is known to respond at
    /// some URL.
    pub(super) fn forget_silent(&mut self) {
        self.endpoints.retain(|endpoint| endpoint.client.is_some());
    }
}

impl Endpoint {
    /// Asks this member for its state, and connects first if necessary. A failure drops the
    /// connection.
    async fn ask(
        &mut self,
        context: &Context,
        token: Option<Token>,
        connect_timeout: Duration,
    ) -> Result<Answer, SourceError> {
        let url = &self.url;
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                within(connect_timeout, url, session::connect_without_waiting(context, url, token))
                    .await?
            }
        };
        let report = within(REPORT_TIMEOUT, url, client.report()).await?;
        self.member = Some(report.source.reporter);
        self.client = Some(client.clone());
        Ok(Answer { report, client })
    }
}

/// Formats the name and the id of a member for a message. The name comes from the source, so it is
/// escaped and shortened.
pub(super) fn member_label(members: &[pb::Member], id: u64) -> String {
    match members.iter().find(|member| member.id == id && !member.name.is_empty()) {
        Some(member) => {
            format!("{:.100} ({id:x})", metastore_settings::escape_unprintable(&member.name))
        }
        None => format!("{id:x}"),
    }
}
