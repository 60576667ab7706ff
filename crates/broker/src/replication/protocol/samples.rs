//! Reads `samples.txt`, which has every variant of [`Wire`](super::Wire) and of the enums in it.

/// Returns each sample as JSON, with its bytes.
pub(in crate::replication) fn all() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    let lines = include_str!("samples.txt").lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (json, hex) = line.rsplit_once(' ').expect("a sample has two columns");
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hexadecimal");
        (json, (0..hex.len()).step_by(2).map(byte).collect())
    })
}
