//! The threads that compute bcrypt hashes, and the queue of jobs for them.
//!
//! The queue consists of *lanes*: one for the logins from each address, and one for new passwords.
//! The lanes take turns, so a flood of logins fills only its own lane. After a wrong password, the
//! lane of that login pauses, so a flood from one address gets only a part of one thread's time.

use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use rustix::process::setpriority_process;
use tokio::sync::oneshot;
use tracing::warn;

use super::throttle::Origin;
use crate::api::limits::TooMany;

/// The nice value of the threads. When competing with a busy thread, a hash gets a quarter of the
/// processor. With the lowest priority, a login would take seconds on a busy member.
const NICE: i32 = 5;
const THREADS_MAX: usize = 4;
/// The most jobs that may wait in one lane, and in all lanes together.
const LANE_JOBS_MAX: usize = 128;
const JOBS_MAX: usize = 1024;
/// The pause after a wrong password, as a multiple of the time that its hash took.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long a call waits for its hash.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);
pub(super) const BUSY: TooMany = TooMany { again_after: Duration::from_secs(1) };

/// What a hash is computed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HashPurpose {
    NewPassword,
    Login(Origin),
}

/// Hashes a new password, or verifies the password of a login. Returns the hash, or `None` if the
/// password is wrong.
type Work = Box<dyn FnOnce() -> Option<Bytes> + Send>;

struct Job {
    work: Work,
    reply: oneshot::Sender<Option<Bytes>>,
}

struct Lane {
    purpose: HashPurpose,
    jobs: VecDeque<Job>,
    paused_until: Option<Instant>,
}

#[derive(Default)]
struct Queue {
    /// In the order of their turns.
    lanes: VecDeque<Lane>,
    threads: usize,
    is_closed: bool,
}

impl Queue {
    /// Removes the lane for `purpose` from the queue and returns it. Returns an empty lane if there
    /// is none.
    fn take_lane(&mut self, purpose: HashPurpose) -> Lane {
        let at = self.lanes.iter().position(|lane| lane.purpose == purpose);
        let known = at.and_then(|at| self.lanes.remove(at));
        known.unwrap_or(Lane { purpose, jobs: VecDeque::new(), paused_until: None })
    }

    /// Adds a job to its lane, or refuses it if the lane is full. If the whole queue is full, the
    /// newest job of the longest lane is dropped to make room, provided that this lane is longer
    /// than the new job's lane would become.
    fn push(&mut self, purpose: HashPurpose, job: Job) -> Result<(), TooMany> {
        let mut waiting = 0;
        if let Some(lane) = self.lanes.iter_mut().find(|lane| lane.purpose == purpose) {
            // Jobs whose callers have given up do not count.
            lane.jobs.retain(|job| !job.reply.is_closed());
            waiting = lane.jobs.len();
        }
        if waiting >= LANE_JOBS_MAX {
            return Err(BUSY);
        }
        if self.lanes.iter().map(|lane| lane.jobs.len()).sum::<usize>() >= JOBS_MAX {
            let longest = self.lanes.iter_mut().max_by_key(|lane| lane.jobs.len()).ok_or(BUSY)?;
            if longest.jobs.len() <= waiting + 1 {
                return Err(BUSY);
            }
            longest.jobs.pop_back();
        }
        match self.lanes.iter_mut().find(|lane| lane.purpose == purpose) {
            Some(lane) => lane.jobs.push_back(job),
            None => self.lanes.push_back(Lane { purpose, jobs: [job].into(), paused_until: None }),
        }
        Ok(())
    }

    /// Takes the next job from the first lane that is not paused, and moves that lane to the back.
    fn pop(&mut self, now: Instant) -> Option<(HashPurpose, Job)> {
        // First drop the jobs whose callers have given up, the pauses that are over, and the idle
        // lanes.
        self.lanes.retain_mut(|lane| {
            lane.jobs.retain(|job| !job.reply.is_closed());
            lane.paused_until = lane.paused_until.filter(|until| *until > now);
            !lane.jobs.is_empty() || lane.paused_until.is_some()
        });
        let purpose = self.lanes.iter().find(|lane| lane.paused_until.is_none())?.purpose;
        let mut lane = self.take_lane(purpose);
        let job = lane.jobs.pop_front();
        self.lanes.push_back(lane);
        job.map(|job| (purpose, job))
    }

    fn pause(&mut self, purpose: HashPurpose, until: Instant) {
        let lane = self.take_lane(purpose);
        self.lanes.push_back(Lane { paused_until: Some(until), ..lane });
    }
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Shared {
    fn serve(&self) {
        // On Linux this affects only the calling thread. On failure the priority stays as it is.
        let _same_priority = setpriority_process(None, NICE);
        while let Some((purpose, Job { work, reply })) = self.wait_for_job() {
            let began = Instant::now();
            let hash = work();
            if hash.is_none() {
                let pause = (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
                self.queue.lock().pause(purpose, Instant::now() + pause);
            }
            let _caller_is_gone = reply.send(hash);
        }
    }

    /// Waits for a job. Returns `None` when the queue is closed and the thread must end.
    fn wait_for_job(&self) -> Option<(HashPurpose, Job)> {
        let mut queue = self.queue.lock();
        while !queue.is_closed {
            if let Some(next) = queue.pop(Instant::now()) {
                return Some(next);
            }
            let first_pause_end = queue.lanes.iter().filter_map(|lane| lane.paused_until).min();
            match first_pause_end {
                Some(at) => {
                    self.changed.wait_until(&mut queue, at);
                }
                None => self.changed.wait(&mut queue),
            }
        }
        None
    }
}

/// The threads start with the first job, and end when this is dropped.
#[derive(Default)]
pub(super) struct Hashers(Arc<Shared>);

impl Hashers {
    /// Runs `work` on one of the threads, unless the future is dropped before its turn.
    pub(super) async fn run(
        &self,
        purpose: HashPurpose,
        work: impl FnOnce() -> Option<Bytes> + Send + 'static,
    ) -> Result<Option<Bytes>, TooMany> {
        let (reply, replied) = oneshot::channel();
        self.submit(purpose, Job { work: Box::new(work), reply })?;
        // A timeout, and a job that was dropped from a full queue, are both reported as `BUSY`.
        tokio::time::timeout(WAIT_MAX, replied).await.ok().and_then(Result::ok).ok_or(BUSY)
    }

    fn submit(&self, purpose: HashPurpose, job: Job) -> Result<(), TooMany> {
        let mut queue = self.0.queue.lock();
        if queue.threads == 0 {
            queue.threads = self.start_threads();
        }
        if queue.threads == 0 {
            return Err(BUSY);
        }
        queue.push(purpose, job)?;
        self.0.changed.notify_one();
        Ok(())
    }

    /// Starts a thread for every second processor, and returns how many run.
    fn start_threads(&self) -> usize {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        let mut started = 0;
        for _ in 0..(processors / 2).clamp(1, THREADS_MAX) {
            let shared = Arc::clone(&self.0);
            match thread::Builder::new().name("bcrypt".to_owned()).spawn(move || shared.serve()) {
                Ok(_) => started += 1,
                Err(error) => warn!(%error, "a thread that hashes passwords cannot be started"),
            }
        }
        started
    }
}

impl Drop for Hashers {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    type Replied = oneshot::Receiver<Option<Bytes>>;

    fn login(address: u32) -> HashPurpose {
        HashPurpose::Login(Origin::Network(IpAddr::V4(Ipv4Addr::from_bits(address)).into()))
    }

    fn push(queue: &mut Queue, purpose: HashPurpose) -> Option<Replied> {
        let (reply, replied) = oneshot::channel();
        queue.push(purpose, Job { work: Box::new(|| None), reply }).ok().map(|()| replied)
    }

    fn flood(queue: &mut Queue, purpose: HashPurpose) -> Vec<Replied> {
        std::iter::from_fn(|| push(queue, purpose)).collect()
    }

    fn next(queue: &mut Queue, now: Instant) -> Option<HashPurpose> {
        queue.pop(now).map(|(purpose, _)| purpose)
    }

    #[test]
    fn a_flood_fills_only_its_own_lane_and_takes_one_turn() {
        let mut queue = Queue::default();
        let now = Instant::now();
        let waiting = flood(&mut queue, login(1));
        assert_eq!(waiting.len(), LANE_JOBS_MAX);
        let _others = [login(2), HashPurpose::NewPassword].map(|it| push(&mut queue, it).unwrap());
        for expected in [login(1), login(2), HashPurpose::NewPassword, login(1), login(1)] {
            assert_eq!(next(&mut queue, now), Some(expected));
        }
    }

    #[test]
    fn a_full_queue_makes_room_for_a_short_lane() {
        let mut queue = Queue::default();
        let _waiting: Vec<_> = (0..20).map(|address| flood(&mut queue, login(address))).collect();
        assert!(push(&mut queue, HashPurpose::NewPassword).is_some());
        assert_eq!(queue.lanes.iter().map(|lane| lane.jobs.len()).sum::<usize>(), JOBS_MAX);
    }

    #[test]
    fn a_cancelled_call_costs_no_hash_and_no_place() {
        let mut queue = Queue::default();
        drop(flood(&mut queue, login(1)));
        assert_eq!(flood(&mut queue, login(1)).len(), LANE_JOBS_MAX);
        assert_eq!(next(&mut queue, Instant::now()), None);
        assert!(queue.lanes.is_empty());
    }

    #[test]
    fn a_pause_holds_back_only_its_own_lane() {
        let mut queue = Queue::default();
        let now = Instant::now();
        queue.pause(login(1), now + PAUSE_MAX);
        let _waiting = [login(1), login(2)].map(|it| push(&mut queue, it).unwrap());
        assert_eq!(next(&mut queue, now), Some(login(2)));
        assert_eq!(next(&mut queue, now), None);
        assert_eq!(next(&mut queue, now + PAUSE_MAX), Some(login(1)));
    }

    #[tokio::test]
    async fn the_threads_start_with_the_first_job_and_do_the_work() {
        let hashers = Hashers::default();
        assert_eq!(hashers.0.queue.lock().threads, 0);
        let name = || thread::current().name().map(|it| Bytes::from(it.to_owned()));
        assert_eq!(hashers.run(login(1), name).await, Ok(Some(Bytes::from("bcrypt"))));
    }
}
