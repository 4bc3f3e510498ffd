use super::*;

const PIECE: u64 = VALUE_CHUNK_BYTES as u64;
const MIB: u64 = WINDOW_BYTES;

/// A download whose byte `n` is `n % 251`, and the reads that it has made.
struct TestDownload {
    ahead: ReadAhead,
    reads: Arc<Mutex<Vec<Range<u64>>>>,
}

fn content(range: Range<u64>) -> Bytes {
    range.map(|offset| (offset % 251) as u8).collect()
}

impl TestDownload {
    /// Reads fail from offset `readable_end` on.
    fn new(end: u64, readable_end: u64, memory: &ReadAheadMemory) -> Self {
        let reads = Arc::new(Mutex::new(Vec::new()));
        let noted = reads.clone();
        let read = Arc::new(move |range: Range<u64>| {
            noted.lock().push(range.clone());
            (range.end <= readable_end).then(|| content(range))
        });
        Self { ahead: ReadAhead::new(read, end, memory), reads }
    }

    async fn piece(&self, range: Range<u64>) -> Option<Bytes> {
        let piece = self.ahead.take(&range).or_else(|| self.ahead.start_at(&range))?.await?;
        assert!(piece == content(range));
        Some(piece)
    }

    fn reads(&self) -> Vec<Range<u64>> {
        self.reads.lock().clone()
    }
}

/// Catches: a read for each piece; bytes that are read twice, or beyond the range; memory that is never returned.
#[tokio::test]
async fn download_is_read_once_in_windows_and_ahead_of_its_pieces() {
    let memory = ReadAheadMemory::default();
    let end = 3 * MIB + 5;
    let download = TestDownload::new(end, end, &memory);
    download.piece(7..PIECE).await.unwrap();
    assert_eq!(download.reads(), [7..MIB, MIB..2 * MIB, 2 * MIB..3 * MIB]);
    for start in (PIECE..end).step_by(PIECE as usize) {
        download.piece(start..end.min(start + PIECE)).await.unwrap();
    }
    assert_eq!(download.reads(), [7..MIB, MIB..2 * MIB, 2 * MIB..3 * MIB, 3 * MIB..end]);
    assert_eq!(memory.used_bytes(), 0);
}

/// Catches: megabytes that are read for a short range, or for a client that reads ahead on its own.
#[tokio::test]
async fn single_pieces_and_long_ones_start_no_window() {
    let memory = ReadAheadMemory::default();
    for (piece, end) in [(0..PIECE, PIECE), (10..20, 9 * MIB), (0..MIB, 9 * MIB)] {
        let download = TestDownload::new(end, end, &memory);
        assert_eq!(download.piece(piece).await, None);
        assert_eq!(download.reads(), []);
    }
}

/// Catches: stalled clients that take memory without a bound, or that make others wait.
#[tokio::test]
async fn pieces_that_are_not_sent_yet_count_towards_the_limit() {
    let memory = ReadAheadMemory::default();
    let mut stalled = Vec::new();
    for _ in 0..NODE_WINDOWS_MAX {
        stalled.push(TestDownload::new(2 * PIECE, MIB, &memory).piece(0..PIECE).await.unwrap());
    }
    let further = TestDownload::new(MIB, MIB, &memory);
    assert_eq!(further.piece(0..PIECE).await, None);
    stalled.pop();
    assert!(further.piece(PIECE..2 * PIECE).await.is_some());
}

/// Catches: a failed attempt for each piece of a cold value.
#[tokio::test]
async fn failed_window_ends_the_reads_ahead() {
    let download = TestDownload::new(9 * MIB, 0, &ReadAheadMemory::default());
    for number in 0..12 {
        assert_eq!(download.piece(number * PIECE..(number + 1) * PIECE).await, None);
    }
    assert_eq!(download.reads().len(), WINDOWS_MAX);
}

/// Catches: a few stalled clients that keep all windows of the node; bytes that are read again after each stall.
#[tokio::test]
async fn stalled_download_gives_its_windows_back() {
    let memory = ReadAheadMemory::default();
    let download = TestDownload::new(9 * MIB, 9 * MIB, &memory);
    download.piece(0..PIECE).await.unwrap();
    assert_eq!(memory.used_bytes(), WINDOWS_MAX as u64 * MIB);
    download.ahead.give_back();
    assert_eq!(memory.used_bytes(), 0);
    for number in 1..36 {
        assert_eq!(download.piece(number * PIECE..(number + 1) * PIECE).await, None);
    }
}
