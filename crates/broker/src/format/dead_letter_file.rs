//! The file that holds dead letters on their way to a default dead-letter queue. Its layout is in
//! `storage/on-disk.md`.

use std::io::{self, ErrorKind, Read, Write};

use broker_core::{QueueName, Timestamp, VhostName};

const MAGIC: [u8; 8] = *b"SLQDEAD\0";
const VERSION: u16 = 1;

const NAME_PREFIX: &str = "dead-letters.";
/// The name of each file while it is written.
pub(crate) const TEMPORARY_NAME: &str = "dead-letters.tmp";

/// Returns a name for a new file. Names sort by time, which is the order of their publication. They
/// have a random part, because a replayed deletion may find fewer messages than the first one, and so
/// must not replace its file.
pub(crate) fn new_name(now: Timestamp) -> String {
    format!("{NAME_PREFIX}{:016x}{:08x}", now.0, rand::random::<u32>())
}

/// Returns whether a name is that of a complete file, and not of a temporary or a damaged one.
pub(crate) fn is_name(name: &str) -> bool {
    let digits = name.strip_prefix(NAME_PREFIX);
    digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

/// Writes a whole file with the blobs of these messages. `queue` is the queue that they were in.
pub(crate) fn write_file<B: AsRef<[u8]>>(
    out: &mut dyn Write,
    vhost: &VhostName,
    queue: &QueueName,
    blobs: impl Iterator<Item = io::Result<B>>,
) -> io::Result<()> {
    out.write_all(&MAGIC)?;
    out.write_all(&VERSION.to_le_bytes())?;
    write_record(out, vhost.as_str().as_bytes())?;
    write_record(out, queue.as_str().as_bytes())?;
    for blob in blobs {
        write_record(out, blob?.as_ref())?;
    }
    // Without this end mark, a file counts as truncated.
    write_record(out, &[])
}

/// Writes a name or the blob of a message.
fn write_record(out: &mut dyn Write, payload: &[u8]) -> io::Result<()> {
    let len = u32::try_from(payload.len()).map_err(io::Error::other)?;
    out.write_all(&len.to_le_bytes())?;
    out.write_all(&checksum(len, payload).to_le_bytes())?;
    out.write_all(payload)
}

fn checksum(len: u32, payload: &[u8]) -> u32 {
    storage::crc32c_append(storage::crc32c(&len.to_le_bytes()), payload)
}

/// Returns whether a read has failed because of the file's contents.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof
    )
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// Reads a file from its start.
pub(crate) struct DeadLetterReader<R> {
    input: R,
    pub(crate) vhost: VhostName,
    /// The queue that the messages were in.
    pub(crate) queue: QueueName,
}

impl<R: Read> DeadLetterReader<R> {
    pub(crate) fn new(mut input: R) -> io::Result<Self> {
        if read_array::<8>(&mut input)? != MAGIC {
            return Err(damaged("it does not begin like a file of dead letters"));
        }
        let version = u16::from_le_bytes(read_array(&mut input)?);
        if version != VERSION {
            return Err(io::Error::other(format!(
                "it has version {version}, but this release supports only version {VERSION}"
            )));
        }
        let vhost = VhostName::new(read_name(&mut input)?);
        let queue = QueueName::new(read_name(&mut input)?);
        Ok(Self {
            input,
            vhost,
            queue,
        })
    }

    /// Returns the blob of the next message, or `None` at the end mark.
    pub(crate) fn next_blob(&mut self) -> io::Result<Option<Vec<u8>>> {
        let blob = read_record(&mut self.input)?;
        Ok((!blob.is_empty()).then_some(blob))
    }
}

fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_name(input: &mut impl Read) -> io::Result<String> {
    String::from_utf8(read_record(input)?).map_err(|_| damaged("a name is not valid UTF-8"))
}

fn read_record(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let len = u32::from_le_bytes(read_array(input)?);
    let stored = u32::from_le_bytes(read_array(input)?);
    // The buffer grows as it is filled, because the length is not verified yet.
    let mut payload = Vec::new();
    input.by_ref().take(len.into()).read_to_end(&mut payload)?;
    if payload.len() != len as usize || checksum(len, &payload) != stored {
        return Err(damaged("a record is truncated or has a wrong checksum"));
    }
    Ok(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Vec<u8> {
        let mut bytes = Vec::new();
        let (vhost, queue) = (VhostName::new("/"), QueueName::new("q"));
        let blobs = ["first", "second"].into_iter().map(Ok);
        write_file(&mut bytes, &vhost, &queue, blobs).unwrap();
        bytes
    }

    fn read_all(bytes: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let mut reader = DeadLetterReader::new(bytes)?;
        assert_eq!((reader.vhost.as_str(), reader.queue.as_str()), ("/", "q"));
        std::iter::from_fn(|| reader.next_blob().transpose()).collect()
    }

    #[test]
    fn messages_are_read_in_order() {
        let expected = [b"first".to_vec(), b"second".to_vec()];
        assert_eq!(read_all(&file()).unwrap(), expected);
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_noticed() {
        let intact = file();
        for at in 0..intact.len() {
            assert!(is_damage(&read_all(&intact[..at]).unwrap_err()));
            let mut changed = intact.clone();
            changed[at] ^= 1;
            assert!(read_all(&changed).is_err(), "byte {at}");
        }
    }

    #[test]
    fn temporary_and_damaged_files_are_not_listed() {
        let name = new_name(Timestamp(7));
        assert!(is_name(&name));
        assert!(!is_name(&format!("{name}.set-aside-1")));
        assert!(!is_name("dead-letters.tmp"));
    }
}
