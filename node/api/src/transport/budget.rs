//! Memory and time that frames in progress may take.
//!
//! Each connection uses at most a quarter of a share, or one larger frame. Small, middle and long frames have separate
//! shares. One long frame at a time may exceed the budget, so that half-received frames never wait for each other.
//!
//! Frames also have a minimum speed, because a stalled frame occupies memory and a connection that others could use.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    future::{Future, poll_fn},
    io,
    pin::{Pin, pin},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, Sleep, sleep_until, timeout},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::slots::Activity;

/// Maximum size of a small frame, in bytes. Small frames have their own share, so they do not wait behind
/// longer ones.
pub const SMALL_BYTES: u32 = 64 << 10;
/// Maximum size of a middle frame, in bytes: a value of 4 MiB, or a page of a scan. Middle frames do not wait
/// behind bulk frames.
pub const MIDDLE_BYTES: u32 = 5 << 20;

/// Maximum time for a step ([`STEP_BYTES`]) while others wait for memory. After it, the connection of the slow
/// frame is ended.
pub const SLOW_AFTER: Duration = Duration::from_secs(2);
/// Interval at which a waiting connection checks for slow ones, and ends them.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A connection holds at most `1 / PARTS` of a share, or a single larger frame.
const PARTS: u64 = 4;
/// Size of a step, in bytes. A node limits the time of each step of a frame.
pub const STEP_BYTES: u64 = 256 << 10;
/// Size of a step of a write, in bytes. The system of a steady reader accepts bytes in bursts of about 100 KiB. With
/// whole steps, a reader at the minimum speed would be late whenever a step ends just after a burst.
const WRITE_STEP_BYTES: u64 = STEP_BYTES / 4;
/// Maximum time for a step on a node. This means at least 16 KiB per second.
pub const STEP_TIME_MAX: Duration = Duration::from_secs(16);
/// Maximum time between two bytes of a frame that a node receives.
pub const STALL_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum time between two bytes of a frame on a client. It is longer than on a node, because a node without
/// free memory for a frame does not read it.
pub const CLIENT_STILL_MAX: Duration = Duration::from_secs(60);

/// Limits the memory of all frames that are being received, processed or sent. Clones share the budget.
///
/// When it is used up, a connection waits and reads no further, so TCP slows down the sender. The budget has
/// three shares: 1/8 for small frames, 1/4 for middle frames, and the rest for bulk frames. Middle frames
/// also use free memory of the bulk share.
#[derive(Clone, Debug)]
pub struct ByteBudget(Arc<Shares>);

#[derive(Debug)]
struct Shares {
    small: Share,
    middle: Share,
    bulk: Share,
    /// Permit for the one bulk frame that may exceed the budget; see [`Account::take_more`].
    beyond: Arc<Semaphore>,
    /// Number of accounts so far.
    accounts: AtomicU64,
    /// Number of callers that wait for bytes.
    waiters: AtomicU64,
    began: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Size {
    Small,
    Middle,
    Bulk,
}

#[derive(Debug)]
struct Share {
    bytes: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    used: u64,
    /// Bytes held by each connection, by its number.
    held: BTreeMap<u64, (u64, Arc<Holder>)>,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    account: Account,
    bytes: u64,
    grant: oneshot::Sender<Permit>,
}

/// Account of one connection in a budget. Clones share it.
#[derive(Clone, Debug)]
pub struct Account {
    budget: ByteBudget,
    holder: Arc<Holder>,
}

/// Connection that can hold bytes of a budget.
#[derive(Debug)]
struct Holder {
    number: u64,
    /// Time at which the frame in progress began or passed its last step, as [`ByteBudget::now`] returns it.
    /// 0: this side does not wait for the other side.
    last_step: AtomicU64,
    /// Cancelled to end the connection.
    end: CancellationToken,
}

/// Shows whether a connection is still open. The default belongs to no connection, and never ends.
#[derive(Clone, Debug, Default)]
pub struct ConnectionWatch(Option<Weak<Holder>>);

/// Bytes reserved in a budget. Dropping the permit releases them.
#[derive(Default)]
pub struct Permit {
    /// Account and share that get the bytes back; `None`: the permit has no bytes.
    from: Option<(Account, Size)>,
    bytes: u64,
    /// Keeps the connection active, so that no new connection replaces it.
    activity: Option<Activity>,
    /// Set for the one bulk frame that may exceed the budget.
    beyond: Option<OwnedSemaphorePermit>,
}

impl ByteBudget {
    /// Returns a budget of this many bytes.
    pub fn new(bytes: u32) -> Self {
        let (small, middle) = (bytes / 8, bytes / 4);
        let share = |bytes: u32| Share { bytes: u64::from(bytes.max(1)), state: Mutex::default() };
        Self(Arc::new(Shares {
            small: share(small),
            middle: share(middle),
            bulk: share(bytes - small - middle),
            beyond: Arc::new(Semaphore::new(1)),
            accounts: AtomicU64::new(0),
            waiters: AtomicU64::new(0),
            began: Instant::now(),
        }))
    }

    /// Returns the account for one more connection.
    pub fn account(&self) -> Account {
        let number = self.0.accounts.fetch_add(1, Ordering::Relaxed);
        let holder = Holder { number, last_step: AtomicU64::new(0), end: CancellationToken::new() };
        Account { budget: self.clone(), holder: Arc::new(holder) }
    }

    /// Reserves `bytes` on a new account, and waits until they are free. A frame that is longer than its
    /// share takes the whole share.
    pub async fn take(&self, bytes: u32) -> Permit {
        self.account().take(bytes).await
    }

    /// Returns the free bytes of all shares together.
    pub fn free_bytes(&self) -> u64 {
        let Shares { small, middle, bulk, .. } = &*self.0;
        [small, middle, bulk].iter().map(|share| share.bytes.saturating_sub(share.lock().used)).sum()
    }

    fn share(&self, size: Size) -> &Share {
        match size {
            Size::Small => &self.0.small,
            Size::Middle => &self.0.middle,
            Size::Bulk => &self.0.bulk,
        }
    }

    /// Returns the milliseconds since the budget was created, plus 1. So the time is never 0.
    fn now(&self) -> u64 {
        u64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(u64::MAX).saturating_add(1)
    }
}

/// Counts a wait for bytes until it is dropped.
struct CountedWait<'a>(&'a ByteBudget);

impl<'a> CountedWait<'a> {
    fn begin(budget: &'a ByteBudget) -> Self {
        budget.0.waiters.fetch_add(1, Ordering::Relaxed);
        Self(budget)
    }
}

impl Drop for CountedWait<'_> {
    fn drop(&mut self) {
        self.0.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Size {
    fn of(bytes: u32) -> Self {
        if bytes <= SMALL_BYTES {
            Size::Small
        } else if bytes <= MIDDLE_BYTES {
            Size::Middle
        } else {
            Size::Bulk
        }
    }
}

impl Account {
    /// Reserves `bytes`. Waits until they are free and the connection stays within its part of the share. A
    /// frame that is longer than its share takes the whole share. Meanwhile, ends slow connections that hold
    /// bytes of the share.
    pub async fn take(&self, bytes: u32) -> Permit {
        if let Some(permit) = self.try_take(bytes) {
            return permit;
        }
        let size = Size::of(bytes);
        let share = self.budget.share(size);
        let _waiting = CountedWait::begin(&self.budget);
        let mut granted = share.queue(self, size, bytes);
        loop {
            match timeout(CHECK_INTERVAL, &mut granted).await {
                // The channel never fails: the share keeps the sender until it grants the bytes, and lives as
                // long as this account.
                Ok(permit) => return permit.unwrap_or_default(),
                Err(_) => share.end_slow(self.budget.now()),
            }
        }
    }

    /// Reserves `bytes` if they are free now.
    pub fn try_take(&self, bytes: u32) -> Option<Permit> {
        let size = Size::of(bytes);
        let take = |size| self.budget.share(size).try_take(self, size, bytes);
        match size {
            // Takes free memory of the bulk share first, unless a bulk frame waits for it.
            Size::Middle => take(Size::Bulk).or_else(|| take(Size::Middle)),
            _ => take(size),
        }
    }

    /// Returns the permit for a new bulk frame. It grows while the frame arrives: `Permit::grow_bulk`,
    /// [`Account::take_more`].
    #[doc(hidden)]
    #[must_use]
    pub fn begin_bulk_frame(&self) -> Permit {
        // One byte, even if nothing is free: `end_slow` finds only connections that hold bytes.
        self.budget.0.bulk.lock().give(&self.holder, 1);
        Permit::new(self.clone(), Size::Bulk, 1)
    }

    /// Waits until a permit of [`Account::begin_bulk_frame`] covers `to` bytes. If the budget is used up, one
    /// frame at a time continues beyond it. Otherwise, frames that have arrived in part would wait for each
    /// other forever.
    #[doc(hidden)]
    pub async fn take_more(&self, permit: &mut Permit, to: u64) {
        let mut turn = pin!(Arc::clone(&self.budget.0.beyond).acquire_owned());
        while !permit.grow_bulk(to) {
            let _waiting = CountedWait::begin(&self.budget);
            match timeout(CHECK_INTERVAL, &mut turn).await {
                Ok(beyond) => permit.beyond = beyond.ok(),
                Err(_) => self.budget.0.bulk.end_slow(self.budget.now()),
            }
        }
    }

    /// Returns true while any account waits for bytes of the budget.
    #[doc(hidden)]
    #[must_use]
    pub fn is_contended(&self) -> bool {
        self.budget.0.waiters.load(Ordering::Relaxed) > 0
    }

    /// Returns a watch that shows the end of the connection: the last clone of its account is dropped then.
    pub fn watch(&self) -> ConnectionWatch {
        ConnectionWatch(Some(Arc::downgrade(&self.holder)))
    }

    /// Records that a frame has begun, or has passed another step.
    pub(super) fn note_step(&self) {
        self.holder.last_step.store(self.budget.now(), Ordering::Relaxed);
    }

    /// Records that the connection does not wait for the other side.
    pub(super) fn note_pause(&self) {
        self.holder.last_step.store(0, Ordering::Relaxed);
    }

    /// Returns the token that is cancelled when the connection must end, because others wait for its memory.
    pub(super) fn end_token(&self) -> &CancellationToken {
        &self.holder.end
    }
}

impl ConnectionWatch {
    /// Returns true if the connection has ended, and none of its requests is served any more.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.as_ref().is_some_and(|holder| holder.strong_count() == 0)
    }
}

impl Share {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn try_take(&self, account: &Account, size: Size, bytes: u32) -> Option<Permit> {
        let bytes = self.bytes_to_reserve(bytes);
        let given = self.try_give(account, bytes, PARTS);
        given.then(|| Permit::new(account.clone(), size, bytes))
    }

    /// Returns the bytes that a frame of this length reserves: at most the whole share.
    fn bytes_to_reserve(&self, bytes: u32) -> u64 {
        u64::from(bytes).clamp(1, self.bytes)
    }

    /// Reserves `bytes` if they are free, and the connection then holds at most `1 / parts` of the share.
    fn try_give(&self, account: &Account, bytes: u64, parts: u64) -> bool {
        let mut state = self.lock();
        let fits = state.waiting.is_empty()
            && state.is_within_part(&account.holder, bytes, self.bytes / parts)
            && state.used + bytes <= self.bytes;
        if fits {
            state.give(&account.holder, bytes);
        }
        fits
    }

    fn queue(&self, account: &Account, size: Size, bytes: u32) -> oneshot::Receiver<Permit> {
        let bytes = self.bytes_to_reserve(bytes);
        let (grant, granted) = oneshot::channel();
        self.lock().waiting.push_back(Waiter { account: account.clone(), bytes, grant });
        // The connections before this one may wait only because they already hold their part. Then this one
        // gets its bytes now.
        self.serve(size);
        granted
    }

    /// Grants free bytes to waiting connections, in order. Skips connections that already hold their part.
    fn serve(&self, size: Size) {
        let mut granted = Vec::new();
        {
            let mut state = self.lock();
            let mut index = 0;
            while let Some(waiter) = state.waiting.get(index) {
                let has_stopped_waiting = waiter.grant.is_closed();
                if has_stopped_waiting {
                    drop(state.waiting.remove(index));
                } else if !state.is_within_part(&waiter.account.holder, waiter.bytes, self.bytes / PARTS) {
                    index += 1;
                } else if state.used + waiter.bytes > self.bytes {
                    break;
                } else if let Some(waiter) = state.waiting.remove(index) {
                    state.give(&waiter.account.holder, waiter.bytes);
                    let permit = Permit::new(waiter.account, size, waiter.bytes);
                    granted.push((waiter.grant, permit));
                }
            }
        }
        for (grant, permit) in granted {
            // If the connection has just stopped waiting, the permit is dropped, which releases its bytes.
            drop(grant.send(permit));
        }
    }

    /// Ends the slow connections among those that hold bytes of this share.
    fn end_slow(&self, now: u64) {
        let slow_after = u64::try_from(SLOW_AFTER.as_millis()).unwrap_or(u64::MAX);
        for (_, holder) in self.lock().held.values() {
            let last_step = holder.last_step.load(Ordering::Relaxed);
            if last_step > 0 && now.saturating_sub(last_step) >= slow_after {
                holder.end.cancel();
            }
        }
    }
}

impl State {
    /// Returns true if the connection may hold `bytes` more: it then holds at most `part`, or nothing else.
    fn is_within_part(&self, holder: &Holder, bytes: u64, part: u64) -> bool {
        let held = self.held.get(&holder.number).map_or(0, |(held, _)| *held);
        held == 0 || held + bytes <= part
    }

    fn give(&mut self, holder: &Arc<Holder>, bytes: u64) {
        self.used += bytes;
        let (held, _) = self.held.entry(holder.number).or_insert_with(|| (0, Arc::clone(holder)));
        *held += bytes;
    }

    fn give_back(&mut self, holder: &Holder, bytes: u64) {
        self.used -= bytes;
        if let Some((held, _)) = self.held.get_mut(&holder.number) {
            *held -= bytes;
            if *held == 0 {
                self.held.remove(&holder.number);
            }
        }
    }
}

impl Permit {
    fn new(account: Account, size: Size, bytes: u64) -> Self {
        Self { from: Some((account, size)), bytes, activity: None, beyond: None }
    }

    /// Returns the number of bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Releases the bytes beyond `to`.
    pub fn shrink(&mut self, to: u64) {
        let Some((account, size)) = self.from.as_ref().filter(|_| to < self.bytes) else { return };
        let share = account.budget.share(*size);
        share.lock().give_back(&account.holder, self.bytes - to);
        self.bytes = to;
        share.serve(*size);
    }

    /// Grows the permit to `to` bytes, if they are free now. Otherwise returns false.
    pub fn grow(&mut self, to: u64) -> bool {
        self.grow_by_parts(to, PARTS)
    }

    /// Does the same as [`Permit::grow`], but the connection may hold up to `1 / parts` of the share.
    fn grow_by_parts(&mut self, to: u64, parts: u64) -> bool {
        let Some((account, size)) = self.from.as_ref().filter(|_| to > self.bytes) else { return true };
        let grown = account.budget.share(*size).try_give(account, to - self.bytes, parts);
        if grown {
            self.bytes = to;
        }
        grown
    }

    /// Grows the permit of a bulk frame to `to` bytes, if they are free now. Returns true if the frame may
    /// arrive up to there.
    pub(super) fn grow_bulk(&mut self, to: u64) -> bool {
        let whole_share = 1;
        self.beyond.is_some() || self.grow_by_parts(to, whole_share)
    }

    /// Keeps the connection active until the permit is dropped.
    pub(super) fn with_activity(mut self, activity: Option<Activity>) -> Self {
        self.activity = activity;
        self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// Watches the speed of frames in one direction of a connection.
pub struct Pace {
    /// Account of the connection in the memory budget of a node; `None` on a client.
    account: Option<Account>,
    /// True if only a long pause is too slow, as long as nobody waits for the memory.
    is_patient: bool,
    /// True if this side sends the frames.
    is_writing: bool,
    progress: Option<FrameProgress>,
}

/// Progress of a frame, from when this side first had to wait for the other side.
struct FrameProgress {
    last_byte: Instant,
    last_step: Instant,
    /// Bytes since the last step.
    since_step: u64,
    timer: Pin<Box<Sleep>>,
    /// Ready when the connection must end, because others wait for its memory; `None` on a client.
    ended: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl Pace {
    pub(super) fn new(account: Option<Account>) -> Self {
        Self { is_patient: account.is_none(), is_writing: false, account, progress: None }
    }

    /// Returns a watch that allows pauses of [`CLIENT_STILL_MAX`], unless others wait for the memory of this account.
    #[must_use]
    pub fn patient(account: Account) -> Self {
        Self { account: Some(account), is_patient: true, is_writing: false, progress: None }
    }

    /// Returns this watch for frames that this side sends. It allows for the bursts in which a reader accepts bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn of_writes(mut self) -> Self {
        self.is_writing = true;
        self
    }

    /// Runs `work`, which reads or writes a part of a frame. Fails if the other side is too slow.
    pub async fn fail_if_slow<T>(&mut self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut work = pin!(work);
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(done),
            Poll::Pending => self.poll_too_slow(cx).map(Err),
        })
        .await
    }

    /// Called while this side waits for the other side. Ready with an error when the connection must end,
    /// because the other side is too slow.
    pub fn poll_too_slow(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let account = self.account.as_ref();
        let progress = self.progress.get_or_insert_with(|| {
            if let Some(account) = account {
                account.note_step();
            }
            FrameProgress::new(account)
        });
        let why = if progress.poll_late(cx, self.is_patient, self.is_writing).is_ready() {
            "the other side is too slow"
        } else if progress.ended.as_mut().is_some_and(|ended| ended.as_mut().poll(cx).is_ready()) {
            "the other side is slow, and others wait for the memory that it takes"
        } else {
            return Poll::Pending;
        };
        Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, why))
    }

    /// Records that `bytes` further bytes of a frame have passed.
    pub fn note_bytes(&mut self, bytes: usize) {
        let Some(progress) = &mut self.progress else { return };
        progress.last_byte = Instant::now();
        progress.since_step += bytes as u64;
        if progress.since_step >= if self.is_writing { WRITE_STEP_BYTES } else { STEP_BYTES } {
            progress.last_step = progress.last_byte;
            progress.since_step = 0;
            if let Some(account) = &self.account {
                account.note_step();
            }
        }
    }

    /// Stops the watch until this side waits for the other side again. Called when no frame is in progress,
    /// or when the other side waits for this side.
    pub fn pause(&mut self) {
        if self.progress.take().is_some()
            && let Some(account) = &self.account
        {
            account.note_pause();
        }
    }
}

impl Drop for Pace {
    fn drop(&mut self) {
        self.pause();
    }
}

impl FrameProgress {
    fn new(account: Option<&Account>) -> Self {
        let now = Instant::now();
        Self {
            last_byte: now,
            last_step: now,
            since_step: 0,
            timer: Box::pin(sleep_until(now + STALL_TIME_MAX)),
            ended: account.map(|account| Box::pin(account.end_token().clone().cancelled_owned())),
        }
    }

    /// Ready when the next byte or the next step is late.
    fn poll_late(&mut self, cx: &mut Context<'_>, is_patient: bool, is_writing: bool) -> Poll<()> {
        let until = if is_patient {
            self.last_byte + CLIENT_STILL_MAX
        } else if is_writing {
            // At the minimum speed, the bursts of a reader are more than `STALL_TIME_MAX` apart.
            self.last_step + STEP_TIME_MAX
        } else {
            (self.last_byte + STALL_TIME_MAX).min(self.last_step + STEP_TIME_MAX)
        };
        if self.timer.deadline() != until {
            self.timer.as_mut().reset(until);
        }
        self.timer.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests;
