//! A child process, with its output and its figures.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};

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
    /// Its status has been collected, so its pid may belong to another process.
    is_reaped: bool,
}

struct Thread {
    id: u32,
    name: String,
    state: char,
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
        Self { child, output: output.to_owned(), is_reaped: false }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Everything in the output file, also from earlier starts.
    pub fn output(&self) -> String {
        self.wait_for_log();
        std::fs::read_to_string(&self.output).unwrap_or_default()
    }

    /// Core writes its log in the background. Its threads sleep when they have written all lines.
    fn wait_for_log(&self) {
        let until = std::time::Instant::now() + Duration::from_secs(1);
        let writes = |thread: Thread| thread.name == "log output" && "RD".contains(thread.state);
        while self.threads().any(writes) && std::time::Instant::now() < until {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed()).expect("a pid is not 0");
        // A process that has ended needs no signal.
        if !self.is_reaped {
            kill_process(pid, signal).ok();
        }
    }

    /// Whether one of its threads runs or is ready to run.
    pub(super) fn is_running(&self) -> bool {
        self.threads().any(|thread| thread.state == 'R')
    }

    pub fn has_thread(&self, name: &str) -> bool {
        self.threads().any(|thread| thread.name == name)
    }

    fn threads(&self) -> impl Iterator<Item = Thread> {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid()));
        tasks.ok().filter(|_| !self.is_reaped).into_iter().flatten().flatten().filter_map(|task| {
            let stat = std::fs::read_to_string(task.path().join("stat")).ok()?;
            let (id, rest) = stat.split_once(" (")?;
            // The name may contain spaces and brackets.
            let (name, rest) = rest.rsplit_once(") ")?;
            Some(Thread {
                id: id.parse().ok()?,
                name: name.to_owned(),
                state: rest.chars().next()?,
            })
        })
    }

    /// A number of `/proc` for each thread whose name begins with `prefix`, by the thread's id.
    pub fn thread_figures(&self, prefix: &str, file: &str, name: &str) -> BTreeMap<u32, u64> {
        let ids = self.threads().filter(|thread| thread.name.starts_with(prefix)).map(|it| it.id);
        ids.filter_map(|id| Some((id, self.figure(&format!("task/{id}/{file}"), name)?))).collect()
    }

    /// Ends the process without a chance to write anything but its log.
    pub fn kill(&mut self) {
        self.wait_for_log();
        self.child.kill().expect("our child can be killed");
        self.child.wait().expect("our child can be waited for");
        self.is_reaped = true;
    }

    /// Waits until the process has ended, at most [`START_LIMIT`], and returns its status.
    pub async fn ended(&mut self) -> ExitStatus {
        eventually("the process ends", START_LIMIT, async || self.has_ended()).await
    }

    pub fn has_ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("our child");
        self.is_reaped = status.is_some();
        status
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
    pub fn figure(&self, file: &str, name: &str) -> Option<u64> {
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

/// Lets this process, and those that it starts, open as many files as it may. Returns their number.
pub fn raise_file_limit() -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    maximum.unwrap_or(u64::MAX)
}
