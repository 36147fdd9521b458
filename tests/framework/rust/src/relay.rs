//! The network between members, or between a standby and its source. They reach each other through
//! relays, which delay what passes, hold it back, garble it, or end the connections.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::member::free_port;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Pieces that may be on their way in one direction of a connection. When there are more, the
/// sender waits.
const PIECES_MAX: usize = 4096;
/// A member names its URL within the first bytes of a connection.
const HANDSHAKE_BYTES: usize = 4096;
/// TCP's least retransmission timeout, which doubles with each loss.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// The network of one member.
#[derive(Debug, Clone, Copy)]
pub struct Network {
    /// The delay of what others send to the member. `None`: nothing arrives, and no connection
    /// ends.
    pub incoming: Option<Duration>,
    /// The same for what the member sends.
    pub outgoing: Option<Duration>,
    /// Nothing passes on the connections that the member opens, as with a wrong egress rule.
    pub is_egress_blocked: bool,
    /// The same for the connections that others open to the member.
    pub is_ingress_blocked: bool,
    /// Every connection of the member ends.
    pub is_cut: bool,
    /// What the member sends arrives as other bytes.
    pub is_garbled: bool,
    /// A larger piece to or from the member never arrives, nor does anything behind it, as with a
    /// wrong MTU.
    pub piece_bytes_max: usize,
    /// This share of the pieces to or from the member is lost, and sent again as TCP would.
    pub lost_percent: u32,
    /// A connection on which the member sends files ends after this number of bytes.
    pub file_bytes_max: usize,
    /// The same for all such connections together, since the beginning ([`Relays::file_bytes`]).
    pub file_bytes_in_all: usize,
}

impl Network {
    pub const WHOLE: Self = Self {
        incoming: Some(Duration::ZERO),
        outgoing: Some(Duration::ZERO),
        is_egress_blocked: false,
        is_ingress_blocked: false,
        is_cut: false,
        is_garbled: false,
        piece_bytes_max: usize::MAX,
        lost_percent: 0,
        file_bytes_max: usize::MAX,
        file_bytes_in_all: usize::MAX,
    };
    /// A round trip of 30 ms.
    pub const DISTANT: Self = Self {
        incoming: Some(Duration::from_millis(15)),
        outgoing: Some(Duration::from_millis(15)),
        ..Self::WHOLE
    };
    /// The member hears nothing, and the others hear it.
    pub const DEAF: Self = Self { incoming: None, ..Self::WHOLE };
    /// The member hears the others, and they hear nothing of it.
    pub const MUTE: Self = Self { outgoing: None, ..Self::WHOLE };
    pub const NO_EGRESS: Self = Self { is_egress_blocked: true, ..Self::WHOLE };
    pub const NO_INGRESS: Self = Self { is_ingress_blocked: true, ..Self::WHOLE };
    pub const CUT: Self = Self { incoming: None, outgoing: None, is_cut: true, ..Self::WHOLE };
}

/// A member that connects from this address is recognised although TLS hides its URL.
pub fn source_address(member: usize) -> IpAddr {
    Ipv4Addr::new(127, 0, 1, u8::try_from(member + 1).unwrap()).into()
}

/// One relay for each member.
pub struct Relays {
    /// Where the members reach each other.
    pub urls: Arc<[String]>,
    networks: Arc<watch::Sender<Vec<Network>>>,
    file_bytes: Arc<[AtomicUsize]>,
    tasks: Vec<JoinHandle<()>>,
}

impl Relays {
    /// `ports`: where each member listens.
    pub fn start(ports: &[u16]) -> Self {
        let known: Vec<_> = ports.iter().map(|_| free_port()).collect();
        let urls: Arc<[_]> = known.iter().map(|port| format!("http://127.0.0.1:{port}")).collect();
        let networks = Arc::new(watch::Sender::new(vec![Network::WHOLE; ports.len()]));
        let file_bytes: Arc<[_]> = ports.iter().map(|_| AtomicUsize::new(0)).collect();
        let relay = |(member, (known, own)): (usize, (&u16, &u16))| {
            let urls = Arc::clone(&urls);
            let networks = Arc::clone(&networks);
            // Before the task runs, so that no early caller is refused.
            let listener = std::net::TcpListener::bind(("127.0.0.1", *known)).expect("a free port");
            listener.set_nonblocking(true).unwrap();
            let listener = TcpListener::from_std(listener).unwrap();
            tokio::spawn(serve(member, listener, *own, urls, networks, Arc::clone(&file_bytes)))
        };
        let tasks = known.iter().zip(ports).enumerate().map(relay).collect();
        Self { urls, networks, file_bytes, tasks }
    }

    /// Relays that are 30 ms from the servers at `urls`.
    pub fn distant(urls: &[String]) -> Self {
        let port = |url: &String| url.rsplit(':').next().unwrap().parse().unwrap();
        let relays = Self::start(&urls.iter().map(port).collect::<Vec<_>>());
        relays.networks.send_modify(|all| all.fill(Network::DISTANT));
        relays
    }

    /// Bytes that the member has sent on connections on which members fetch files. The first bytes
    /// of other connections count, too.
    pub fn file_bytes(&self, member: usize) -> usize {
        self.file_bytes[member].load(Ordering::Relaxed)
    }

    pub fn set(&self, member: usize, network: Network) {
        self.networks.send_modify(|all| all[member] = network);
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Relays the port that the others know to the one on which the member listens.
async fn serve(
    member: usize,
    listener: TcpListener,
    own: u16,
    urls: Arc<[String]>,
    networks: Arc<watch::Sender<Vec<Network>>>,
    file_bytes: Arc<[AtomicUsize]>,
) {
    loop {
        let (stream, from) = listener.accept().await.expect("a connection");
        let urls = Arc::clone(&urls);
        let networks = networks.subscribe();
        let caller = (0..urls.len()).find(|caller| source_address(*caller) == from.ip());
        let caller = caller.map_or_else(OnceLock::new, OnceLock::from);
        let file_bytes = Arc::clone(&file_bytes);
        let connection = Connection { member, caller, urls, networks, file_bytes };
        tokio::spawn(async move {
            // The member may be down.
            if let Ok(own) = TcpStream::connect(("127.0.0.1", own)).await {
                connection.relay(stream, own).await;
            }
        });
    }
}

struct Connection {
    /// The member that is called.
    member: usize,
    /// The member that calls, if it has a [`source_address`], or once it has named its URL. It does
    /// that where it sends packets, and not where it fetches files or asks for a cluster: there
    /// only the network of the called member counts.
    caller: OnceLock<usize>,
    urls: Arc<[String]>,
    networks: watch::Receiver<Vec<Network>>,
    file_bytes: Arc<[AtomicUsize]>,
}

impl Connection {
    async fn relay(&self, caller: TcpStream, member: TcpStream) {
        for stream in [&caller, &member] {
            // It may have ended already.
            stream.set_nodelay(true).ok();
        }
        let (from_caller, to_caller) = caller.into_split();
        let (from_member, to_member) = member.into_split();
        let mut networks = self.networks.clone();
        tokio::select! {
            () = self.pass(true, from_caller, to_member) => {}
            () = self.pass(false, from_member, to_caller) => {}
            _ = networks.wait_for(|all| self.is_cut(all)) => {}
        }
    }

    fn is_cut(&self, all: &[Network]) -> bool {
        let caller = self.caller.get();
        all[self.member].is_cut || caller.is_some_and(|caller| all[*caller].is_cut)
    }

    /// Passes on what one side sends, in order, until that side closes the connection.
    async fn pass(&self, to_member: bool, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut pieces) = mpsc::channel(PIECES_MAX);
        let read = async move {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                if sender.send((Instant::now(), buffer[..length].to_vec())).await.is_err() {
                    return;
                }
            }
        };
        let write = async move {
            let mut handshake = Vec::new();
            let mut sent = 0;
            let mut losses = StdRng::seed_from_u64(to_member.into());
            while let Some((since, mut piece)) = pieces.recv().await {
                sent += piece.len();
                if !to_member && self.is_too_long(sent, piece.len()) {
                    return;
                }
                if to_member {
                    self.listen(&mut handshake, &piece);
                }
                let delay = self.until_open(to_member, piece.len()).await + self.loss(&mut losses);
                if !delay.is_zero() {
                    sleep_until(since + delay).await;
                }
                if !to_member && self.networks.borrow()[self.member].is_garbled {
                    piece.fill(0xff);
                }
                if to.write_all(&piece).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(read, write);
    }

    /// Counts a piece that the member sends. Returns whether the connection ends, because the
    /// member has sent too many bytes of files. A caller that gets packets has named its URL.
    fn is_too_long(&self, sent: usize, piece: usize) -> bool {
        if self.caller.get().is_some() {
            return false;
        }
        let in_all = self.file_bytes[self.member].fetch_add(piece, Ordering::Relaxed) + piece;
        let network = self.networks.borrow()[self.member];
        sent > network.file_bytes_max || in_all > network.file_bytes_in_all
    }

    /// Learns from the first bytes which member calls.
    fn listen(&self, handshake: &mut Vec<u8>, piece: &[u8]) {
        if self.caller.get().is_some() || handshake.len() > HANDSHAKE_BYTES {
            return;
        }
        handshake.extend_from_slice(piece);
        let is_named = |url: &String| handshake.windows(url.len()).any(|it| it == url.as_bytes());
        if let Some(caller) = self.urls.iter().position(is_named) {
            self.caller.set(caller).expect("it is set once");
        }
    }

    /// The networks of the caller and of the member that is called.
    fn ends(&self, all: &[Network]) -> [Network; 2] {
        [self.caller.get().map_or(Network::WHOLE, |caller| all[*caller]), all[self.member]]
    }

    /// How long the retransmissions of a piece take.
    fn loss(&self, losses: &mut StdRng) -> Duration {
        let [caller, member] = self.ends(&self.networks.borrow());
        let percent = caller.lost_percent.max(member.lost_percent);
        let attempts = (0..6).take_while(|_| losses.random_ratio(percent, 100));
        attempts.map(|attempt| RETRANSMISSION * (1 << attempt)).sum()
    }

    /// Waits until a piece of this size passes in this direction, and returns the delay.
    async fn until_open(&self, to_member: bool, bytes: usize) -> Duration {
        let mut networks = self.networks.clone();
        match networks.wait_for(|all| self.delay(all, to_member, bytes).is_some()).await {
            Ok(all) => self.delay(&all, to_member, bytes).unwrap_or_default(),
            // The test is over.
            Err(_closed) => Duration::ZERO,
        }
    }

    fn delay(&self, all: &[Network], to_member: bool, bytes: usize) -> Option<Duration> {
        let [caller, member] = self.ends(all);
        let (from, to) = if to_member { (caller, member) } else { (member, caller) };
        let is_blocked = caller.is_egress_blocked
            || member.is_ingress_blocked
            || bytes > caller.piece_bytes_max.min(member.piece_bytes_max);
        (!is_blocked).then_some(from.outgoing? + to.incoming?)
    }
}
