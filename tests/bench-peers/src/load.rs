//! Loads: calls of concurrent clients, the same for each system.

use std::fmt;
use std::str::FromStr;

/// Default loads. At the speeds in docs/dev/measurements.md, most runs take 5 to 15 s. With values of 64 KiB and
/// more, kvnode needs about 4 s and etcd about 20 s for the same calls.
pub const DEFAULT: &str = "256:64:85000,4096:64:64000,65536:64:16000,1048576:32:1200,256:1:60000,\
                           read:256:64:150000,read:4096:64:120000,read:65536:64:40000,read:256:1:30000";

/// Maximum number of keys that a load reads.
const READ_KEYS_MAX: usize = 65_536;

/// Maximum size of all values that a load reads, unless a single value is larger. More than the caches of
/// kvnode.
const READ_BYTES_MAX: usize = 256 << 20;

/// Number of clients that write the keys of a load that reads.
const FILL_CLIENTS: usize = 64;

/// Kind of the calls of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Writes each key once, in random order, with incompressible values.
    Write,
    /// Reads random existing keys. Reads are linearizable.
    Read,
}

/// Calls of concurrent clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// Kind of all calls.
    pub kind: Kind,
    /// Length of a value.
    pub value_bytes: usize,
    /// Number of concurrent calls.
    pub clients: usize,
    /// Number of calls.
    pub ops: usize,
}

impl Load {
    /// Returns the number of different keys.
    pub fn keys(self) -> usize {
        match self.kind {
            Kind::Write => self.ops,
            Kind::Read => self.ops.min(READ_KEYS_MAX).min(READ_BYTES_MAX / self.value_bytes).max(1),
        }
    }

    /// Returns the loads that run before this one, and are not measured. Reads need their keys. They also run twice,
    /// because each system reads a part of the new values from the disk once.
    pub fn preparation(self) -> Vec<Self> {
        let fill = Self { kind: Kind::Write, clients: FILL_CLIENTS, ops: self.keys(), ..self };
        if self.kind == Kind::Read { vec![fill, self] } else { vec![] }
    }
}

impl FromStr for Load {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let refused = || format!("{text} is not [read:]VALUE_BYTES:CLIENTS:OPS, with numbers from 1 on");
        let (kind, numbers) = match text.strip_prefix("read:") {
            Some(numbers) => (Kind::Read, numbers),
            None => (Kind::Write, text),
        };
        let numbers: Result<Vec<usize>, _> = numbers.split(':').map(str::parse).collect();
        let numbers = numbers.map_err(|_| refused())?;
        match numbers[..] {
            [value_bytes, clients, ops] if !numbers.contains(&0) => {
                Ok(Self { kind, value_bytes, clients, ops })
            }
            _ => Err(refused()),
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Write => "write",
            Kind::Read => "read",
        };
        write!(f, "{kind} {} B x {}", self.value_bytes, self.clients)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loads_without_a_kind_write() {
        let load = Load { kind: Kind::Write, value_bytes: 256, clients: 64, ops: 1000 };
        assert_eq!("256:64:1000".parse::<Load>(), Ok(load));
        assert_eq!("read:256:64:1000".parse::<Load>(), Ok(Load { kind: Kind::Read, ..load }));
    }

    #[test]
    fn malformed_loads_are_refused() {
        for text in
            ["", "256", "256:64", "256:64:1000:1", "256:x:1000", "0:1:1", "1:0:1", "1:1:0", "scan:1:1:1"]
        {
            let refused = text.parse::<Load>().expect_err(text);
            assert!(refused.contains("VALUE_BYTES:CLIENTS:OPS"), "{refused}");
        }
    }

    #[test]
    fn default_loads_are_valid() {
        let loads: Result<Vec<Load>, _> = DEFAULT.split(',').map(str::parse).collect();
        assert_eq!(loads.expect("valid").len(), 9);
    }

    #[test]
    fn keys_are_written_before_they_are_read() {
        let load: Load = "read:65536:1:40000".parse().expect("valid");
        let [fill, again] = load.preparation()[..] else { panic!("reads need keys") };
        assert_eq!(again, load);
        // 4,096 values of 64 KiB have `READ_BYTES_MAX` bytes.
        assert_eq!((fill.kind, fill.value_bytes, fill.ops), (Kind::Write, 65_536, 4096));
        assert_eq!(fill.keys(), load.keys());
        assert_eq!(fill.preparation(), []);
    }
}
