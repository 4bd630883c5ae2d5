//! The lines that a process writes, kept as they come.

use std::collections::VecDeque;

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::sync::watch;

/// How many lines are kept. Older ones are dropped, so that a process that logs for hours does not fill the memory.
const LINES_MAX: usize = 10_000;

/// One output of a process. A task reads it all the time, since a full pipe would stop the process.
///
/// None of the waits here has a bound: their callers know how long the process may take.
#[derive(Debug)]
pub struct Output {
    written: watch::Receiver<Written>,
    /// The number of the first line that was not returned yet.
    next: usize,
}

#[derive(Debug, Default)]
struct Written {
    lines: VecDeque<String>,
    /// How many lines were there before the first one that is kept.
    dropped: usize,
    is_closed: bool,
}

/// A line that a search has found.
struct Found {
    /// Counts from 0, and includes the lines that were dropped.
    number: usize,
    line: String,
}

impl Written {
    fn push(&mut self, line: String) {
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
            self.dropped += 1;
        }
        self.lines.push_back(line);
    }

    /// The lines from this number on, with their numbers.
    fn lines_from(&self, number: usize) -> impl Iterator<Item = (usize, &String)> {
        let lines = (self.dropped..).zip(&self.lines);
        lines.skip(number.saturating_sub(self.dropped))
    }

    /// The first line from this number on that contains all of these parts.
    fn find(&self, from: usize, parts: &[&str]) -> Option<Found> {
        for (number, line) in self.lines_from(from) {
            if contains_all(line, parts) {
                return Some(Found { number, line: line.clone() });
            }
        }
        None
    }
}

impl Output {
    /// Reads a stream to its end.
    pub(crate) fn read(stream: impl AsyncRead + Unpin + Send + 'static) -> Self {
        let (writer, written) = watch::channel(Written::default());
        tokio::spawn(async move {
            let mut lines = BufReader::new(stream).split(b'\n');
            while let Ok(Some(line)) = lines.next_segment().await {
                let line = String::from_utf8_lossy(&line).into_owned();
                writer.send_modify(|written| written.push(line));
            }
            writer.send_modify(|written| written.is_closed = true);
        });
        Self { written, next: 0 }
    }

    /// The next line; `None` at the end.
    pub async fn next(&mut self) -> Option<String> {
        self.next_with(&[]).await
    }

    /// Skips to the next line that contains all of these parts; `None` if the output closes without one.
    pub async fn next_with(&mut self, parts: &[&str]) -> Option<String> {
        let found = self.wait_for_line(self.next, parts).await?;
        self.next = found.number + 1;
        Some(found.line)
    }

    /// Waits until any line, which may have been returned before, contains all of these parts.
    pub async fn any_with(&self, parts: &[&str]) -> Option<String> {
        let found = self.wait_for_line(0, parts).await?;
        Some(found.line)
    }

    async fn wait_for_line(&self, from: usize, parts: &[&str]) -> Option<Found> {
        let is_decided = |written: &Written| written.is_closed || written.find(from, parts).is_some();
        let mut receiver = self.written.clone();
        // The channel closes when the runtime of the reading task shuts down.
        let written = receiver.wait_for(is_decided).await.ok()?;
        written.find(from, parts)
    }

    /// Reads to the end.
    pub async fn finish(&mut self) {
        if let Ok(written) = self.written.wait_for(|written| written.is_closed).await {
            self.next = written.dropped + written.lines.len();
        }
    }

    /// All lines that were written so far and are kept.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.written.borrow().lines.iter().cloned().collect()
    }

    /// The lines up to the last one that was returned or skipped.
    #[must_use]
    pub fn read_lines(&self) -> Vec<String> {
        let written = self.written.borrow();
        let read = written.lines_from(0).take_while(|(number, _)| *number < self.next);
        read.map(|(_, line)| line.clone()).collect()
    }
}

pub(crate) fn contains_all(line: &str, parts: &[&str]) -> bool {
    parts.iter().all(|part| line.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_are_returned_once_and_kept() {
        let mut output = Output::read(&b"one a\ntwo\nthree a\nfour"[..]);
        assert_eq!(output.next_with(&["a", "one"]).await.as_deref(), Some("one a"));
        assert_eq!(output.next_with(&["a"]).await.as_deref(), Some("three a"));
        assert_eq!(output.read_lines(), ["one a", "two", "three a"]);
        assert_eq!(output.any_with(&["two"]).await.as_deref(), Some("two"));
        assert_eq!(output.next().await.as_deref(), Some("four"));
        assert_eq!(output.next().await, None);
        assert_eq!(output.lines().len(), 4);
    }

    #[tokio::test]
    async fn the_oldest_lines_are_dropped() {
        let text: String = (0..LINES_MAX + 5).map(|number| format!("{number}\n")).collect();
        let mut output = Output::read(std::io::Cursor::new(text));
        output.finish().await;
        assert_eq!(output.lines().len(), LINES_MAX);
        assert_eq!(output.lines()[0], "5", "lines 0 to 4 must be dropped");
        assert_eq!(output.read_lines().len(), LINES_MAX);
    }
}
