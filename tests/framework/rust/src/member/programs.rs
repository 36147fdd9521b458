//! Core and the sidecar, each with its directory and its port.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::str::FromStr;

use metastore_messages::failpoints::{self, Limit};
use rustix::process::Signal;
use tempfile::TempDir;

use super::binaries::{core_binary, sidecar_binary};
use super::ports::free_port;
use super::process::{Process, START_LIMIT};
use crate::client::{Client, http};
use crate::eventually::eventually;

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
        let data = temporary.path().join("data");
        let output = temporary.path().join("output");
        Self { data, output, _temporary: temporary }
    }
}

impl Core {
    /// A core on an empty directory, ready to serve.
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// A core that sizes itself as in a container with this memory limit. Does not wait until it
    /// serves.
    pub fn launch_with_memory(mib: usize, variables: &[(&str, &str)]) -> Self {
        Self::launch_with_limits(&[(Limit::MemoryBytes, mib << 20)], variables)
    }

    /// A core with smaller limits than usual. Does not wait until it serves.
    pub fn launch_with_limits(shrunk: &[(Limit, usize)], variables: &[(&str, &str)]) -> Self {
        let sandbox = Sandbox::new();
        let limits = sandbox.output.with_file_name("limits");
        std::fs::create_dir(&limits).expect("a directory");
        for (limit, value) in shrunk {
            limit.shrink(&limits, *value).expect("a file");
        }
        let directory = (failpoints::DIRECTORY, limits.to_str().expect("a path in UTF-8"));
        Self::launch_in(sandbox, free_port(), &[&[directory], variables].concat())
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
        Self::launch_after(&format!("ulimit -n {files}"), variables)
    }

    /// A core on an empty directory, in a shell that has run `prelude`. Does not wait until it
    /// serves.
    pub fn launch_after(prelude: &str, variables: &[(&str, &str)]) -> Self {
        let sandbox = Sandbox::new();
        let port = free_port();
        let variables = core_variables(&sandbox.data, port, variables);
        let command = format!("{prelude} && exec '{}'", core_binary().display());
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
        self.unset(name);
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    pub fn unset(&mut self, name: &str) {
        self.variables.retain(|(known, _)| known != name);
    }

    /// Starts a command of the program with this core's environment.
    pub fn command(&self, arguments: &[&str]) -> Process {
        let output = self.sandbox.output.with_extension(rand::random::<u32>().to_string());
        Process::start_with(&self.program, arguments, &output, &self.variables)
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
    // Cores without a peer URL of their own would hear calls that are meant for another test.
    let is_peer_url = |name: &str| name.ends_with("PEER_URLS") || name.ends_with("INITIAL_CLUSTER");
    let has_peer_url = more.iter().any(|(name, _)| is_peer_url(name));
    let ignores_calls = (!has_peer_url).then_some((failpoints::IGNORE_CALLS, "1"));
    let defaults = defaults.iter().chain(&ignores_calls).filter(|(name, _)| !given(name));
    defaults.chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// A variable for a sidecar that must not warn about the free space of the test machine.
pub const ANY_DISK: (&str, &str) = ("METASTORE_DISK_WARN_FREE", "1MiB");

/// A sidecar of a core.
#[derive(Debug)]
pub struct Sidecar {
    process: Process,
    port: u16,
    sandbox: Sandbox,
    variables: Vec<(String, String)>,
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
        Self::launch_program(&sidecar_binary(), data, variables)
    }

    /// The same with the sidecar of another commit.
    pub fn launch_program(program: &Path, data: &Path, variables: &[(&str, &str)]) -> Self {
        let sandbox = Sandbox::new();
        let port = free_port();
        let listen = format!("127.0.0.1:{port}");
        let data = data.to_string_lossy().into_owned();
        let own = [("METASTORE_DATA_DIR", data.as_str()), ("METASTORE_SIDECAR_LISTEN", &listen)];
        let given = own.iter().chain(variables);
        let given: Vec<_> =
            given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let process = Process::start(program, &sandbox.output, &given);
        Self { process, port, sandbox, variables: given }
    }

    /// Starts `program` on the same port, after the sidecar has ended.
    pub fn launch_again(&mut self, program: &Path) {
        self.process = Process::start(program, &self.sandbox.output, &self.variables);
    }

    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn output(&self) -> String {
        self.process.output()
    }

    /// The exit code of `status` with this option, and its output with single spaces between words.
    pub async fn status(&self, option: &str) -> (i32, String) {
        let sandbox = Sandbox::new();
        let variables = [("METASTORE_SIDECAR_LISTEN".to_owned(), self.address())];
        let mut process = Process::start_with(
            &sidecar_binary(),
            &["status", option],
            &sandbox.output,
            &variables,
        );
        let code = process.ended().await.code().expect("the command exits");
        (code, process.output().split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// The status and body of a path.
    pub async fn probe(&self, path: &str) -> http::Response {
        http::get(&self.address(), path).await.expect("the sidecar answers")
    }
}

/// Copies a data directory to `to`, which must not exist.
pub fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}
