//! A log writer for an output that may be full, closed or stalled.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Duration,
};

/// Upper bound of lines waiting for the output.
const QUEUED_LINES_MAX: usize = 1024;

/// Writes lines in a separate thread, so that callers neither block nor fail.
///
/// A line is dropped and counted if the queue is full or the output fails.
#[derive(Debug, Clone)]
pub struct LineWriter {
    queue: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
}

enum Message {
    Line(Vec<u8>),
    /// The sender is dropped when all earlier lines are written.
    Flush(SyncSender<()>),
}

impl LineWriter {
    /// Starts the thread. When the output works again, `report` receives the total number of
    /// dropped lines.
    pub fn start(
        output: impl Write + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, messages) = mpsc::sync_channel(QUEUED_LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&dropped);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || run(&messages, output, &counted, report))?;
        Ok(Self { queue, dropped })
    }

    /// Waits until all earlier lines are written, up to `time`.
    pub fn flush(&self, time: Duration) {
        let (done, written) = mpsc::sync_channel(0);
        // A full queue means that the output has stalled, so waiting is pointless.
        if self.queue.try_send(Message::Flush(done)).is_ok() {
            let _ = written.recv_timeout(time);
        }
    }
}

/// Each call of `write` is one line.
impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Message::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn run(
    messages: &Receiver<Message>,
    mut output: impl Write,
    dropped: &AtomicU64,
    report: impl Fn(u64),
) {
    let mut reported = 0;
    let mut has_failed = false;
    for message in messages {
        let mut line = match message {
            Message::Line(line) => line,
            Message::Flush(done) => {
                drop(done);
                continue;
            }
        };
        if has_failed {
            // The previous line may be incomplete.
            line.insert(0, b'\n');
        }
        has_failed = output.write_all(&line).is_err();
        if has_failed {
            dropped.fetch_add(1, Ordering::Relaxed);
            continue;
        }
        let all = dropped.load(Ordering::Relaxed);
        if all > reported {
            reported = all;
            report(all);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Much longer than any test takes.
    const TIMEOUT: Duration = Duration::from_mins(1);

    /// An output that waits for the scripted result of each write.
    struct Output {
        results: Receiver<io::Result<()>>,
        written: mpsc::Sender<String>,
    }

    impl Write for Output {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            // The sender is dropped when the test ends.
            self.results.recv().map_err(io::Error::other)??;
            let _ = self.written.send(String::from_utf8_lossy(line).into());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Started {
        lines: LineWriter,
        results: mpsc::Sender<io::Result<()>>,
        written: Receiver<String>,
        reports: Receiver<u64>,
    }

    fn start() -> Started {
        let (results, of_writes) = mpsc::channel();
        let (lines, written) = mpsc::channel();
        let (report, reports) = mpsc::channel();
        let output = Output {
            results: of_writes,
            written: lines,
        };
        let lines = LineWriter::start(output, move |dropped| {
            let _ = report.send(dropped);
        });
        Started {
            lines: lines.expect("a thread"),
            results,
            written,
            reports,
        }
    }

    #[test]
    fn failed_log_lines_are_dropped_and_counted() {
        let mut log = start();
        let full = || Err(io::ErrorKind::StorageFull.into());
        for result in [Ok(()), full(), full(), Ok(()), Ok(())] {
            log.results.send(result).expect("a thread that writes");
        }
        for line in ["a\n", "b\n", "c\n", "d\n", "e\n"] {
            log.lines.write_all(line.as_bytes()).expect("never fails");
        }
        log.lines.flush(TIMEOUT);
        let written: Vec<String> = log.written.try_iter().collect();
        assert_eq!(written, ["a\n", "\nd\n", "e\n"], "a line begins anew");
        assert_eq!(log.reports.try_iter().collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn stalled_log_output_blocks_no_caller() {
        let mut log = start();
        // The queue, the line being written, and one more.
        for _ in 0..QUEUED_LINES_MAX + 2 {
            log.lines.write_all(b"line\n").expect("never fails");
        }
        log.results.send(Ok(())).expect("a thread that writes");
        let dropped = log.reports.recv_timeout(TIMEOUT).expect("a report");
        assert!((1..=2).contains(&dropped), "{dropped}");
    }
}
