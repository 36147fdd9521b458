//! The real programs as processes of a test: started, paused, killed, started again.
//!
//! `METASTORE_CORE_BIN` and `METASTORE_SIDECAR_BIN` name the binaries; without them, those of the
//! test's own build are used. `METASTORE_` variables of the test's environment are not passed on.

use std::fs::File;
use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::str::FromStr;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::SliceRandom;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use tempfile::TempDir;

use crate::client::Client;
use crate::client::http;
use crate::eventually::eventually;

/// How long a start or a stop may take on a slow machine.
pub const START_LIMIT: Duration = Duration::from_secs(40);

/// Lines of output that a failed test shows.
const SHOWN_LINES: usize = 60;

/// A process whose output goes to a file.
#[derive(Debug)]
pub struct Process {
    child: Child,
    output: PathBuf,
}

impl Process {
    /// Starts `program` with these `METASTORE_` variables and no others. Its output is appended.
    pub fn start(program: &Path, output: &Path, variables: &[(String, String)]) -> Self {
        Self::start_with(program, &[], output, variables)
    }

    /// The same, with arguments.
    pub fn start_with(
        program: &Path,
        arguments: &[&str],
        output: &Path,
        variables: &[(String, String)],
    ) -> Self {
        let file = File::options().create(true).append(true).open(output).expect("an output file");
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            if name.starts_with("METASTORE_") || name.starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        // The tests may run in a pod, and the programs must not notice.
        command.env_remove("KUBERNETES_SERVICE_HOST");
        let child = command
            .args(arguments)
            .envs(variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {}: {error}", program.display()));
        Self { child, output: output.to_owned() }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Everything in the output file, also from earlier starts.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed()).expect("a pid is not 0");
        // A process that has ended needs no signal.
        kill_process(pid, signal).ok();
    }

    /// Whether one of its threads runs or is ready to run.
    fn is_running(&self) -> bool {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid())).expect("it lives");
        let states = tasks.flatten().filter_map(|task| {
            let stat = std::fs::read_to_string(task.path().join("stat")).ok()?;
            // The process's name comes first, and may contain spaces and brackets.
            stat.rsplit_once(") ")?.1.chars().next()
        });
        states.into_iter().any(|state| state == 'R')
    }

    /// Ends the process without a chance to write anything.
    pub fn kill(&mut self) {
        self.child.kill().expect("our child can be killed");
        self.child.wait().expect("our child can be waited for");
    }

    /// Waits until the process has ended, at most [`START_LIMIT`], and returns its status.
    pub async fn ended(&mut self) -> ExitStatus {
        let child = &mut self.child;
        eventually("the process ends", START_LIMIT, async || child.try_wait().expect("our child"))
            .await
    }

    pub fn has_ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("our child")
    }

    /// SIGTERM, and how the process ended.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended().await
    }

    /// Resident memory.
    pub fn rss_bytes(&self) -> u64 {
        self.memory("VmRSS:").expect("the process runs")
    }

    /// The highest resident memory so far.
    pub fn peak_bytes(&self) -> u64 {
        self.peak_if_running().expect("the process runs")
    }

    /// The same; `None` once the process ends.
    pub fn peak_if_running(&self) -> Option<u64> {
        self.memory("VmHWM:")
    }

    /// Bytes that it has read from files.
    pub fn read_bytes(&self) -> u64 {
        self.figure("io", "rchar:").expect("the process runs")
    }

    /// User and system CPU time of all its threads, in clock ticks.
    pub fn cpu_ticks(&self) -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("it runs");
        let (_name, fields) = stat.rsplit_once(") ").expect("a name in brackets");
        // utime and stime are fields 14 and 15, and the name is field 2.
        fields.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    fn memory(&self, name: &str) -> Option<u64> {
        Some(self.figure("status", name)? * 1024)
    }

    /// A number of `/proc`.
    fn figure(&self, file: &str, name: &str) -> Option<u64> {
        let text = std::fs::read_to_string(format!("/proc/{}/{file}", self.pid())).ok()?;
        let line = text.lines().find(|line| line.starts_with(name))?;
        line.split_whitespace().nth(1)?.parse().ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
        if std::thread::panicking() {
            let output = self.output();
            let lines: Vec<_> = output.lines().collect();
            let shown = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
            eprintln!("--- end of {}\n{}\n---", self.output.display(), shown.join("\n"));
        }
    }
}

/// A core with its data directory, on a port of its own that stays the same over restarts.
#[derive(Debug)]
pub struct Core {
    program: PathBuf,
    process: Process,
    sandbox: Sandbox,
    port: u16,
    variables: Vec<(String, String)>,
}

/// Where a core keeps its data and its output.
#[derive(Debug)]
struct Sandbox {
    data: PathBuf,
    output: PathBuf,
    _temporary: TempDir,
}

impl Sandbox {
    fn new() -> Self {
        let temporary = tempfile::Builder::new().prefix("ms-").tempdir().expect("a directory");
        let (data, output) = (temporary.path().join("data"), temporary.path().join("output"));
        Self { data, output, _temporary: temporary }
    }
}

impl Core {
    /// A core on an empty directory, ready to serve.
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    pub async fn start_with(variables: &[(&str, &str)]) -> Self {
        let mut core = Self::launch(variables);
        core.ready().await;
        core
    }

    /// A core on a directory that the test keeps. Does not wait until it serves.
    pub fn launch_on(data: &Path, variables: &[(&str, &str)]) -> Self {
        Self::launch_in(Sandbox { data: data.to_owned(), ..Sandbox::new() }, free_port(), variables)
    }

    /// A core on an empty directory. Does not wait until it serves.
    pub fn launch(variables: &[(&str, &str)]) -> Self {
        Self::launch_in(Sandbox::new(), free_port(), variables)
    }

    /// A core on an empty directory and a given port. Does not wait until it serves.
    pub fn launch_at(port: u16, variables: &[(&str, &str)]) -> Self {
        Self::launch_in(Sandbox::new(), port, variables)
    }

    /// A core on an empty directory that may open `files` files. Does not wait until it serves.
    pub fn launch_limited(files: usize, variables: &[(&str, &str)]) -> Self {
        let (sandbox, port) = (Sandbox::new(), free_port());
        let variables = core_variables(&sandbox.data, port, variables);
        let command = format!("ulimit -n {files} && exec '{}'", core_binary().display());
        let shell = Path::new("/bin/sh");
        let process = Process::start_with(shell, &["-c", &command], &sandbox.output, &variables);
        Self { program: core_binary(), process, sandbox, port, variables }
    }

    /// The core of another commit, on a directory that the test keeps. Does not wait until it
    /// serves.
    pub fn launch_program(program: &Path, data: &Path, variables: &[(&str, &str)]) -> Self {
        let sandbox = Sandbox { data: data.to_owned(), ..Sandbox::new() };
        Self::launch_as(program.to_owned(), sandbox, free_port(), variables)
    }

    fn launch_in(sandbox: Sandbox, port: u16, variables: &[(&str, &str)]) -> Self {
        Self::launch_as(core_binary(), sandbox, port, variables)
    }

    fn launch_as(
        program: PathBuf,
        sandbox: Sandbox,
        port: u16,
        variables: &[(&str, &str)],
    ) -> Self {
        let variables = core_variables(&sandbox.data, port, variables);
        let process = Process::start(&program, &sandbox.output, &variables);
        Self { program, process, sandbox, port, variables }
    }

    /// Sets the program for the next start.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// Starts the program again on the same data and port, after it has ended. Does not wait until
    /// it serves.
    pub fn launch_again(&mut self) {
        self.process = Process::start(&self.program, &self.sandbox.output, &self.variables);
    }

    pub async fn restart(&mut self) {
        self.launch_again();
        self.ready().await;
    }

    /// Waits until `/readyz` is 200; the process must not end meanwhile.
    pub async fn ready(&mut self) {
        let ended = self.settled().await;
        assert!(ended.is_none(), "core ended instead of serving: {ended:?}");
    }

    /// Waits until core serves (`None`) or has ended.
    pub async fn settled(&mut self) -> Option<ExitStatus> {
        let address = self.address();
        let process = &mut self.process;
        eventually("core serves or ends", START_LIMIT, async || {
            if let Some(status) = process.has_ended() {
                return Some(Some(status));
            }
            let response = http::get(&address, "/readyz").await.ok()?;
            (response.status == 200).then_some(None)
        })
        .await
    }

    /// Sets or replaces a variable for the next start.
    pub fn set(&mut self, name: &str, value: &str) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    pub fn kill(&mut self) {
        self.process.kill();
    }

    pub async fn stop(&mut self) -> ExitStatus {
        self.process.stop().await
    }

    /// Stops core with SIGSTOP, until [`Self::resume`]. Returns when none of its threads runs any
    /// more: a thread inside a system call stops when that call ends.
    pub fn pause(&self) {
        self.process.signal(Signal::STOP);
        while self.process.is_running() {
            std::thread::yield_now();
        }
    }

    pub fn resume(&self) {
        self.process.signal(Signal::CONT);
    }

    pub fn rss_bytes(&self) -> u64 {
        self.process.rss_bytes()
    }

    pub fn peak_bytes(&self) -> u64 {
        self.process.peak_bytes()
    }

    pub fn cpu_ticks(&self) -> u64 {
        self.process.cpu_ticks()
    }

    pub fn output(&self) -> String {
        self.process.output()
    }

    pub fn data(&self) -> &Path {
        &self.sandbox.data
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// `host:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The value of a metric, which `name` names with its labels. `None` if there is none, or core
    /// does not answer.
    pub async fn metric<T: FromStr>(&self, name: &str) -> Option<T> {
        let metrics = http::get(&self.address(), "/metrics").await.ok()?.body;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// A client with a connection of its own.
    pub fn client(&self) -> Client {
        Client::new(&self.url())
    }
}

fn core_variables(data: &Path, port: u16, more: &[(&str, &str)]) -> Vec<(String, String)> {
    let data = data.to_string_lossy().into_owned();
    let listen = format!("http://127.0.0.1:{port}");
    let defaults = [
        ("METASTORE_DATA_DIR", data.as_str()),
        ("METASTORE_LISTEN_CLIENT_URLS", listen.as_str()),
        ("METASTORE_BALLAST_BYTES", "1MiB"),
    ];
    let given = |name: &str| more.iter().any(|(other, _)| *other == name);
    let defaults = defaults.iter().filter(|(name, _)| !given(name));
    defaults.chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// A sidecar of a core.
#[derive(Debug)]
pub struct Sidecar {
    process: Process,
    port: u16,
    _sandbox: Sandbox,
}

impl Sidecar {
    /// Starts a sidecar beside `core`, and waits until it answers.
    pub async fn start(core: &Core, variables: &[(&str, &str)]) -> Self {
        Self::start_on(core.data(), variables).await
    }

    /// Starts a sidecar for a data directory, and waits until it answers.
    pub async fn start_on(data: &Path, variables: &[(&str, &str)]) -> Self {
        let mut sidecar = Self::launch(data, variables);
        let address = sidecar.address();
        eventually("the sidecar answers", START_LIMIT, async || {
            let ended = sidecar.process.has_ended();
            assert!(ended.is_none(), "the sidecar ended: {ended:?}");
            http::get(&address, "/liveness").await.ok()
        })
        .await;
        sidecar
    }

    /// Starts a sidecar. Does not wait until it answers.
    pub fn launch(data: &Path, variables: &[(&str, &str)]) -> Self {
        let (sandbox, port) = (Sandbox::new(), free_port());
        let listen = format!("127.0.0.1:{port}");
        let data = data.to_string_lossy().into_owned();
        let own = [("METASTORE_DATA_DIR", data.as_str()), ("METASTORE_SIDECAR_LISTEN", &listen)];
        let given = own.iter().chain(variables);
        let given: Vec<_> =
            given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let process = Process::start(&sidecar_binary(), &sandbox.output, &given);
        Self { process, port, _sandbox: sandbox }
    }

    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The status and body of a path.
    pub async fn probe(&self, path: &str) -> http::Response {
        http::get(&self.address(), path).await.expect("the sidecar answers")
    }
}

pub fn core_binary() -> PathBuf {
    binary("METASTORE_CORE_BIN", "metastore-core")
}

/// The core of a released commit, which the Makefile has built.
pub fn released_binary() -> PathBuf {
    let path = std::env::var_os("METASTORE_TESTS_BEFORE");
    path.expect("METASTORE_TESTS_BEFORE names the core of a released commit").into()
}

pub fn sidecar_binary() -> PathBuf {
    binary("METASTORE_SIDECAR_BIN", "metastore-sidecar")
}

fn binary(variable: &str, name: &str) -> PathBuf {
    if let Some(path) = std::env::var_os(variable) {
        return path.into();
    }
    let test = std::env::current_exe().expect("a test knows its own path");
    let profile = test.parent().and_then(Path::parent).expect("target/<profile>/deps");
    let path = profile.join(name);
    assert!(path.exists(), "{} is missing: cargo build --bins, or set {variable}", path.display());
    path
}

/// Lets this process, and those that it starts, open as many files as it may. Returns their number.
pub fn raise_file_limit() -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    maximum.unwrap_or(u64::MAX)
}

/// The next free loopback port. It is below the range from which the kernel takes ports for
/// outgoing connections, so no other process takes it between two starts. No other test gets it,
/// not even one of a suite that runs at the same time.
pub fn free_port() -> u16 {
    static BLOCK: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut block = BLOCK.lock();
    loop {
        match block.next() {
            Some(port) if TcpListener::bind(("127.0.0.1", port)).is_ok() => return port,
            Some(_taken) => {}
            None => *block = reserve_ports(),
        }
    }
}

/// Reserves 100 ports for this process. An abstract Unix socket is the lock: its name is unique in
/// the network namespace, and the kernel frees it when the process exits.
fn reserve_ports() -> Range<u16> {
    static LOCKS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());
    let mut firsts: Vec<u16> = (12_000..31_000).step_by(100).collect();
    firsts.shuffle(&mut rand::rng());
    for first in firsts {
        let name = SocketAddr::from_abstract_name(format!("metastore-tests-ports-{first}"));
        if let Ok(lock) = UnixDatagram::bind_addr(&name.expect("a short name")) {
            LOCKS.lock().push(lock);
            return first..first + 100;
        }
    }
    panic!("other tests have reserved all ports from 12000 to 31000")
}

/// Copies a data directory to `to`, which must not exist.
pub fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}
